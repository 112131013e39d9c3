import { sum } from '../../../base/platform/sum.ts'
import { logOf, placementOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { PlacementTarget } from '../../../base/protocol/cluster/operation.ts'
import {
  type GroupId,
  type LogId,
  type NodeId,
  partitionOfGroup,
  SYSTEM_GROUP
} from '../../../base/protocol/ids.ts'
import { STATUS_MS } from '../../../base/protocol/timing.ts'
import type { ClusterHealth } from '../cluster-health.ts'

/** A copy needs this multiple of its estimated size, which omits indexes and later writes. */
const SIZE_FACTOR = 9 / 8
/** A node's report may lack a copy that has ended within this time. */
const REPORT_AGE_MS = 2 * STATUS_MS

/**
 * Decides whether a new replica fits on a node. A copy that does not fit would make the disk low,
 * so that the node refuses writes until it has dropped the copy again.
 */
export class CopyRoom {
  /** The disk space of one replica, with its history. It outlasts the splits of its log. */
  readonly #partitionBytes = new Map<GroupId, number>()
  #partitionsOfLogs = new Map<LogId, readonly GroupId[]>()
  /** What each node has left after its running copies. Absent if it has reported no room. */
  readonly #rooms = new Map<NodeId, { readonly bytes: number; readonly at: number }>()
  #now = 0

  observe(health: ClusterHealth): void {
    const { map, now, roomBytesOf } = health
    this.#now = now
    this.#measure(health)
    const incoming = this.#incomingBytes(health)
    for (const { id } of map.nodes) {
      const bytes = roomBytesOf(id) - (incoming.get(id) ?? 0)
      const last = this.#rooms.get(id)
      if (roomBytesOf(id) === 0) this.#rooms.delete(id)
      else if (last === undefined || bytes < last.bytes || now - last.at > REPORT_AGE_MS)
        this.#rooms.set(id, { bytes, at: now })
    }
  }

  /** The disk space that replicas of these partitions need. */
  bytesOf(groups: readonly GroupId[]): number {
    return Math.ceil(SIZE_FACTOR * sum(groups.map((one) => this.#partitionBytes.get(one) ?? 0)))
  }

  bytesOfLog(log: LogId): number {
    return this.bytesOf(this.#partitionsOfLogs.get(log) ?? [])
  }

  fits(node: NodeId, bytes: number): boolean {
    return this.#missingBytes(node, bytes) === 0
  }

  /** Call when a copy of `bytes` starts. */
  take(node: NodeId, bytes: number): void {
    const room = this.#rooms.get(node)
    if (room !== undefined) this.#rooms.set(node, { bytes: room.bytes - bytes, at: this.#now })
  }

  /** How much more room each node needs for all of the `waiting` moves, if it needs any. */
  missingFor(map: ClusterMap, waiting: readonly PlacementTarget[]): ReadonlyMap<NodeId, number> {
    const copies = waiting.flatMap(({ group, nodes }) => {
      const { members = [] } = placementOf(map, group) ?? {}
      const added = nodes.filter((id) => !members.some(({ node }) => node === id))
      return added.map((node) => ({ node, group }))
    })
    const missing = new Map<NodeId, number>()
    for (const [node, own] of Map.groupBy(copies, (copy) => copy.node)) {
      const bytes = this.#missingBytes(node, this.bytesOf(own.map(({ group }) => group)))
      if (bytes > 0) missing.set(node, bytes)
    }
    return missing
  }

  #missingBytes(node: NodeId, bytes: number): number {
    const room = this.#rooms.get(node)
    return room === undefined || bytes === 0 ? 0 : Math.max(0, bytes - room.bytes)
  }

  /** The map has only rough sizes without the history, so they merely divide those of the logs. */
  #measure({ map, footprintOf }: ClusterHealth): void {
    const placements = map.placements.filter(({ group }) => group !== SYSTEM_GROUP)
    this.#partitionsOfLogs = new Map(
      Array.from(Map.groupBy(placements, logOf), ([log, all]) => [log, all.map((one) => one.group)])
    )
    const inMap = (group: GroupId): number => map.balance?.bytes?.[partitionOfGroup(group)] ?? 0
    for (const [log, groups] of this.#partitionsOfLogs) {
      const logBytes = footprintOf(log)?.bytes
      if (logBytes === undefined) continue
      const total = sum(groups.map(inMap))
      for (const group of groups) {
        const share = total === 0 ? 1 / groups.length : inMap(group) / total
        this.#partitionBytes.set(group, share * logBytes)
      }
    }
    // A new leader of the cluster has no report of a log that has just been split off.
    const largestBytes = Math.max(0, ...this.#partitionBytes.values())
    for (const { group } of placements)
      if (!this.#partitionBytes.has(group))
        this.#partitionBytes.set(group, inMap(group) || largestBytes)
  }

  #incomingBytes({ map, votersInMove, footprintOf }: ClusterHealth): ReadonlyMap<NodeId, number> {
    const incoming = new Map<NodeId, number>()
    for (const log of this.#partitionsOfLogs.keys()) {
      const voters = votersInMove(log)
      if (voters === undefined) continue
      const bytes = Math.max(0, this.bytesOfLog(log) - (footprintOf(log)?.copiedBytes ?? 0))
      for (const { node } of placementOf(map, log)?.members ?? [])
        if (!voters.includes(node)) incoming.set(node, (incoming.get(node) ?? 0) + bytes)
    }
    return incoming
  }
}
