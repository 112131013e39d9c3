import { expect, test } from 'vitest'
import { utf8 } from '../../../src/protocol/bytes.ts'
import { CONCURRENCY_MIN } from '../../../src/server/admission-control.ts'
import { KEY, Sender, startSinglePartition } from '../harness/request-sender.ts'

// Goal: while turns are long, few requests are served at once; the others wait in line, and whoever
// waits in vain hears so while it is certain. Method: requests at the door of a leader whose timers
// are said to be late.

const MANY = CONCURRENCY_MIN + 240

test('who finds no place is served after those before him, all in the order they came', () => {
  const { cluster, leader, replica } = startSinglePartition('line')
  const sender = new Sender(leader)
  sender.reportLag()
  const before = replica.raft.status.lastIndex
  for (let i = 0; i < MANY; i++) sender.send('mutate', 4_000)
  expect(sender.waiting).toBe(240)
  expect(sender.inFlight).toBe(MANY)
  cluster.run(2_000)
  expect(sender.codes).toEqual({ '': MANY })
  expect(sender.inFlight).toBe(0)
  // The last of them was the last to be applied.
  expect(replica.state.read(KEY)?.value).toEqual(utf8(String(MANY)))
  expect(replica.raft.status.lastIndex).toBeGreaterThan(before + 1)
})

test('reads in line are answered, too, and writes do not wait for them', () => {
  const { cluster, leader } = startSinglePartition('reads')
  const sender = new Sender(leader)
  sender.reportLag()
  for (let i = 0; i < MANY; i++) sender.send('get', 4_000)
  expect(sender.waiting).toBe(240)
  sender.send('mutate', 4_000)
  expect(sender.waiting).toBe(240)
  cluster.run(2_000)
  expect(sender.codes).toEqual({ '': MANY + 1 })
})

test('who waited for most of his time is refused, and surely nothing was done', () => {
  const { cluster, leader, replica, isolateLeader } = startSinglePartition('late')
  isolateLeader()
  const sender = new Sender(leader)
  sender.reportLag()
  for (let i = 0; i < MANY; i++) sender.send('mutate', 1_000)
  cluster.run(10)
  const { lastIndex } = replica.raft.status
  sender.runWithLag(cluster, 600)
  expect(sender.codes).toEqual({})
  sender.runWithLag(cluster, 200)
  expect(sender.codes).toEqual({ overloaded: 240 })
  expect(sender.answers.every(({ outcome }) => outcome === 'rejected')).toBe(true)
  expect(sender.inFlight).toBe(CONCURRENCY_MIN)
  expect(replica.raft.status.lastIndex).toBe(lastIndex)
})

test('who gives up in line leaves it, and changes nothing', () => {
  const { cluster, leader, replica, isolateLeader } = startSinglePartition('given up')
  isolateLeader()
  const sender = new Sender(leader)
  sender.reportLag()
  const ids = Array.from({ length: MANY }, () => sender.send('get', 4_000))
  for (const id of ids.slice(-240)) sender.cancel(id)
  expect(sender.waiting).toBe(0)
  const writes = Array.from({ length: MANY }, () => sender.send('mutate', 4_000))
  cluster.run(10)
  const { lastIndex } = replica.raft.status
  for (const id of writes.slice(-240)) sender.cancel(id)
  sender.runWithLag(cluster, 200)
  expect(sender.waiting).toBe(0)
  expect(sender.inFlight).toBe(2 * CONCURRENCY_MIN)
  expect(sender.answers).toEqual([])
  expect(replica.raft.status.lastIndex).toBe(lastIndex)
})

test('a leader that steps down sends the line on to the next one', () => {
  const { cluster, leader, replica, isolateLeader } = startSinglePartition('moved')
  isolateLeader()
  const sender = new Sender(leader)
  sender.reportLag()
  for (let i = 0; i < MANY; i++) sender.send('mutate', 20_000)
  cluster.run(10)
  for (let i = 0; i < 100 && replica.isLeader; i++) sender.runWithLag(cluster, 50)
  cluster.run(1_000)
  expect(sender.codes).toEqual({ not_leader: 240, unknown_outcome: CONCURRENCY_MIN })
  expect(sender.inFlight).toBe(0)
})

test('while others wait, nobody is let in who could not be answered in time', () => {
  const { cluster, leader } = startSinglePartition('short')
  const sender = new Sender(leader)
  sender.send('mutate', 50)
  expect(sender.codes).toEqual({})
  cluster.run(500)
  sender.reportLag()
  for (let i = 0; i < MANY; i++) sender.send('mutate', 4_000)
  sender.send('mutate', 50)
  expect(sender.codes).toEqual({ '': 1, overloaded: 1 })
})
