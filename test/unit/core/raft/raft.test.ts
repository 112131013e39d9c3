import { expect, test } from 'vitest'
import {
  appends,
  bytes,
  entry,
  idleLeader,
  SingleReplica,
  three,
  voters
} from './single-replica.ts'

test('ready is undefined when there is no output', () => {
  const solo = idleLeader()
  expect(solo.raft.ready()).toBe(undefined)
  solo.tick(1)
  expect(solo.raft.ready()?.messages.length).toBe(2)
  expect(solo.raft.ready()).toBe(undefined)
})

test('replies and votes wait for the disk; appends, heartbeats and pre-votes do not', () => {
  const solo = new SingleReplica({ members: three })
  solo.receive(2, { type: 'pre-vote', term: 2, lastIndex: 1, lastTerm: 1, transfer: false })
  solo.receive(2, { type: 'vote', term: 2, lastIndex: 1, lastTerm: 1, transfer: false })
  solo.receive(2, {
    type: 'append',
    term: 2,
    previousIndex: 1,
    previousTerm: 1,
    commit: 1,
    entries: [entry(2, 2)]
  })
  solo.receive(2, { type: 'heartbeat', term: 2, commit: 1 })
  const ready = solo.drain()
  expect(ready?.messages.map((it) => it.type)).toEqual(['heartbeat-reply'])
  expect(ready?.messagesAfterPersist.map((it) => it.type)).toEqual([
    'pre-vote-reply',
    'vote-reply',
    'append-reply'
  ])
  expect(ready?.entries.length).toBe(1)
  expect(ready?.hardState).toEqual({ term: 2, vote: 2 })
})

test('a committed entry is delivered once, after it is locally durable', () => {
  const solo = idleLeader()
  solo.raft.propose(bytes(1))
  solo.drain()
  solo.acknowledge(2, 3)
  solo.acknowledge(3, 3)
  solo.drain()
  expect(solo.raft.status.commit).toBe(2)
  expect(solo.committed.map((it) => it.index)).toEqual([2])
  solo.sync()
  expect(solo.committed.map((it) => it.index)).toEqual([2, 3])
})

test('committed entries come about 1 MiB at a time, in order', () => {
  const solo = idleLeader()
  for (let i = 0; i < 5; i++) solo.raft.propose(bytes(600_000))
  solo.sync()
  solo.acknowledge(2, 7)
  const sizes: number[] = []
  for (let ready = solo.raft.ready(); ready !== undefined; ready = solo.raft.ready()) {
    sizes.push(ready.committed.length)
  }
  expect(sizes).toEqual([1, 1, 1, 1, 1])
})

test('the proposals of a turn share one append, and appends are pipelined', () => {
  const solo = idleLeader()
  for (let i = 0; i < 3; i++) solo.raft.propose(bytes(10))
  expect(appends(solo.takeSent()).map((it) => it.entries.length)).toEqual([3, 3])
  solo.raft.propose(bytes(10))
  expect(appends(solo.takeSent()).map((it) => [it.previousIndex, it.entries.length])).toEqual([
    [5, 1],
    [5, 1]
  ])
})

test("a follower's window is bounded in messages and bytes, and opens with its replies", () => {
  for (const options of [{ inflightAppendsMax: 2 }, { inflightBytesMax: 200 }]) {
    const solo = idleLeader({ options: { appendBytesMax: 1, ...options } })
    for (let i = 0; i < 5; i++) solo.raft.propose(bytes(100))
    const first = appends(solo.takeSent()).filter((it) => it.to === 2)
    expect(first.map((it) => it.entries[0]?.index)).toEqual([3, 4])
    expect(appends(solo.takeSent())).toEqual([])
    solo.acknowledge(2, 3)
    expect(appends(solo.takeSent()).filter((it) => it.entries.length > 0)).toMatchObject([
      { to: 2, entries: [{ index: 5 }] }
    ])
  }
})

test('a heartbeat detects a lost append when the window is full', () => {
  const solo = idleLeader({ options: { appendBytesMax: 1, inflightAppendsMax: 2 } })
  for (let i = 0; i < 4; i++) solo.raft.propose(bytes(100))
  solo.takeSent()
  solo.receive(2, { type: 'heartbeat-reply', term: 2 })
  const [check] = appends(solo.takeSent())
  expect(check).toMatchObject({ to: 2, previousIndex: 4, entries: [] })
  solo.receive(2, {
    type: 'append-reply',
    term: 2,
    rejected: true,
    index: 4,
    hintIndex: 2,
    hintTerm: 2
  })
  expect(appends(solo.takeSent())).toMatchObject([
    { to: 2, previousIndex: 2, entries: [{ index: 3 }] }
  ])
  expect(solo.raft.progress(2)).toMatchObject({ state: 'probe', match: 2 })
})

