import type { NodeId, ReplicaId } from '../../base/protocol/ids.ts'
import { type VoterSets, voterSetsOf } from './configuration.ts'
import type { Configuration, Index } from './types.ts'

type VoteOutcome = 'won' | 'lost' | 'pending'

export const majority = (voters: number): number => Math.floor(voters / 2) + 1

/**
 * The highest index that a majority has reached. Sorts `matches` in place with an insertion sort,
 * because there are few voters and this runs on every reply.
 */
export function majorityIndex(matches: Index[]): Index {
  for (let i = 1; i < matches.length; i++) {
    const match = matches[i] as Index
    let j = i - 1
    while (j >= 0 && (matches[j] as Index) < match) {
      matches[j + 1] = matches[j] as Index
      j--
    }
    matches[j + 1] = match
  }
  return matches[majority(matches.length) - 1] ?? 0
}

export function isMajority(
  voters: readonly ReplicaId[],
  holds: (replica: ReplicaId) => boolean
): boolean {
  let count = 0
  for (const voter of voters) if (holds(voter)) count++
  return count >= majority(voters.length)
}

export function isQuorum(sets: VoterSets, holds: (replica: ReplicaId) => boolean): boolean {
  for (const voters of sets) if (!isMajority(voters, holds)) return false
  return true
}

/** Tallies an election, ignoring the votes of replicas that are not voters. */
export function voteOutcome(sets: VoterSets, votes: ReadonlyMap<ReplicaId, boolean>): VoteOutcome {
  if (isQuorum(sets, (voter) => votes.get(voter) === true)) return 'won'
  return isQuorum(sets, (voter) => votes.get(voter) !== false) ? 'pending' : 'lost'
}

/** Whether the voters whose nodes meet `condition` are a quorum. */
export function holdsForMajority(
  configuration: Configuration,
  condition: (node: NodeId) => boolean
): boolean {
  return isQuorum(voterSetsOf(configuration), (voter) =>
    configuration.members.some(({ replica, node }) => replica === voter && condition(node))
  )
}
