import type { Member } from '../../../base/protocol/cluster-map.ts'
import type { Configuration } from '../../../core/raft/types.ts'

// The invariants count for themselves, so that they detect a fault in the quorum functions of Raft.

/** The voters of a configuration; for a joint one, the outgoing and then the incoming voters. */
export function halvesOf({ members, joint }: Configuration): readonly (readonly Member[])[] {
  if (joint === undefined) return [members.filter(({ voter }) => voter)]
  return [joint.outgoing, joint.incoming].map((half) =>
    members.filter(({ replica }) => half.includes(replica))
  )
}

export function hasMajorities(
  configuration: Configuration,
  holds: (voter: Member) => boolean
): boolean {
  return halvesOf(configuration).every((half) => 2 * half.filter(holds).length > half.length)
}
