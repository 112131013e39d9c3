import { placementOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { SnapshotTransfer } from '../../../base/protocol/health/report.ts'
import type { LogId, NodeId } from '../../../base/protocol/ids.ts'

/** One restart is normal, for example after a change of leaders. */
const RESTARTS_MIN = 2

export interface SnapshotHealth {
  readonly map: ClusterMap
  readonly snapshotsFrom: (sender: NodeId) => readonly SnapshotTransfer[]
  /** Whether the node reports that it has caught up with the log. */
  readonly isCurrent: (node: NodeId, log: LogId) => boolean
}

export interface Receiver {
  readonly log: LogId
  readonly node: NodeId
}

interface Attempts extends Receiver {
  /** The last transfer of each sender. The reports of an old and a new leader can overlap. */
  readonly latest: Map<NodeId, number>
  count: number
}

/**
 * Counts the snapshots that a replica is sent until it has caught up. Neither end of a transfer
 * could, because the leader may change and the receiver may crash.
 */
export class SnapshotRestarts {
  readonly #attempts = new Map<string, Attempts>()

  /** Returns the replicas whose snapshots keep starting over. Call it about once a second. */
  update({ map, snapshotsFrom, isCurrent }: SnapshotHealth): readonly Receiver[] {
    for (const { id } of map.nodes)
      for (const transfer of snapshotsFrom(id)) this.#observe(id, transfer)
    for (const [key, { log, node }] of this.#attempts) {
      const isMember = placementOf(map, log)?.members.some((member) => member.node === node)
      if (!isMember || isCurrent(node, log)) this.#attempts.delete(key)
    }
    return [...this.#attempts.values()].filter(({ count }) => count > RESTARTS_MIN)
  }

  #observe(sender: NodeId, { log, node, id }: SnapshotTransfer): void {
    const key = `${log} ${node}`
    const attempts = this.#attempts.getOrInsert(key, { log, node, latest: new Map(), count: 0 })
    if (attempts.latest.get(sender) !== id) attempts.count++
    attempts.latest.set(sender, id)
  }
}
