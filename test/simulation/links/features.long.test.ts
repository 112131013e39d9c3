import { expect, test } from 'vitest'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { toArray } from '../../support/files/workload.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import {
  type ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { settle } from '../harness/liveness.ts'
import { nodeOf, serverOf, statusAt } from '../health/fixture.ts'
import { placementProblem } from '../invariants/placement.ts'
import { Connection, numbered, spread } from '../redis/connection.ts'
import { BackupWorkload } from '../workloads/backups.ts'
import { runProgram } from './fixture.ts'
import { countLeaderChanges, link, shapeNodes } from './shapes.ts'

// Goal: everything works if all links between nodes have a round trip of 600 ms and 10 Mbit/s.

const PARTITIONS = 8
const KEYS = numbered('key', 16)
const MEGABYTE = 'x'.repeat(1_000_000)

/** The cluster also forms over these links. */
function start(more: Partial<ClusterOptions> = {}, roundTripMs = 600): SimulatedCluster {
  const options = { nodes: 6, replicas: 3, partitions: PARTITIONS, logs: 1, clients: 0, limits: {} }
  const knobs = { dialTimeoutMs: 12_000 }
  const cluster = new SimulatedCluster(new Simulator('regions'), {
    ...options,
    knobs,
    checksInvariants: false,
    ...more
  })
  shapeNodes(cluster, link(roundTripMs, 10, 1024 * 1024))
  cluster.boot()
  expect(cluster.runTo(60_000, () => cluster.isHealthy)).toBe(true)
  cluster.run(20_000)
  return cluster
}

function awaitPlacement(cluster: SimulatedCluster): void {
  cluster.run(10_000)
  settle(cluster, 180_000, () => placementProblem(cluster))
}

test('an idle cluster stays healthy', () => {
  const cluster = start()
  const leaderChanges = countLeaderChanges(cluster)
  expect(cluster.runTo(20_000, () => statusAt(cluster, 1).health !== 'healthy')).toBe(false)
  expect(leaderChanges()).toBe(0)
})

test.for([600, 1_500])('transactions, scans, locks and watches work at %i ms', async (ms) => {
  const cluster = start({}, ms)
  const leaderChanges = countLeaderChanges(cluster)
  await runProgram(cluster, async (kv, { connect, sleep }) => {
    const watch = kv.watch({ prefix: 'key' })[Symbol.asyncIterator]()
    await watch.next()
    await kv.batch(
      KEYS.map((put) => ({ put, value: 0 })),
      { timeout: 8 * ms }
    )
    const clients = [kv, await connect(), await connect()]
    const add = (client: typeof kv) =>
      client.transaction(
        async (tx) => {
          for (const { key, value } of await toArray(tx.scan({ prefix: 'key' })))
            tx.put(key, Number(value) + 1)
        },
        { timeout: 150 * ms }
      )
    await Promise.all(clients.map(add))
    expect(await kv.getMany(KEYS)).toEqual(KEYS.map(() => 3))
    await Promise.all(
      clients.map(async (client) => {
        const lock = await client.lock('lock', { wait: 120_000 })
        await sleep(12_000)
        await client.put('fenced', 1, { fence: lock })
        await lock.release()
      })
    )
    for (let puts = 0; puts < 4 * KEYS.length;)
      if ((await watch.next()).value.type === 'put') puts++
    await watch.return?.()
  })
  expect(leaderChanges()).toBe(0)
})

test('a transaction gets keys that another client keeps writing', async () => {
  await runProgram(start(), async (kv, { connect }) => {
    const writer = await connect()
    let isDone = false
    const writes = KEYS.slice(0, 6).map(async (key) => {
      while (!isDone) await writer.increment(key)
    })
    await kv.transaction(async (tx) => tx.put('copy', await tx.getMany(KEYS.slice(0, 6))))
    await kv.getMany(KEYS)
    isDone = true
    await Promise.all(writes)
  })
})

test('the largest transaction needs one attempt', async () => {
  const cluster = start({})
  // As if other traffic took half of each link.
  shapeNodes(cluster, link(600, 5))
  const leaderChanges = countLeaderChanges(cluster)
  await runProgram(cluster, async (kv) => {
    await kv.batch(KEYS.map((put) => ({ put, value: MEGABYTE.slice(500_000) })))
  })
  const attempts = cluster.nodes.map(({ server }) => server?.transactions.counts.twoPhase)
  expect([attempts.filter(Boolean), leaderChanges()]).toEqual([[1], 0])
})

test('Redis commands work on every node', () => {
  const cluster = start({ clients: 1 })
  const leaderChanges = countLeaderChanges(cluster)
  spread(cluster, 0)
  const connections = cluster.nodes.map((node) => new Connection(cluster, node))
  const [first, second] = connections as [Connection, Connection]
  const ok = first.run('set a 1')
  for (const redis of connections) {
    expect(redis.run(['mset', ...KEYS.flatMap((key) => [key, '1'])])).toEqual(ok)
    expect(redis.exec(...KEYS.map((key) => `incr ${key}`))).toEqual(KEYS.map(() => 2))
    expect(redis.run('dbsize')).toBe(KEYS.length + 1)
  }
  for (const [i, redis] of connections.entries()) {
    const popped = redis.block('blpop list 0')
    cluster.run(4_000 + 450 * i)
    new Connection(cluster).run('rpush list x')
    expect(popped.wait()).toEqual(['list', 'x'])
  }
  const received = second.subscribe()
  first.run('publish news hello')
  cluster.run(1_000)
  expect(received).toEqual(['news hello'])
  const writes = [first, second].map((redis) => redis.send(['set', 'large', MEGABYTE.repeat(7)]))
  expect(writes.map((write) => write.wait())).toEqual([ok, ok])
  expect(leaderChanges()).toBe(0)
})

test('a backup completes beside transactions', () => {
  const cluster = start({ clients: 3, checksInvariants: true })
  const process = cluster.sim.spawn('backups')
  const deps = { process, random: process.random, shape: { partitions: PARTITIONS } }
  const workload = new BackupWorkload(cluster, deps)
  workload.startWrites(20)
  cluster.run(5_000)
  workload.backUp()
  expect(cluster.runTo(30_000, () => workload.completed === 1)).toBe(true)
})

test('nodes join, and no part of a snapshot is sent twice', async () => {
  const cluster = start({ spares: 3 })
  await runProgram(cluster, async (kv) => {
    for (const key of KEYS) await kv.put(key, MEGABYTE)
  })
  for (const number of [4, 5, 6]) nodeOf(cluster, number).boot()
  awaitPlacement(cluster)
  const counts = cluster.nodes.map((_, i) => serverOf(cluster, i + 1).services.snapshots.counts)
  expect(counts.filter(({ failed }) => failed > 0)).toEqual([])
  const sentBytes = counts.reduce((sum, it) => sum + it.sentBytes, 0)
  expect(sentBytes).toBeLessThan(2 * KEYS.length * MEGABYTE.length)
})

test('logs merge, and a node is drained', () => {
  const cluster = start({ nodes: 4, logs: PARTITIONS, clients: 1 })
  expect(requestChange(cluster, { type: 'set', settings: { logs: 1 } })).toBe('')
  expect(requestChange(cluster, { type: 'drain', node: 'node1' })).toBe('')
  awaitPlacement(cluster)
  expect([...serverOf(cluster, 2).nodeReplicas.logs()]).toHaveLength(2)
})
