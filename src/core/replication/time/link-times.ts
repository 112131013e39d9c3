import type { NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { ReplicaLinks } from '../../raft/types.ts'

/** What a node has measured on its links to other nodes. Safety never depends on it. */
export interface LinkTimes {
  /** The factor, at least 1, by which to extend a time limit that may involve any node. */
  readonly slowdown: number
  /** The same factor for one node. Like the round trip, it is undefined for a silent node. */
  slowdownOf(node: NodeId): number | undefined
  roundTripMs(node: NodeId): number | undefined
  /** The time of a sync that `node` reports, or 0. */
  syncMs(node: NodeId): number
  /** Whether what `node` has sent in the last `ms` may still be waiting behind other data. */
  mayDelay(node: NodeId, ms: number): boolean
  /** Whether no data at all has come from `node` in the last `ms`. */
  isSilent(node: NodeId, ms: number): boolean
}

/** Translates `links` into the replica ids and ticks of one log. */
export function replicaLinks(
  { links, tickMs }: { readonly links: LinkTimes; readonly tickMs: number },
  log: { nodeOf(replica: ReplicaId): NodeId | undefined }
): ReplicaLinks {
  return {
    slowdownOf: (replica) => links.slowdownOf(log.nodeOf(replica) ?? ''),
    syncTicksOf: (replica) => links.syncMs(log.nodeOf(replica) ?? '') / tickMs,
    mayBeDelayed: (replica, ticks) => links.mayDelay(log.nodeOf(replica) ?? '', ticks * tickMs)
  }
}
