import type { Member } from '../../../base/protocol/cluster/map.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { enterJoint, leaveJoint } from '../../raft/configuration.ts'
import { isMajority } from '../../raft/quorum.ts'
import type { JointVoters } from '../../raft/types.ts'
import {
  type GroupStatus,
  inOrderOf,
  isActive,
  isAmong,
  isReady,
  type MembershipStep,
  transferToOneOf
} from './group-status.ts'

/**
 * The next change of the voters, by joint consensus. Once all learners have caught up, one change
 * replaces the old voters by the desired ones. The group therefore survives every failure that both
 * of these sets survive.
 */
export function nextJointStep(
  status: GroupStatus,
  desired: readonly Member[]
): MembershipStep | undefined {
  const { members } = status.configuration
  const voters = members.filter(({ voter }) => voter)
  const learners = members.filter(({ voter }) => !voter)
  const surplus = voters.filter((voter) => !isAmong(desired, voter))
  const ready = learners.filter((learner) => isReady(status, learner))
  if (ready.length === learners.length) {
    const isDone = surplus.length === 0 && learners.length === 0
    const mustWait = desired.length < voters.length && !areIntact(status, desired)
    return isDone || mustWait ? undefined : changeVoters(status, desired, desired)
  }
  const restored = withEarlyPromotion(status, ready, surplus)
  return restored && changeVoters(status, restored, desired)
}

/**
 * With fewer replicas, the intact ones could all go. So a majority of those that stay must be known
 * to be intact, and no verification or repair may be under way.
 */
function areIntact(status: GroupStatus, staying: readonly Member[]): boolean {
  const { isVerified, isDamaged, isWorking } = status
  const others = staying.filter(({ node }) => !isVerified(node) || isDamaged(node))
  const isUnderWay = ({ node, replica }: Member): boolean =>
    isActive(status, replica) && isWorking(node)
  return 2 * others.length < staying.length && !others.some(isUnderWay)
}

/**
 * The step in a committed joint configuration. Raft leaves it as soon as an incoming voter leads.
 * If none ever can, because all are damaged, the group returns to its outgoing voters.
 */
export function stepOutOfJoint(
  status: GroupStatus,
  { incoming }: JointVoters
): MembershipStep | undefined {
  const { self, configuration, isDamaged } = status
  if (incoming.includes(self)) return undefined
  const successors = configuration.members.filter(({ replica }) => incoming.includes(replica))
  if (successors.some(({ node }) => !isDamaged(node))) return transferToOneOf(status, successors)
  return { type: 'change', configuration: leaveJoint(configuration, 'outgoing') }
}

/**
 * Voters that include a learner of `ready` although other learners still lag, or undefined. This
 * must cost no fault tolerance, even if inactive voters return. So the learner either joins an even
 * number of voters, which does not raise the majority, or replaces an inactive surplus voter
 * without adding a second voter to a machine or a zone.
 */
function withEarlyPromotion(
  status: GroupStatus,
  ready: readonly Member[],
  surplus: readonly Member[]
): readonly Member[] | undefined {
  const voters = status.configuration.members.filter(({ voter }) => voter)
  const inactive = surplus.filter(({ replica }) => !isActive(status, replica))
  for (const learner of ready) {
    if (voters.length % 2 === 0) return [...voters, learner]
    for (const replaced of inactive) {
      const keepsSpread = (domainOf: (node: NodeId) => string): boolean => {
        const isBeside = ({ node }: Member): boolean => domainOf(node) === domainOf(learner.node)
        return isBeside(replaced) || !voters.some(isBeside)
      }
      if (keepsSpread(status.machineOf) && keepsSpread(status.zoneOf))
        return voters.map((voter) => (voter === replaced ? learner : voter))
    }
  }
  return undefined
}

/** Enters a joint configuration, provided that the `incoming` voters can take over now. */
function changeVoters(
  status: GroupStatus,
  incoming: readonly Member[],
  desired: readonly Member[]
): MembershipStep | undefined {
  const ids = incoming.map(({ replica }) => replica)
  if (!isMajority(ids, (replica) => isActive(status, replica))) return undefined
  if (!ids.includes(status.self) && transferToOneOf(status, incoming) === undefined)
    return undefined
  const members = inOrderOf(desired, status.configuration.members)
  return { type: 'change', configuration: enterJoint(members, ids) }
}
