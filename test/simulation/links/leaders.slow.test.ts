import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { serverOf } from '../logs/fixture.ts'
import { Connection, homeLeader, spread } from '../redis/connection.ts'
import { startSettled } from './fixture.ts'
import { awaitStableLeaders } from './progress.ts'
import { countLeaderChanges, link, shapeNodes } from './shapes.ts'

// Goal: long and thin links depose no leader and fail no read, and a real failure is still noticed.

/** Takes 8 s at 1 Mbit/s, which is longer than any limit on silence. */
const LARGE = 'x'.repeat(1_000_000)
const DEEP_BUFFER = 4 * 1024 * 1024

function start(nodes = 3) {
  const cluster = startSettled(nodes, { replicas: nodes })
  const { leader, others } = homeLeader(cluster)
  const follower = others[0] as SimulatedNode
  const atLeader = new Connection(cluster, leader)
  const atFollower = new Connection(cluster, follower)
  const ok = atLeader.run('set small 1')
  atFollower.run('set small 1')
  const hasNewLeader = () =>
    others.some((node) => serverOf(node).nodeReplicas.get(1)?.raft.committedInTerm)
  return { cluster, leader, follower, others, atLeader, atFollower, ok, hasNewLeader }
}

function startPuts(node: SimulatedNode, count: number, bytes: number, timeoutMs = 60_000) {
  const puts = { written: 0 }
  const operation = { type: 'put', key: Uint8Array.of(1), value: new Uint8Array(bytes) } as const
  for (let i = 0; i < count; i++) {
    serverOf(node).call({ kind: 'mutate', operation }, { timeoutMs }, ({ ok }) => {
      if (ok) puts.written++
    })
  }
  return puts
}

test('large writes through both followers succeed, although nothing can overtake them', () => {
  const { cluster, others, ok } = start()
  const connections = others.map((node) => new Connection(cluster, node))
  const leaderChanges = countLeaderChanges(cluster)
  shapeNodes(cluster, link(2, 1, DEEP_BUFFER))
  const writes = connections.map((redis) => redis.send(['set', 'large', LARGE]))
  expect(writes.map((write) => write.wait())).toEqual([ok, ok])
  expect(leaderChanges()).toBe(0)
})

test('a large write is sent once, although its replication outlasts its timeout', () => {
  const cluster = startSettled(3, { clients: 1 })
  // Only a plain put is repeated with its value.
  spread(cluster, 0)
  const redis = new Connection(cluster, homeLeader(cluster).others[0])
  const ok = redis.run('set small 1')
  shapeNodes(cluster, link(2, 0.5, 32 * 1024))
  const before = cluster.network.sent.bytes
  const write = redis.send(['set', 'large', LARGE])
  cluster.runTo(60_000, () => write.reply !== undefined)
  // One copy goes to the leader, and one to each follower.
  const copies = Math.round((cluster.network.sent.bytes - before) / LARGE.length)
  expect([write.reply, copies]).toEqual([ok, 3])
})

test('a strong read overtakes a large append', () => {
  const { cluster, leader, atLeader } = start()
  const reader = new Connection(cluster, leader)
  shapeNodes(cluster, link(2, 1, 32 * 1024))
  const write = atLeader.send(['set', 'large', LARGE])
  cluster.run(100)
  const read = reader.send('get small')
  cluster.run(500)
  expect([read.reply, write.reply]).toEqual(['1', undefined])
})

test('any number of small writes overtake a large one that their node forwards', () => {
  const { cluster, follower, atFollower, ok } = start()
  shapeNodes(cluster, link(2, 1, 32 * 1024))
  const large = atFollower.send(['set', 'large', LARGE])
  cluster.run(100)
  const batches = Array.from({ length: 11 }, () => {
    const puts = startPuts(follower, 100, 1, 2_000)
    cluster.run(300)
    return puts
  })
  expect([large.wait(), batches]).toEqual([ok, Array(11).fill({ written: 100 })])
})

test('a small write on a long, thin link does not wait for all large ones', () => {
  const { cluster, leader, hasNewLeader } = start()
  shapeNodes(cluster, link(600, 10))
  // The next leader has seen no quick commit.
  leader.kill()
  cluster.runTo(20_000, hasNewLeader)
  const next = homeLeader(cluster).leader
  startPuts(next, 1, 1)
  cluster.run(2_000)
  const large = startPuts(next, 40, 500_000)
  cluster.runTo(30_000, () => large.written >= 22)
  const small = startPuts(next, 1, 1)
  cluster.run(2_200)
  expect(small.written).toBe(1)
})

