import type { Member } from '../../base/protocol/cluster-map.ts'
import { isMajority } from '../raft/quorum.ts'
import {
  changeTo,
  type GroupStatus,
  isActive,
  isAmong,
  isReady,
  type MembershipStep,
  transferToOneOf
} from './group-status.ts'

/**
 * The next change of the voters in a cluster whose version has no joint consensus. Learners are
 * promoted one at a time, to at most one voter above the target size. The leader is removed last
 * unless it shares a machine with another voter.
 */
export function nextSingleVoterStep(
  status: GroupStatus,
  desired: readonly Member[]
): MembershipStep | undefined {
  const { self, configuration } = status
  const { members } = configuration
  const voters = members.filter((member) => member.voter)
  const surplus = voters.filter((member) => !isAmong(desired, member))
  if (voters.length > desired.length) {
    const others = firstToRemove(status, surplus).filter(({ replica }) => replica !== self)
    return others.length > 0
      ? removeVoter(status, others, desired)
      : transferToOneOf(status, voters)
  }
  const ready = members.find((member) => isReady(status, member))
  const inactive = surplus.filter(({ replica }) => !isActive(status, replica))
  // Remove dead voters before promoting. Otherwise the majority would depend on the new voter, and
  // its failure would leave the group unable to change its configuration.
  if (ready !== undefined && inactive.length > 0) return removeVoter(status, inactive, desired)
  if (ready !== undefined) {
    const voting = members.map((one) => (one === ready ? { ...one, voter: true } : one))
    return changeTo(voting, desired)
  }
  // Find surplus replicas on nodes that should get a new replica. A damaged replica must leave its
  // node before its replacement can start there.
  const blocking = surplus.filter(({ node }) => desired.some((one) => one.node === node))
  if (voters.length < desired.length || blocking.length === 0) return undefined
  return removeVoter(status, blocking, desired)
}

/**
 * Returns the surplus voters that are inactive or share a machine with another voter. If there are
 * none, returns all of `surplus`. Removing other voters first could temporarily leave a majority on
 * one machine.
 */
function firstToRemove(status: GroupStatus, surplus: readonly Member[]): readonly Member[] {
  const { configuration, machineOf } = status
  const sharesMachine = (one: Member): boolean =>
    configuration.members.some(
      (other) => other.voter && other !== one && machineOf(other.node) === machineOf(one.node)
    )
  const first = surplus.filter((one) => !isActive(status, one.replica) || sharesMachine(one))
  return first.length > 0 ? first : surplus
}

/** Removes a candidate, preferably an inactive voter. Returns undefined if that is unsafe now. */
function removeVoter(
  status: GroupStatus,
  candidates: readonly Member[],
  desired: readonly Member[]
): MembershipStep | undefined {
  const { members } = status.configuration
  const first = candidates.find(({ replica }) => !isActive(status, replica)) ?? candidates[0]
  const remaining = members.filter((member) => member !== first)
  const voters = remaining.filter(({ voter }) => voter).map(({ replica }) => replica)
  // The remaining voters must have an active majority.
  if (!isMajority(voters, (one) => isActive(status, one))) return undefined
  // Delay the removal if the smaller group could not survive another failure. For example, with one
  // voter inactive, five voters survive another failure but four do not.
  const areAllActive = voters.every((one) => isActive(status, one))
  const isWorse =
    failureTolerance(status, remaining) < Math.min(1, failureTolerance(status, members))
  if (voters.length > desired.length && !areAllActive && isWorse) return undefined
  return changeTo(remaining, desired)
}

/** How many more voters may fail before the majority is lost. */
function failureTolerance(status: GroupStatus, members: readonly Member[]): number {
  const voters = members.filter(({ voter }) => voter)
  const active = voters.filter(({ replica }) => isActive(status, replica))
  return active.length - (Math.floor(voters.length / 2) + 1)
}
