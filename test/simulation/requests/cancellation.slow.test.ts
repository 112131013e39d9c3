import { expect, test } from 'vitest'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { KEY, Sender, startSinglePartition } from '../harness/request-sender.ts'

// Goal: a cancelled or expired request frees its resources and has no effect, unless it is already
// in the log. Method: send requests to a leader, which some tests isolate.

test('cancelling an unconfirmed read frees it at once', () => {
  const { cluster, leader, replica, isolateLeader } = startSinglePartition('read')
  isolateLeader()
  const sender = new Sender(leader)
  const ids = Array.from({ length: 100 }, () => sender.send('get', 4_000))
  cluster.run(20)
  expect(sender.inFlight).toBe(100)
  for (const id of ids) sender.cancel(id)
  expect(sender.inFlight).toBe(0)
  expect(replica.isLeader).toBe(true)
  cluster.run(10_000)
  expect(sender.answers).toEqual([])
})

test('expired reads are dropped at the next tick', () => {
  const { cluster, leader, replica, isolateLeader } = startSinglePartition('sweep')
  isolateLeader()
  let checks = 0
  const isOver = (): boolean => ++checks > 0
  const ended = (): void => expect.unreachable('an expired read must not complete')
  leader.server?.nodeReplicas.readIndex.request(replica, {
    run: ended,
    fail: ended,
    isExpired: isOver
  })
  replica.log.waits.untilApplied(replica.log.states.applied.index + 1, {
    run: ended,
    fail: ended,
    isExpired: isOver
  })
  replica.log.waits.untilCommitted({ run: ended, fail: ended, isExpired: isOver })
  cluster.run(150)
  expect(checks).toBe(3)
  cluster.run(10_000)
  expect(checks).toBe(3)
})

test('a mutation cancelled in the same event-loop turn is not proposed', () => {
  const { cluster, leader, replica } = startSinglePartition('gathered')
  const before = replica.raft.status.lastIndex
  const sender = new Sender(leader)
  sender.cancel(sender.send('mutate', 4_000))
  cluster.run(1_000)
  expect(sender.inFlight).toBe(0)
  expect(sender.answers).toEqual([])
  expect(replica.raft.status.lastIndex).toBe(before)
})

test('only the cancelled mutations are left out of a batch', () => {
  const { cluster, leader, replica } = startSinglePartition('some')
  const sender = new Sender(leader)
  const ids = [1, 2, 3, 4].map(() => sender.send('mutate', 4_000))
  for (const id of ids.slice(1, 3)) sender.cancel(id)
  cluster.run(1_000)
  expect(sender.answers.map(({ outcome }) => outcome)).toEqual(['ok', 'ok'])
  expect(new TextDecoder().decode(replica.state.read(KEY)?.value)).toBe('4')
})

test('a mutation cancelled after its proposal stays in flight and is applied', () => {
  const { cluster, leader, replica } = startSinglePartition('proposed')
  const sender = new Sender(leader)
  for (const { disk } of cluster.nodes) disk.syncDelayMs = 100
  const before = replica.raft.status.lastIndex
  const id = sender.send('mutate', 4_000)
  expect(cluster.runTo(100, () => replica.raft.status.lastIndex > before)).toBe(true)
  sender.cancel(id)
  expect(sender.inFlight).toBe(1)
  cluster.run(1_000)
  expect(sender.inFlight).toBe(0)
  expect(sender.answers).toEqual([])
  expect(replica.state.read(KEY)).toBeDefined()
})

test('a mutation that expires before its proposal is rejected', () => {
  const { cluster, leader, replica } = startSinglePartition('late write')
  const sender = new Sender(leader)
  sender.send('mutate', 0)
  cluster.run(1_000)
  expect(sender.answers).toMatchObject([{ outcome: 'rejected', code: 'timeout' }])
  expect(replica.state.read(KEY)).toBeUndefined()
  expect(sender.inFlight).toBe(0)
})

test('a read is refused soon after its deadline', () => {
  const { cluster, leader, isolateLeader } = startSinglePartition('late read')
  isolateLeader()
  const sender = new Sender(leader)
  sender.send('get', 100)
  cluster.run(90)
  expect(sender.answers).toEqual([])
  cluster.run(130)
  expect(sender.answers).toMatchObject([{ outcome: 'rejected', code: 'timeout' }])
  expect(sender.inFlight).toBe(0)
})

test('closing a link cancels its requests', () => {
  const { cluster, leader, isolateLeader } = startSinglePartition('link')
  isolateLeader()
  const sender = new Sender(leader)
  sender.send('get', 4_000)
  sender.send('get', 4_000)
  cluster.run(20)
  sender.disconnect()
  expect(sender.inFlight).toBe(0)
  expect(sender.answers).toEqual([])
})

test('a cancelled read is not applied; a cancelled write has an unknown outcome', () => {
  const { cluster, leader, isolateLeader } = startSinglePartition('client')
  const [client] = cluster.clients
  const outcomes: CallOutcome[] = []
  const done = (outcome: CallOutcome): void => void outcomes.push(outcome)
  const read = { kind: 'get', key: KEY, consistency: 'strong' } as const
  const operation = { type: 'put', key: KEY, value: KEY } as const
  // Warm up the links and the leader cache.
  client?.call(read, 4_000, done)
  client?.call({ kind: 'mutate', operation }, 4_000, done)
  expect(cluster.runTo(4_000, () => outcomes.length === 2)).toBe(true)
  isolateLeader()
  const cancels = [
    client?.call(read, 4_000, done),
    client?.call({ kind: 'mutate', operation }, 4_000, done)
  ]
  cluster.run(50)
  expect(leader.server?.requestHandler.inFlight).toBe(2)
  for (const cancel of cancels) cancel?.()
  expect(outcomes.slice(2)).toMatchObject([
    { failure: { code: 'timeout', outcome: 'not_applied' } },
    { failure: { code: 'unknown_outcome', outcome: 'unknown' } }
  ])
  cluster.run(50)
  // The write is in the log and stays in flight until it commits or the leader steps down.
  expect(leader.server?.requestHandler.inFlight).toBe(1)
  cluster.run(5_000)
  expect(leader.server?.requestHandler.inFlight).toBe(0)
})
