import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { CONCURRENCY_MIN } from '../../../src/core/server/requests/admission-control.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { KEY, Sender, startSinglePartition } from '../harness/request-sender.ts'

// Goal: under event-loop lag a node limits concurrency, queues the other requests, and rejects them
// before they time out. Method: report lag to the request handler of a leader.

const MANY = CONCURRENCY_MIN + 240

test('queued requests are served in arrival order', () => {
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
  // The last request was applied last.
  expect(replica.state.read(KEY)?.value).toEqual(utf8(String(MANY)))
  expect(replica.raft.status.lastIndex).toBeGreaterThan(before + 1)
})

test('a PREPARE does not queue behind writes, which may be waiting for such a step', () => {
  const { cluster, leader } = startSinglePartition('prepare')
  const sender = new Sender(leader)
  sender.reportLag()
  for (let i = 0; i < MANY; i++) sender.send('mutate', 4_000)
  sender.prepare(cluster.nodes.find((node) => node !== leader) as SimulatedNode)
  expect([sender.answers, sender.inFlight, sender.waiting]).toEqual([[], MANY + 1, 240])
})

test('queued reads are answered and do not delay writes', () => {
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

test('a request queued for most of its timeout is rejected without effect', () => {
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

test('a cancelled request leaves the queue without effect', () => {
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

test('a leader that steps down redirects its queued requests', () => {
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

test('a request that would time out in the queue is rejected at once', () => {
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

test('large writes that fill their queue and their limit do not hold up a small one', () => {
  const { cluster, leader } = startSinglePartition('large', { queuedWriteBytesMax: 1024 * 1024 })
  const sender = new Sender(leader)
  sender.reportLag()
  while (sender.codes.overloaded === undefined) sender.send('mutate', 4_000, 512 * 1024)
  while (sender.codes.overloaded < 2) sender.send('mutate', 4_000, 16 * 1024)
  const { waiting } = sender
  expect(waiting).toBeGreaterThan(0)
  sender.send('mutate', 4_000, 16_000)
  sender.send('mutate', 4_000, 16_000)
  expect(sender.waiting).toBe(waiting)
  cluster.run(2_000)
  expect(sender.codes.overloaded).toBe(2)
  expect(sender.inFlight).toBe(0)
})

test('a follower whose leader has exited holds a request until it knows the new leader', () => {
  const { cluster, leader } = startSinglePartition('failover')
  const follower = cluster.nodes.find((node) => node !== leader) as SimulatedNode
  leader.kill()
  cluster.sim.runWhile(
    cluster.sim.now + 500,
    () => follower.server?.nodeReplicas.get(1)?.raft.leader === 0
  )
  const sender = new Sender(follower)
  sender.send('mutate', 4_000)
  cluster.run(500)
  const named = sender.answers.map(({ outcome, leader }) => outcome === 'ok' || leader !== '')
  expect(named).toEqual([true])
})
