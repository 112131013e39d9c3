import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: a transaction over several partitions waits for two sequential log syncs, and one within a
// partition for a single sync, like a put. Method: slow the syncs and measure the added latency.
// The network latency is constant and longer than a sync, so no batch queues behind another.

const PARTITIONS = 8
const LATENCY_MS = 50
const SYNC_MS = 40
const KEYS_MAX = 1_000

function startCluster(seed: string): SimulatedCluster {
  const shape = { nodes: 3, replicas: 3, partitions: PARTITIONS, clients: 1, limits: {} }
  const knobs = { latencyMs: [LATENCY_MS, LATENCY_MS] as const }
  const cluster = new SimulatedCluster(new Simulator(seed), { ...shape, knobs })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  cluster.run(6_000)
  return cluster
}

function put(key: string): DataOperation {
  return { type: 'put', key: utf8(key), value: utf8('value') }
}

function single(key: string): CallOperation {
  return { kind: 'mutate', operation: put(key) }
}

function batch(...keys: readonly string[]): CallOperation {
  return { kind: 'transact', checks: [], writes: keys.map(put) }
}

/** Returns `count` keys whose leaders are on different nodes. */
function keysOf(cluster: SimulatedCluster, count: number): string[] {
  const found = new Map<string, string>()
  for (let i = 0; found.size < count && i < KEYS_MAX; i++) {
    const key = `key ${i}`
    const leader = leaderOf(cluster, partitionOf(utf8(key), PARTITIONS))
    if (!found.has(leader)) found.set(leader, key)
  }
  expect(found.size).toBe(count)
  return [...found.values()]
}

function leaderOf(cluster: SimulatedCluster, partition: number): string {
  const group = groupOfPartition(partition)
  const leads = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(group)?.isLeader)
  return leads?.name ?? ''
}

/** Returns the latency of the call in milliseconds. */
function timed(cluster: SimulatedCluster, call: CallOperation): number {
  const began = cluster.sim.now
  let took: number | undefined
  cluster.clients[0]?.call(call, 10_000, (outcome) => {
    expect(outcome).toMatchObject({ ok: true })
    took = cluster.sim.now - began
  })
  expect(cluster.runTo(10_000, () => took !== undefined)).toBe(true)
  // Let background work finish, so that it does not delay the next call.
  cluster.run(5_000)
  return took ?? Number.NaN
}

test.for([1, 2, 3])('a commit waits for one or two syncs: seed %i', (run) => {
  const cluster = startCluster(`two syncs ${run}`)
  const keys = keysOf(cluster, 3)
  const calls: readonly (readonly [syncs: number, call: CallOperation])[] = [
    [1, single('{a}')],
    [1, batch('{a}1', '{a}2')],
    [2, batch(...keys.slice(0, 2))],
    [2, batch(...keys)]
  ]
  // Warm up: the first write to a group also sets up the session.
  for (const key of ['{a}', ...keys]) timed(cluster, single(key))
  const fast = calls.map(([, call]) => timed(cluster, call))
  for (const { disk } of cluster.nodes) disk.syncDelayMs = SYNC_MS
  const slow = calls.map(([, call]) => timed(cluster, call))
  const waited = slow.map((ms, i) => Math.round((ms - (fast[i] ?? 0)) / SYNC_MS))
  expect(waited).toEqual(calls.map(([syncs]) => syncs))
})
