import { expect, test } from 'vitest'
import type { Member } from '../../../../src/base/protocol/cluster/map.ts'
import { encodeConfiguration } from '../../../../src/core/raft/codec.ts'
import { LIMITS } from '../../../support/raft/limits.ts'
import {
  appends,
  configurationEntry,
  entry,
  idleLeader,
  SingleReplica,
  three,
  voters
} from './single-replica.ts'

test('a quorum is a majority of voters, counting self only as a voter', () => {
  const learner = { replica: 4, node: 'n4', voter: false }
  const { raft } = new SingleReplica({ members: [...three, learner] })
  expect(raft.isQuorum(() => false)).toBe(false)
  expect(raft.isQuorum((replica) => replica === 4)).toBe(false)
  expect(raft.isQuorum((replica) => replica === 3)).toBe(true)
  const outside = new SingleReplica({ members: three.slice(1) })
  expect(outside.raft.isQuorum((replica) => replica === 3)).toBe(false)
})

test('a learner answers vote requests and never campaigns', () => {
  const members = three.map((member) => ({ ...member, voter: member.replica !== 1 }))
  const solo = new SingleReplica({ members })
  solo.tick(50)
  solo.receive(2, { type: 'timeout-now', term: 1 })
  expect(solo.takeSent()).toEqual([])
  solo.receive(2, { type: 'vote', term: 2, lastIndex: 1, lastTerm: 1, transfer: false })
  expect(solo.takeSent()).toMatchObject([{ type: 'vote-reply', rejected: false }])
})

test('a configuration is active when appended and gone when truncated', () => {
  const solo = new SingleReplica({ members: three })
  const two = three.slice(0, 2)
  const append = { type: 'append', previousIndex: 1, previousTerm: 1, commit: 1 } as const
  solo.receive(2, { ...append, term: 2, entries: [configurationEntry(2, 2, two)] })
  expect(solo.raft.status.configuration.members).toEqual(two)
  solo.receive(3, { ...append, term: 3, entries: [entry(2, 3)] })
  expect(solo.raft.status.configuration.members).toEqual(three)
  expect(solo.raft.snapshotMetadataAt(2)?.configuration.members).toEqual(three)
})

test('a leader changes one voter and makes one change at a time, after its first commit', () => {
  const change = (members: Member[]): unknown => {
    const proposed = solo.raft.propose(encodeConfiguration({ members }), 'configuration')
    return proposed.accepted || proposed.reason
  }
  const four = voters(4)
  const solo = new SingleReplica({ members: three })
  solo.lead()
  expect(change(four)).toBe('change-refused')
  solo.acknowledge(2, 2)
  expect(change(voters(5))).toBe('change-refused')
  expect(change([...voters(2), { replica: 4, node: 'n4', voter: true }])).toBe('change-refused')
  expect(change(four)).toBe(true)
  expect(
    appends(solo.takeSent())
      .filter((it) => it.entries.length > 0)
      .map((it) => it.to)
  ).toEqual([2, 4])
  expect(change(three)).toBe('change-refused')
  solo.acknowledge(2, 3)
  expect(solo.raft.status.commit).toBe(2)
  solo.acknowledge(4, 3)
  expect(solo.raft.status.commit).toBe(3)
  expect(change([...four, { replica: 5, node: 'n5', voter: false }])).toBe(true)
})

test('a leader neither removes itself nor demotes a voter', () => {
  const solo = idleLeader()
  const without = (id: number) =>
    three.map((member) => ({ ...member, voter: member.replica !== id }))
  for (const members of [three.slice(1), without(1), without(2)]) {
    const proposed = solo.raft.propose(encodeConfiguration({ members }), 'configuration')
    expect(proposed).toEqual({ accepted: false, reason: 'change-refused' })
  }
})

test('only the first remaining voter campaigns at once when the leader is gone', () => {
  const ticksUntilCampaign = (leader: number, members: readonly Member[]): number => {
    const solo = new SingleReplica({ members })
    solo.receive(leader, { type: 'heartbeat', term: 2, commit: 1 })
    solo.raft.step({ type: 'leader-gone' })
    for (let ticks = 0; ticks < 5; ticks++) {
      if (solo.raft.status.role === 'pre-candidate') return ticks
      solo.tick(1)
    }
    return 5
  }
  expect(ticksUntilCampaign(2, three)).toBe(1)
  expect(ticksUntilCampaign(2, [...three].reverse())).toBe(3)
  expect(ticksUntilCampaign(3, [...three].reverse())).toBe(3)
})

test('a failed fast campaign is retried before the election timeout', () => {
  const solo = new SingleReplica({ members: three })
  solo.receive(2, { type: 'heartbeat', term: 2, commit: 1 })
  solo.raft.step({ type: 'leader-gone' })
  const campaignTicks: number[] = []
  for (let ticks = 1; ticks <= 40; ticks++) {
    solo.tick(1)
    solo.sync()
    if (solo.sent.splice(0).some(({ type }) => type === 'pre-vote')) campaignTicks.push(ticks)
  }
  expect(campaignTicks.slice(0, 3)).toEqual([1, 5, 9])
  expect(campaignTicks[3]).toBeGreaterThan(9 + LIMITS.electionTicks)
})
