import { expect, test } from 'vitest'
import { LIMITS } from '../../../support/raft/limits.ts'
import { bytes, idleLeader, SingleReplica, three, voters } from './single-replica.ts'

// The extensions of Ongaro's thesis that keep a working leader in office, and replace any other.

const { electionTicks } = LIMITS
const CANDIDACY = { lastIndex: 9, lastTerm: 1, transfer: false }

test('a leader steps down unless a majority replies within an election timeout', () => {
  const solo = idleLeader()
  for (let i = 0; i < 3 * electionTicks; i++) {
    solo.tick(1)
    solo.receive(2, { type: 'heartbeat-reply', term: 2 })
  }
  expect(solo.raft.status.role).toBe('leader')
  solo.tick(2 * electionTicks)
  expect(solo.raft.status).toMatchObject({ term: 2, leader: 0 })
  expect(solo.raft.propose(bytes(1))).toEqual({ accepted: false, reason: 'not-leader' })
})

test('a leader steps down on request, and keeps its term', () => {
  const solo = idleLeader()
  solo.raft.step({ type: 'step-down' })
  solo.acknowledge(2, 2)
  expect(solo.raft.status).toMatchObject({ role: 'follower', term: 2, leader: 0 })
})

test('an isolated replica campaigns without raising its term, and follows its leader again', () => {
  const solo = new SingleReplica({ members: three })
  solo.tick(8 * electionTicks)
  expect(new Set(solo.takeSent().map(({ type }) => type))).toEqual(new Set(['pre-vote']))
  solo.receive(2, { type: 'heartbeat', term: 1, commit: 1 })
  expect(solo.raft.status).toMatchObject({ role: 'follower', term: 1, leader: 2 })
})

test.each(['pre-vote', 'vote'] as const)('a voter with an active leader ignores a %s', (type) => {
  const solo = new SingleReplica({ members: three })
  solo.receive(2, { type: 'heartbeat', term: 1, commit: 1 })
  solo.takeSent()
  solo.receive(3, { type, term: 2, ...CANDIDACY })
  expect(solo.takeSent()).toEqual([])
  expect(solo.raft.status).toMatchObject({ term: 1, leader: 2 })
  solo.tick(electionTicks)
  solo.receive(3, { type, term: 2, ...CANDIDACY })
  expect(solo.takeSent()).toMatchObject([{ type: `${type}-reply`, to: 3, rejected: false }])
})

test('a candidate sends no vote request before its term is durable', () => {
  const solo = new SingleReplica({ members: voters(2) })
  solo.raft.step({ type: 'campaign' })
  solo.takeSent()
  solo.receive(2, { type: 'pre-vote-reply', term: 2, rejected: false })
  solo.drain()
  expect(solo.sent).toEqual([])
  expect(solo.takeSent()).toMatchObject([{ type: 'vote', to: 2, term: 2 }])
})

test('a granted pre-vote changes no term, and a rejection names the term of the voter', () => {
  const solo = new SingleReplica({ members: three, log: [3] })
  solo.receive(2, { type: 'pre-vote', term: 4, ...CANDIDACY, lastTerm: 3 })
  solo.receive(3, { type: 'pre-vote', term: 4, ...CANDIDACY })
  solo.receive(3, { type: 'pre-vote', term: 2, ...CANDIDACY })
  solo.receive(3, { type: 'vote', term: 2, ...CANDIDACY })
  expect(solo.takeSent()).toMatchObject([
    { type: 'pre-vote-reply', to: 2, term: 4, rejected: false },
    { type: 'pre-vote-reply', to: 3, term: 3, rejected: true },
    { type: 'pre-vote-reply', to: 3, term: 3, rejected: true }
  ])
  expect(solo.raft.status.term).toBe(3)
})

test('a pre-candidate adopts the later term of a rejection', () => {
  const solo = new SingleReplica({ members: three })
  solo.raft.step({ type: 'campaign' })
  solo.receive(2, { type: 'pre-vote-reply', term: 5, rejected: true })
  expect(solo.raft.status).toMatchObject({ role: 'follower', term: 5 })
})

test('a heartbeat of the leader ends a false report that it is gone', () => {
  const solo = new SingleReplica({ members: three })
  solo.receive(2, { type: 'heartbeat', term: 1, commit: 1 })
  solo.raft.step({ type: 'leader-gone' })
  solo.receive(2, { type: 'heartbeat', term: 1, commit: 1 })
  solo.tick(electionTicks)
  expect(solo.raft.status).toMatchObject({ role: 'follower', leader: 2 })
})

test('a follower keeps its vote through a restart', () => {
  const solo = new SingleReplica({ members: three, hardState: { term: 2, vote: 2 } })
  solo.receive(3, { type: 'vote', term: 2, ...CANDIDACY })
  expect(solo.takeSent()).toMatchObject([{ type: 'vote-reply', rejected: true }])
})

test('an idle leader sends a follower that has caught up only a heartbeat per interval', () => {
  const solo = idleLeader()
  for (let i = 0; i < 3 * LIMITS.heartbeatTicks; i++) {
    solo.tick(1)
    solo.receive(2, { type: 'heartbeat-reply', term: 2 })
  }
  const sent = solo.takeSent().filter(({ to }) => to === 2)
  expect(sent.map(({ type }) => type)).toEqual(['heartbeat', 'heartbeat', 'heartbeat'])
})
