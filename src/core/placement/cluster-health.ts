import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { LogId, NodeId } from '../../base/protocol/ids.ts'

/** The system leader's view of the cluster. These are hints; safety does not depend on them. */
export interface ClusterHealth {
  readonly map: ClusterMap
  /** Monotonic time in ms. */
  readonly now: number
  /** Whether the node is reachable, directly or through another node, and its disk responds. */
  readonly isWorking: (node: NodeId) => boolean
  /** Whether the group has the members in `map`; undefined if it has no known leader. */
  readonly isSettled: (group: LogId) => boolean | undefined
  /** Whether its leader reports a move. An unsettled group may merely not know `map` yet. */
  readonly isMoving: (group: LogId) => boolean
  /** The nodes that have the data of a moving group, if its leader reports them. */
  readonly votersInMove: (group: LogId) => readonly NodeId[] | undefined
  readonly isDamaged: (node: NodeId, group: LogId) => boolean
  readonly hasDiskSpace: (node: NodeId) => boolean
  /** How much more its disk can take before it is low; 0 if the node has not reported that. */
  readonly roomBytesOf: (node: NodeId) => number
  /** The disk space of one replica, and how much of it a running snapshot has copied. */
  readonly footprintOf: (
    log: LogId
  ) => { readonly bytes: number; readonly copiedBytes: number } | undefined
  /** Whether its disk is so much slower than the others that a merge would time out. */
  readonly isTooSlowToMerge: (node: NodeId) => boolean
  /** Whether two other nodes reach each other only through this one. */
  readonly isLastRelay: (map: ClusterMap, node: NodeId) => boolean
}
