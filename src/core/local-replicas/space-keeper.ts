import type { Logger } from '../../base/platform/logger.ts'
import type { HistoryLimit, LogFootprint, SpaceReport } from '../../base/protocol/health/space.ts'
import type { LogId, NodeId } from '../../base/protocol/ids.ts'
import type { LogReplica } from '../replication/log/log-replica.ts'
import type { ReplicaStorage } from '../replication/maintenance/flusher.ts'
import type { PeerCopy } from '../replication/snapshots/discard-rule.ts'
import type { IncomingSnapshots } from '../replication/snapshots/incoming-snapshots.ts'
import type { Snapshots } from '../replication/snapshots/snapshots.ts'
import { DiskShortage } from '../replication/space/disk-shortage.ts'
import { Footprints } from '../replication/space/footprints.ts'
import { HistoryDrops } from '../replication/space/history-drops.ts'
import { Suspensions } from '../replication/space/suspensions.ts'
import { VoterLimits } from '../replication/space/voter-limits.ts'

interface SpaceKeeperDeps extends ReplicaStorage {
  readonly self: NodeId
  readonly snapshots: Snapshots
  readonly incoming: IncomingSnapshots
  readonly logger: Logger
  readonly copyOn: (node: NodeId, log: LogId) => PeerCopy
  /** Returns undefined for a peer that is unreachable. */
  readonly reportOf: (peer: NodeId) => { readonly space?: SpaceReport | undefined } | undefined
}

/**
 * Connects the components that keep a node's disk from filling with history: they limit the
 * history, and stop followers whose missed entries would not fit.
 */
export class SpaceKeeper {
  readonly drops: HistoryDrops
  readonly voterLimits: VoterLimits
  readonly shortage: DiskShortage
  readonly #deps: SpaceKeeperDeps
  readonly #footprints: Footprints
  readonly #suspensions: Suspensions

  constructor(deps: SpaceKeeperDeps) {
    const { nodeReplicas, cache } = deps
    const isFlushBlocked = (): boolean => !nodeReplicas.diskSpace.fits(cache.flushSpaceBytes)
    this.#deps = deps
    this.#footprints = new Footprints(deps)
    this.drops = new HistoryDrops(deps.logger)
    this.shortage = new DiskShortage({
      ...deps,
      storedBytes: () => cache.storedBytes,
      footprintOf: (log) => this.#footprintOf(log)
    })
    this.#suspensions = new Suspensions({ ...deps, shortage: this.shortage, isFlushBlocked })
    this.voterLimits = new VoterLimits({
      ...deps,
      diskSpace: nodeReplicas.diskSpace,
      isFlushBlocked,
      limitOf: (node) => this.#limitOf(node)
    })
  }

  get report(): SpaceReport {
    const { nodeReplicas } = this.#deps
    const led = [...nodeReplicas.logs()].filter(({ isLeader }) => isLeader)
    return {
      discarded: nodeReplicas.discardedLogs,
      footprints: led.flatMap((log) => this.#footprints.of(log) ?? []),
      historyDrops: this.drops.recent,
      historyLimit: this.shortage.limit
    }
  }

  /** The disk space of the snapshots that are arriving, as their leaders have measured it. */
  get arrivingBytes(): number {
    const { incoming, nodeReplicas } = this.#deps
    if (incoming.receiving === 0) return 0
    const { groups } = incoming
    const logs = [...nodeReplicas.logs()].filter(({ group }) => groups.has(group))
    const footprints = logs.flatMap((log) => this.#footprintOf(log) ?? [])
    return footprints.reduce((sum, one) => sum + one.dataBytes + one.historyDiskBytes, 0)
  }

  /** Whether a follower should ask for a snapshot in place of the entries that it has missed. */
  wantsSnapshot({ suspension }: LogReplica): boolean {
    return suspension !== undefined && this.shortage.hasRoomForSnapshots
  }

  tick(now: number): void {
    this.#footprints.tick(now, this.shortage.isShort)
    this.shortage.tick(now)
    this.#suspensions.tick(now)
    this.voterLimits.tick(now, this.#deps.nodeReplicas.logs())
    this.drops.tick(now)
  }

  #footprintOf(replica: LogReplica): LogFootprint | undefined {
    const { leaderNode, isLeader, group } = replica
    const report = isLeader || !leaderNode ? undefined : this.#deps.reportOf(leaderNode)
    return (
      report?.space?.footprints.find(({ log }) => log === group) ?? this.#footprints.of(replica)
    )
  }

  #limitOf(node: NodeId): HistoryLimit | undefined {
    const { self, reportOf } = this.#deps
    return node === self ? this.shortage.limit : reportOf(node)?.space?.historyLimit
  }
}
