import { unreachable } from '../../../base/platform/assert.ts'
import type { Member } from '../../../base/protocol/cluster/map.ts'
import type { NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import { holdsForMajority } from '../../raft/quorum.ts'
import type { Configuration } from '../../raft/types.ts'

/** What another node has of a log's state. With `unknown`, the node lags or is unreachable. */
export type PeerCopy = 'current' | 'unknown' | 'damaged' | 'discarded'

/** With `verify`, the replica must first see that the leader's whole state is intact. */
export type DiscardVerdict = 'discard' | 'verify' | 'keep'

export interface DiscardFacts {
  readonly self: ReplicaId
  readonly configuration: Configuration
  /** Whether the replica's log lacks the last entry of the snapshot. */
  readonly isBehind: boolean
  readonly isDamaged: boolean
  readonly copyOn: (node: NodeId) => PeerCopy
}

/**
 * Whether a replica may delete its state to make room for a snapshot. A majority must have the data
 * without it. If the replica is behind, Raft proves that even for unreachable voters: they have
 * committed an entry that it lacks. Of several damaged replicas, the lowest id goes first.
 */
export function discardVerdict(facts: DiscardFacts): DiscardVerdict {
  const { self, configuration, isBehind, isDamaged, copyOn } = facts
  // It catches up from its log.
  if (!isBehind && !isDamaged) return 'keep'
  const others = configuration.members.filter(({ voter, replica }) => voter && replica !== self)
  const isMajority = (condition: (voter: Member) => boolean): boolean =>
    holdsForMajority(configuration, (node) =>
      others.some((one) => one.node === node && condition(one))
    )
  if (isMajority(({ node }) => copyOn(node) === 'current')) return 'discard'
  const keepsData = ({ node, replica }: Member): boolean => {
    const copy = copyOn(node)
    switch (copy) {
      case 'current':
        return true
      case 'unknown':
        return isBehind
      case 'damaged':
        return !isDamaged || replica > self
      case 'discarded':
        return false
      default:
        return unreachable(copy)
    }
  }
  // Of two voters, the other one is never a majority.
  return isMajority(keepsData) || others.every(keepsData) ? 'verify' : 'keep'
}