test.each([450, 1_500, 4_000])('a strong read takes one round trip of %i ms', (ms) => {
  const { cluster, leader, follower } = start()
  shapeNodes(cluster, link(ms, 10))
  // So sudden a change can cause an election, and later a transfer.
  cluster.run(30 * ms)
  const leaderChanges = awaitStableLeaders(cluster)
  const results: boolean[] = []
  const get = { kind: 'get', key: Uint8Array.of(1), consistency: 'strong' } as const
  for (const node of [leader, follower])
    serverOf(node).call(get, { timeoutMs: 1.1 * ms }, ({ ok }) => results.push(ok))
  cluster.run(2 * ms)
  expect([results, leaderChanges()]).toEqual([[true, true], 0])
})

test('a follower that returns is sent a large entry only once', () => {
  const { cluster, leader, follower, atLeader } = start()
  follower.kill()
  atLeader.run(['set', 'large', LARGE])
  shapeNodes(cluster, link(2, 2, 32 * 1024))
  const before = cluster.network.sent.bytes
  follower.boot()
  const appliedOn = ({ server }: SimulatedNode) =>
    server?.nodeReplicas.get(1)?.log.states.applied.index
  expect(cluster.runTo(10_000, () => appliedOn(follower) === appliedOn(leader))).toBe(true)
  expect(cluster.network.sent.bytes - before).toBeLessThan(1.5 * LARGE.length)
})

test('a leader that is cut off during a transfer is replaced within an election timeout', () => {
  const { cluster, leader, others, atLeader, hasNewLeader } = start()
  shapeNodes(cluster, link(2, 1, DEEP_BUFFER))
  atLeader.send(['set', 'large', LARGE])
  cluster.run(3_000)
  cluster.network.partition(
    [leader.name],
    others.map(({ name }) => name)
  )
  expect(cluster.runTo(2_200, hasNewLeader)).toBe(true)
})

test('a leader that has stepped down is replaced, although its node keeps sending data', () => {
  const { cluster, leader, others, atLeader, hasNewLeader } = start()
  leader.disk.syncDelayMs = 60_000
  atLeader.send('set small 2')
  for (let ms = 0; ms < 4_500; ms += 100) {
    for (const node of others) serverOf(node).links.onReceiving(leader.name)
    cluster.run(100)
  }
  expect(hasNewLeader()).toBe(true)
})

test('a leader does not take a long turn of its event loop for a stalled disk', () => {
  const { cluster, leader, atLeader, ok } = start()
  const leaderChanges = countLeaderChanges(cluster)
  leader.disk.syncDelayMs = 200
  const write = atLeader.send('set small 2')
  cluster.run(10)
  for (const { process } of cluster.nodes) process?.pause(1_500)
  expect([write.wait(), leaderChanges()]).toEqual([ok, 0])
})

test('the time for which a Redis write looks for a leader grows with its size', () => {
  const { cluster, leader, others, ok } = start()
  for (const node of others) node.kill()
  cluster.run(3_000)
  const writes = [LARGE, LARGE.slice(-20_000)].map((value) =>
    new Connection(cluster, leader).send(['set', `${value.length}`, value])
  )
  cluster.run(12_000)
  expect(writes.map(({ reply }) => reply !== undefined)).toEqual([false, true])
  for (const node of others) node.boot()
  expect(writes[0]?.wait()).toEqual(ok)
})

test('large writes that look for a leader do not hold up its election', () => {
  const { cluster, leader, others, hasNewLeader } = start()
  shapeNodes(cluster, link(2, 1, DEEP_BUFFER))
  const puts = others.map((node) => startPuts(node, 1, LARGE.length))
  cluster.run(500)
  leader.kill()
  expect(cluster.runTo(12_000, hasNewLeader)).toBe(true)
  expect(cluster.runTo(30_000, () => puts.every(({ written }) => written === 1))).toBe(true)
})

test('a distant minority does not delay a failover', () => {
  const { cluster, leader, follower, hasNewLeader } = start(5)
  cluster.network.shape(
    [follower.name],
    cluster.nodes.map(({ name }) => name),
    link(1_500, 10)
  )
  cluster.run(6_000)
  leader.process?.pause(10_000)
  expect(cluster.runTo(2_200, hasNewLeader)).toBe(true)
})

test('a leader is elected over round trips that exceed the election timeout', () => {
  const { cluster, leader, hasNewLeader } = start()
  shapeNodes(cluster, link(1_200, 10))
  cluster.run(5_000)
  shapeNodes(cluster, link(2_400, 10))
  cluster.run(6_000)
  leader.kill()
  expect(cluster.runTo(30_000, hasNewLeader)).toBe(true)
})

test('the time for which a transaction may block others rises and falls with the links', () => {
  const { cluster, leader } = start()
  const seconds = [2, 600, 4_000, 2].map((ms) => {
    shapeNodes(cluster, link(ms, 10))
    cluster.run(5_000 + 2 * ms)
    return Math.round(serverOf(leader).transactions.pushAfterMs / 1_000)
  })
  expect(seconds).toEqual([2, 4, 20, 2])
})
