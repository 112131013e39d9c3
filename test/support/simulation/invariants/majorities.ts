import type { Member } from '../../../../src/base/protocol/cluster/map.ts'
import type { NodeId } from '../../../../src/base/protocol/ids.ts'
import type { Configuration } from '../../../../src/core/raft/types.ts'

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

/** Returns undefined if a majority of one of the configurations has something on disk. */
export function shortfallOf(
  configurations: readonly Configuration[],
  has: (node: NodeId) => boolean
): string | undefined {
  const shortfalls = configurations.map((configuration) => {
    for (const voters of halvesOf(configuration)) {
      const without = voters.filter(({ node }) => !has(node))
      const have = voters.length - without.length
      if (2 * have > voters.length) continue
      const names = without.map(({ node }) => node).join(', ')
      return `only ${have} of ${voters.length} voters have it on disk (missing on ${names})`
    }
    return undefined
  })
  return shortfalls.includes(undefined) ? undefined : shortfalls.join('; ')
}
