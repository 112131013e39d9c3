import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { encodeCommand } from '../../../src/base/protocol/commands/command.ts'
import { encodeBody } from '../../../src/core/state/log/log-entry.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { longTest } from '../../long-test.ts'
import { scaled } from '../../scale.ts'
import {
  awaitResult,
  startCluster as startHealthyCluster
} from '../../support/simulation/cluster.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: no single group can make the log of a node exceed its limit. Method: continuous writes with
// tiny segments and a tiny limit.

const LIMITS = { segmentBytes: 4_096, flushMs: 50, logBytesMax: 100_000 }

function startCluster(seed: string, shape: { nodes: number; partitions: number; kept: number }) {
  const { nodes, partitions, kept } = shape
  const cluster = new SimulatedCluster(new Simulator(seed), {
    nodes,
    partitions,
    replicas: 3,
    clients: 2,
    limits: { ...LIMITS, logEntriesKept: kept }
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  return cluster
}

function put(client: SimulatedClient, key: string, done: () => void): void {
  const operation = { type: 'put', key: utf8(key), value: utf8('x'.repeat(500)) } as const
  client.call({ kind: 'mutate', operation }, 4_000, done)
}

/** Puts in a closed loop. `count` is the number of replies so far. */
function putContinuously(cluster: SimulatedCluster, key: string, pauseMs = 0): { count: number } {
  const client = cluster.clients[0] as SimulatedClient
  const answered = { count: 0 }
  const next = (): void =>
    put(client, key, () => {
      answered.count++
      cluster.sim.schedule(client.process, pauseMs, 'next put', next)
    })
  next()
  return answered
}

function aPut(seq: number): Uint8Array {
  const operation = { type: 'put', key: utf8('stuck'), value: new Uint8Array(500) } as const
  return encodeCommand({ session: 'ab'.repeat(16), seq, ackedUpTo: 0, knownApplied: 1, operation })
}

const logBytes = ({ server }: SimulatedNode): number => server?.services.log.bytes ?? 0
const oldest = ({ disk }: SimulatedNode): string | undefined =>
  disk.list().find((name) => name.endsWith('.segment'))

longTest('idle groups do not pin log segments', () => {
  const cluster = startCluster('idle groups', { nodes: 3, partitions: 1, kept: 10 })
  const before = cluster.nodes.map(oldest)
  const answered = putContinuously(cluster, 'key')
  for (let i = 0; i < 10; i++) {
    cluster.run(scaled(500, 2_000))
    for (const node of cluster.nodes) expect(logBytes(node)).toBeLessThan(LIMITS.logBytesMax)
  }
  expect(answered.count).toBeGreaterThan(1_000)
  for (const [i, node] of cluster.nodes.entries()) expect(oldest(node)).not.toBe(before[i])
})

test('the size limit overrides the number of entries to keep', () => {
  const cluster = startCluster('many kept', { nodes: 3, partitions: 2, kept: 1_000_000 })
  putContinuously(cluster, 'key')
  cluster.run(scaled(2_000, 20_000))
  for (const node of cluster.nodes) {
    expect(logBytes(node)).toBeLessThan(LIMITS.logBytesMax)
    expect(logBytes(node)).toBeGreaterThan(LIMITS.logBytesMax / 2 - LIMITS.segmentBytes)
  }
})

/** Without a majority, entries can be neither applied nor dropped. */
longTest('a group without a majority does not pin log segments', () => {
  const cluster = startCluster('stuck group', { nodes: 5, partitions: 16, kept: 10 })
  const victim = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)
  const stuck = victim?.server?.nodeReplicas.get(1)
  if (victim === undefined || stuck === undefined) throw new Error('group 1 has no leader')
  const others = cluster.nodes.filter(
    (node) => node !== victim && node.server?.nodeReplicas.get(1) !== undefined
  )
  expect(others).toHaveLength(2)
  // A fifth of the limit, which is too much to move in one step.
  for (let seq = 1; seq <= 40; seq++) {
    expect(stuck.raft.propose(encodeBody(0, [aPut(seq)])).accepted).toBe(true)
  }
  for (const other of others) other.kill()
  const before = oldest(victim)
  const answered = Array.from({ length: 16 }, (_, i) => putContinuously(cluster, `key${i}`, 20))
  for (let i = 0; i < 10; i++) {
    cluster.run(scaled(500, 5_000))
    expect(logBytes(victim)).toBeLessThan(LIMITS.logBytesMax * 1.3)
  }
  expect(Math.max(...answered.map(({ count }) => count))).toBeGreaterThan(scaled(100, 1_000))
  expect(oldest(victim)).not.toBe(before)
  expect(victim.server?.services.flusher.truncator.movedBytes).toBeGreaterThan(20_000)
  const { lastIndex } = stuck.raft.status
  expect(lastIndex).toBeGreaterThanOrEqual(stuck.state.applied.index + 40)
  for (const other of others) other.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
})

test('an idle node drops entries beyond their age limit, and keeps younger ones', () => {
  const limits = { segmentBytes: 16_384, logAgeMsMax: 5_000 }
  const cluster = startHealthyCluster('age limit', 3, 0, { partitions: 2, limits })
  for (let i = 0; i < 100; i++) {
    awaitResult(cluster, (done) => put(cluster.clients[0] as SimulatedClient, 'key', () => done(1)))
  }
  cluster.run(2_000)
  for (const node of cluster.nodes) expect(logBytes(node)).toBeGreaterThan(50_000)
  cluster.run(12_000)
  for (const node of cluster.nodes) expect(logBytes(node)).toBeLessThan(5_000)
  for (const node of cluster.nodes) node.kill()
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
})

test('a large state keeps old entries, up to an eighth of its size', () => {
  const limits = { segmentBytes: 4_096, logAgeMsMax: 2_000 }
  const cluster = startHealthyCluster('large state', 1, 0, { partitions: 1, replicas: 1, limits })
  for (let i = 0; i < 400; i++) {
    awaitResult(cluster, (done) =>
      put(cluster.clients[0] as SimulatedClient, `${i}`, () => done(1))
    )
  }
  cluster.run(12_000)
  const bytes = logBytes(cluster.nodes[0] as SimulatedNode)
  expect(bytes).toBeGreaterThan(20_000)
  expect(bytes).toBeLessThan(30_000)
})
