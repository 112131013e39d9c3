import { expect, test } from 'vitest'
import { encodeConfiguration } from '../../../../src/core/raft/codec.ts'
import { enterJoint, leaveJoint, votersOf } from '../../../../src/core/raft/configuration.ts'
import type { Configuration } from '../../../../src/core/raft/types.ts'
import { LIMITS } from '../../../support/raft/limits.ts'
import { appends, idleLeader, SingleReplica, voters } from './single-replica.ts'

// Replica 1 in a group that moves from the voters 1, 2, 3 to 1, 4, 5.

const BEFORE = voters(5).map((member) => ({ ...member, voter: member.replica <= 3 }))
const JOINT = enterJoint(BEFORE, [1, 4, 5])
const HALVES = [
  ['outgoing', [2, 3], 4],
  ['incoming', [4, 5], 2]
] as const

const propose = ({ raft }: SingleReplica, configuration: Configuration): boolean =>
  raft.propose(encodeConfiguration(configuration), 'configuration').accepted

/** A leader that has appended `configuration` at index 3. */
function jointLeader(configuration = JOINT): SingleReplica {
  const solo = idleLeader({ members: BEFORE })
  expect(propose(solo, configuration)).toBe(true)
  solo.sync()
  return solo
}

function acknowledge(solo: SingleReplica, followers: readonly number[]): void {
  const { lastIndex } = solo.raft.status
  for (const follower of followers) solo.acknowledge(follower, lastIndex)
  solo.sync()
}

test.each(HALVES)('the %s voters alone commit nothing', (_, half, other) => {
  const solo = jointLeader()
  acknowledge(solo, half)
  expect(solo.raft.commit).toBe(2)
  acknowledge(solo, [other])
  expect(solo.raft.commit).toBe(3)
})

test.each(HALVES)('the %s voters alone win no pre-vote and no vote', (_, half, other) => {
  const solo = new SingleReplica(JOINT)
  solo.raft.step({ type: 'campaign' })
  for (const [type, role] of [
    ['pre-vote', 'pre-candidate'],
    ['vote', 'candidate']
  ] as const) {
    expect(solo.takeSent()).toMatchObject([2, 3, 4, 5].map((to) => ({ type, to })))
    const grant = { type: `${type}-reply`, term: 2, rejected: false } as const
    for (const voter of half) solo.receive(voter, grant)
    expect(solo.raft.status.role).toBe(role)
    solo.receive(other, grant)
  }
  expect(solo.raft.isLeader).toBe(true)
})

test.each(HALVES)('the %s voters alone confirm no read and keep no leader', (_, half, other) => {
  const solo = jointLeader()
  const isOneOf = (some: readonly number[]) => (replica: number) => some.includes(replica)
  expect(solo.raft.isQuorum(isOneOf(half))).toBe(false)
  expect(solo.raft.isQuorum(isOneOf([half[0], other]))).toBe(true)
  const leadsWith = (followers: readonly number[]): boolean => {
    for (let tick = 0; tick < 2 * LIMITS.electionTicks; tick++) {
      for (const follower of followers) solo.receive(follower, { type: 'heartbeat-reply', term: 2 })
      solo.tick(1)
    }
    return solo.raft.isLeader
  }
  expect(leadsWith([half[0], other])).toBe(true)
  expect(leadsWith(half)).toBe(false)
})

test('a leader leaves a joint configuration as soon as it is committed', () => {
  const solo = jointLeader()
  solo.tick(1)
  expect(solo.raft.configuration).toEqual(JOINT)
  acknowledge(solo, [2, 4])
  expect(solo.raft.configuration).toEqual(leaveJoint(JOINT, 'incoming'))
  const receivers = appends(solo.takeSent()).filter(({ entries }) => entries.at(-1)?.index === 4)
  expect(receivers.map(({ to }) => to)).toEqual([4, 5])
})

test('a new leader leaves the joint configuration of a snapshot after its first commit', () => {
  const solo = new SingleReplica({ members: BEFORE })
  const snapshot = { index: 9, term: 1, configuration: JOINT }
  solo.raft.step({ type: 'snapshot-received', from: 2, term: 1, snapshot })
  solo.lead()
  solo.tick(1)
  expect(solo.raft.configuration).toEqual(JOINT)
  acknowledge(solo, [3, 5])
  expect(votersOf(solo.raft.configuration.members)).toEqual([1, 4, 5])
})

test('a leader leaves a joint configuration after a transfer has failed', () => {
  const solo = jointLeader()
  solo.raft.step({ type: 'transfer', to: 5 })
  acknowledge(solo, [2, 4])
  expect(solo.raft.configuration).toEqual(JOINT)
  solo.tick(LIMITS.electionTicks)
  expect(solo.raft.configuration.joint).toBe(undefined)
})

test('a passive leader keeps the outgoing voters', () => {
  const solo = jointLeader()
  solo.raft.step({ type: 'tick', isPassive: true })
  acknowledge(solo, [2, 4])
  expect(solo.raft.commit).toBe(3)
  expect(solo.raft.configuration).toEqual(JOINT)
})

test('an outgoing leader may hand over or return to the outgoing voters, and nothing else', () => {
  const joint = enterJoint(BEFORE, [2, 4, 5])
  const solo = jointLeader(joint)
  expect(propose(solo, leaveJoint(joint, 'outgoing'))).toBe(false)
  acknowledge(solo, [2, 4])
  solo.tick(1)
  expect(solo.raft.configuration).toEqual(joint)
  for (const refused of [
    leaveJoint(joint, 'incoming'),
    JOINT,
    { members: voters(5) },
    { members: BEFORE }
  ]) {
    expect(propose(solo, refused)).toBe(false)
  }
  solo.raft.step({ type: 'transfer', to: 4 })
  expect(solo.takeSent().at(-1)).toMatchObject({ type: 'timeout-now', to: 4 })
  acknowledge(solo, [2, 4])
  solo.tick(LIMITS.electionTicks)
  expect(propose(solo, leaveJoint(joint, 'outgoing'))).toBe(true)
})

test('a joint configuration must start from the current voters', () => {
  const solo = idleLeader({ members: BEFORE })
  expect(propose(solo, enterJoint(BEFORE.slice(0, 2), [1]))).toBe(false)
})

test('a learner gets entries only after the leader has committed in its term', () => {
  const solo = new SingleReplica({ members: BEFORE })
  solo.lead()
  solo.receive(4, { type: 'heartbeat-reply', term: 2 })
  expect(appends(solo.takeSent())).toEqual([])
  solo.acknowledge(2, 2)
  expect(appends(solo.takeSent()).map(({ to }) => to)).toEqual(expect.arrayContaining([4, 5]))
})