test('a leader ignores the acknowledgement of an index past the end of its log', () => {
  const solo = idleLeader({})
  const { commit } = solo.raft.status
  solo.raft.propose(bytes(1))
  solo.sync()
  const match = solo.raft.progress(2)?.match
  solo.acknowledge(2, solo.raft.status.lastIndex + 1)
  expect(solo.raft.progress(2)?.match).toBe(match)
  expect(solo.raft.status.commit).toBe(commit)
})

test('a proposal above uncommittedBytesMax is refused and not appended', () => {
  const solo = idleLeader({ options: { uncommittedBytesMax: 1_000 } })
  expect(solo.raft.propose(bytes(5_000)).accepted).toBe(true)
  const { lastIndex } = solo.raft.status
  expect(solo.raft.propose(bytes(1))).toEqual({ accepted: false, reason: 'overloaded' })
  expect(solo.raft.status.lastIndex).toBe(lastIndex)
  expect(solo.raft.propose(bytes(0), 'empty').accepted).toBe(true)
  solo.sync()
  solo.acknowledge(2, lastIndex + 1)
  expect(solo.raft.propose(bytes(1_000)).accepted).toBe(true)
  expect(solo.raft.propose(bytes(1)).accepted).toBe(false)
})

test.each([990, 5_000])('a small uncommitted entry does not keep out one of %i bytes', (size) => {
  const { raft } = idleLeader({ options: { uncommittedBytesMax: 1_000 } })
  const accepted = [50, size, size].map((length) => raft.propose(bytes(length)).accepted)
  expect(accepted).toEqual([true, true, false])
})

test('followers and transferring leaders refuse proposals', () => {
  const follower = new SingleReplica({ members: three })
  expect(follower.raft.propose(bytes(1))).toEqual({ accepted: false, reason: 'not-leader' })
  const leader = idleLeader()
  leader.raft.step({ type: 'transfer', to: 2 })
  expect(leader.raft.status.transferring).toBe(true)
  expect(leader.raft.propose(bytes(1))).toEqual({ accepted: false, reason: 'transferring' })
  expect(leader.takeSent()).toMatchObject([{ type: 'timeout-now', to: 2 }])
})

test('leadership is transferred only to a voter that has caught up', () => {
  const members = [...three, { replica: 4, node: 'n4', voter: false }]
  const solo = idleLeader({ members })
  for (const to of [1, 4, 9]) solo.raft.step({ type: 'transfer', to })
  expect(solo.raft.status.transferring).toBe(false)
  solo.raft.propose(bytes(1))
  solo.raft.step({ type: 'transfer', to: 3 })
  expect(solo.takeSent().some((it) => it.type === 'timeout-now')).toBe(false)
  solo.acknowledge(3, 3)
  expect(solo.takeSent()[0]).toMatchObject({ type: 'timeout-now', to: 3 })
})

test('a transfer has one timeout for catching up, and one for its election', () => {
  const solo = idleLeader()
  const isTransferringAfter = (ticks: number): boolean => {
    solo.tick(ticks)
    solo.acknowledge(3, 3)
    solo.receive(3, { type: 'heartbeat-reply', term: solo.raft.currentTerm })
    return solo.raft.transferring
  }
  solo.raft.propose(bytes(1))
  solo.raft.step({ type: 'transfer', to: 3 })
  expect([9, 9, 1].map(isTransferringAfter)).toEqual([true, true, false])
  expect(solo.raft.isLeader).toBe(true)
})

test('a follower replies at once to delayed heartbeats, and then at their interval', () => {
  const solo = new SingleReplica({ members: three, options: { heartbeatTicks: 2 } })
  solo.receive(2, { type: 'heartbeat', term: 1, commit: 1 })
  solo.tick(4)
  solo.drain()
  const links = { slowdownOf: () => 1, syncTicksOf: () => 0, mayBeDelayed: () => true }
  const replies = Array.from({ length: 4 }, () => {
    solo.raft.step({ type: 'tick', links })
    return solo.drain()?.messages.length ?? 0
  })
  expect(replies).toEqual([1, 1, 0, 1])
})

