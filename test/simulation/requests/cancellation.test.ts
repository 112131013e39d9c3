import { expect, test } from 'vitest'
import type { CallOutcome } from '../../../src/routing/types.ts'
import { KEY, Sender, startSinglePartition } from '../harness/request-sender.ts'

// Goal: what nobody waits for costs a node nothing and changes nothing, unless its entry is in the
// log already. Method: requests at the door of a leader, some of which cannot confirm that it
// leads.

test('a read that cannot be confirmed leaves when it is given up, not when it fails', () => {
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

test('what waits for a read is let go of at the next tick', () => {
  const { cluster, leader, replica, isolateLeader } = startSinglePartition('sweep')
  isolateLeader()
  let checks = 0
  const isOver = (): boolean => ++checks > 0
  const ended = (): void => expect.unreachable('nobody waits for this read')
  leader.server?.host.readIndex.request(replica, { run: ended, fail: ended, isExpired: isOver })
  replica.waits.untilApplied(replica.state.applied.index + 1, {
    run: ended,
    fail: ended,
    isExpired: isOver
  })
  replica.waits.untilCommitted({ run: ended, fail: ended, isExpired: isOver })
  cluster.run(150)
  expect(checks).toBe(3)
  cluster.run(10_000)
  expect(checks).toBe(3)
})

test('a mutation given up in the turn it came in is not proposed', () => {
  const { cluster, leader, replica } = startSinglePartition('gathered')
  const before = replica.raft.status.lastIndex
  const sender = new Sender(leader)
  sender.cancel(sender.send('mutate', 4_000))
  cluster.run(1_000)
  expect(sender.inFlight).toBe(0)
  expect(sender.answers).toEqual([])
  expect(replica.raft.status.lastIndex).toBe(before)
})

test('of mutations gathered in one turn only those given up are left out', () => {
  const { cluster, leader, replica } = startSinglePartition('some')
  const sender = new Sender(leader)
  const ids = [1, 2, 3, 4].map(() => sender.send('mutate', 4_000))
  for (const id of ids.slice(1, 3)) sender.cancel(id)
  cluster.run(1_000)
  expect(sender.answers.map(({ outcome }) => outcome)).toEqual(['ok', 'ok'])
  expect(new TextDecoder().decode(replica.state.read(KEY)?.value)).toBe('4')
})

test('a mutation given up after it was proposed goes on, and stays inside as long', () => {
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

test('a deadline that passed before a mutation was proposed is a definite refusal', () => {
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

test('what a lost link brought leaves with it', () => {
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

test('a client that gives its calls up frees the node, and hears what is certain', () => {
  const { cluster, leader, isolateLeader } = startSinglePartition('client')
  const [client] = cluster.clients
  const outcomes: CallOutcome[] = []
  const done = (outcome: CallOutcome): void => void outcomes.push(outcome)
  const read = { kind: 'get', key: KEY, consistency: 'strong' } as const
  const operation = { type: 'put', key: KEY, value: KEY } as const
  // The links to all nodes and the ways to the groups are known then.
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
  // The write is in the log and stays until its leader knows what becomes of it, or steps down.
  expect(leader.server?.requestHandler.inFlight).toBe(1)
  cluster.run(5_000)
  expect(leader.server?.requestHandler.inFlight).toBe(0)
})
