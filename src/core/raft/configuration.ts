import type { Member } from '../../base/protocol/cluster/map.ts'
import type { ReplicaId } from '../../base/protocol/ids.ts'
import type { Configuration, JointVoters } from './types.ts'

/** The sets of voters of which a quorum needs a majority: two during joint consensus, else one. */
export type VoterSets = readonly (readonly ReplicaId[])[]

export const votersOf = (members: readonly Member[]): readonly ReplicaId[] =>
  members.filter(({ voter }) => voter).map(({ replica }) => replica)

export function voterSetsOf({ members, joint }: Configuration): VoterSets {
  return joint === undefined ? [votersOf(members)] : [joint.outgoing, joint.incoming]
}

/** The joint configuration that leads from the voters among `members` to the voters `incoming`. */
export function enterJoint(
  members: readonly Member[],
  incoming: readonly ReplicaId[]
): Configuration {
  const isIncoming = ({ replica }: Member): boolean => incoming.includes(replica)
  return {
    members: members.map((member) => (isIncoming(member) ? { ...member, voter: true } : member)),
    joint: {
      outgoing: votersOf(members),
      incoming: members.filter(isIncoming).map(({ replica }) => replica)
    }
  }
}

/** The configuration with the learners and one half of the voters of a joint configuration. */
export function leaveJoint(
  { members, joint }: Configuration,
  half: keyof JointVoters
): Configuration {
  const isKept = ({ replica, voter }: Member): boolean =>
    !voter || joint === undefined || joint[half].includes(replica)
  return { members: members.filter(isKept) }
}

/**
 * Whether the leader `self` may append `next` after the committed configuration `current`. Every
 * quorum of the one must overlap every quorum of the other. So a change enters a joint
 * configuration from the current voters, leaves one to either half, or affects a single voter. Any
 * number of learners may change at once.
 *
 * The leader must not remove itself or demote a voter. A replica that loses its vote in an
 * uncommitted entry stops campaigning, yet refuses to vote for peers that lack the entry, so the
 * group might never elect a leader. Removing a follower is safe, because the follower never
 * receives the entry that removes it.
 */
export function isValidChange(
  current: Configuration,
  next: Configuration,
  self: ReplicaId
): boolean {
  const before = votersOf(current.members)
  const after = votersOf(next.members)
  if (!after.includes(self)) return false
  if (next.members.some(({ replica, voter }) => !voter && before.includes(replica))) return false
  if (next.joint !== undefined)
    return current.joint === undefined && countChanged(before, next.joint.outgoing) === 0
  if (current.joint === undefined) return countChanged(before, after) <= 1
  return voterSetsOf(current).some((half) => countChanged(half, after) === 0)
}

function countChanged(before: readonly ReplicaId[], after: readonly ReplicaId[]): number {
  const retained = after.filter((replica) => before.includes(replica)).length
  return before.length + after.length - 2 * retained
}