test('a transfer bypasses pre-vote and leader stickiness', () => {
  const solo = new SingleReplica({ members: three })
  solo.receive(2, { type: 'heartbeat', term: 2, commit: 1 })
  solo.receive(2, { type: 'timeout-now', term: 2 })
  expect(solo.takeSent().filter((it) => it.type === 'vote')).toMatchObject([
    { to: 2, term: 3, transfer: true },
    { to: 3, term: 3, transfer: true }
  ])
  const voter = new SingleReplica({ members: three })
  voter.receive(2, { type: 'heartbeat', term: 2, commit: 1 })
  const request = { type: 'vote', term: 3, lastIndex: 1, lastTerm: 1 } as const
  voter.receive(3, { ...request, transfer: false })
  expect(voter.raft.status.term).toBe(2)
  voter.receive(3, { ...request, transfer: true })
  expect(voter.raft.status.term).toBe(3)
})

test('a single voter leads and commits only after its writes are durable', () => {
  const solo = new SingleReplica({ members: voters(1) })
  solo.raft.step({ type: 'campaign' })
  solo.drain()
  expect(solo.raft.status.role).toBe('candidate')
  solo.sync()
  expect(solo.raft.status).toMatchObject({ role: 'leader', commit: 2 })
})

test('an idle group announces a commit immediately, once per tick', () => {
  const solo = idleLeader()
  solo.tick(2)
  solo.takeSent()
  solo.raft.propose(bytes(1))
  solo.takeSent()
  solo.acknowledge(2, 3)
  expect(appends(solo.takeSent())).toMatchObject([
    { to: 2, commit: 3, entries: [] },
    { to: 3, commit: 3, entries: [] }
  ])
  solo.raft.propose(bytes(1))
  solo.takeSent()
  solo.acknowledge(2, 4)
  expect(solo.takeSent()).toEqual([])
  solo.acknowledge(3, 4)
  solo.tick(1)
  expect(solo.takeSent()).toMatchObject([
    { type: 'heartbeat', to: 2, commit: 4 },
    { type: 'heartbeat', to: 3, commit: 4 }
  ])
})

test('followers of a group that was busy in the last tick wait for the next append or tick', () => {
  const solo = idleLeader()
  solo.raft.propose(bytes(1))
  solo.acknowledge(2, 3)
  solo.acknowledge(3, 3)
  solo.tick(1)
  solo.takeSent()
  solo.raft.propose(bytes(1))
  solo.takeSent()
  solo.acknowledge(2, 4)
  expect(appends(solo.takeSent())).toEqual([])
  solo.acknowledge(3, 4)
  solo.tick(1)
  expect(solo.takeSent()).toMatchObject([
    { type: 'heartbeat', to: 2, commit: 4 },
    { type: 'heartbeat', to: 3, commit: 4 }
  ])
})

test('status is immutable, and is reused while nothing changes', () => {
  const solo = idleLeader()
  const before = solo.raft.status
  expect(solo.raft.status).toBe(before)
  solo.raft.propose(bytes(1))
  expect(before.lastIndex).toBe(2)
  expect(solo.raft.status.lastIndex).toBe(3)
})

test('misaddressed messages and replies from non-members are ignored', () => {
  const solo = idleLeader()
  const before = solo.raft.status
  const stray = { from: 2, to: 7, term: 99, type: 'heartbeat', commit: 1 } as const
  solo.raft.step({ type: 'receive', message: stray })
  solo.raft.step({ type: 'receive', message: { ...stray, from: 1, to: 1 } })
  solo.receive(9, { type: 'heartbeat-reply', term: 2 })
  solo.acknowledge(9, 2)
  solo.acknowledge(2, 1_000)
  expect(solo.raft.status).toBe(before)
})

test.each([
  { index: 3, term: 2, commit: 3 },
  { index: 3, term: 3, commit: 1 },
  { index: 4, term: 2, commit: 1 }
])('a follower commits entry $index of term $term only if it has it', ({ commit, ...entry }) => {
  const { raft } = new SingleReplica({ members: three, log: [2, 2] })
  raft.step({ type: 'committed', ...entry })
  expect(raft.commit).toBe(commit)
})
