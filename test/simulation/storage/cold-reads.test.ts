import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/types.ts'
import { keyOfText } from '../../../src/core/storage/cache/record-cache.ts'
import { isUserKey } from '../../../src/core/storage/store-keys.ts'
import { SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { CheckedCalls } from './row-damage.ts'

// Goal: no request makes a node wait for its disk. Method: restart the nodes with a slow disk, and
// record the reads of records and values that no prefetch has prepared.

const PARTITIONS = 4
const KEY_COUNT = 90
/** In the row, in a value file, and too large for the caches. */
const LENGTHS = [10, 1_000, 20_000]
const nameOf = (i: number): string => `key${100 + i}`
const keyAt = (i: number): Uint8Array => utf8(nameOf(i))
const keysFrom = (first: number): Uint8Array[] => [0, 1, 2, 3, 4, 5].map((i) => keyAt(first + i))

function startCold(seed: string, readMs: number, placement: 'sets' | 'partitions') {
  const options = { nodes: 3, replicas: 3, partitions: PARTITIONS, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new Simulator(seed), { ...options, placement })
  const awaitHealth = () => expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  cluster.boot()
  awaitHealth()
  const calls = new CheckedCalls(cluster)
  for (let i = 0; i < KEY_COUNT; i++) calls.put(nameOf(i), '1'.padEnd(LENGTHS[i % 3] ?? 0))
  calls.finish()
  cluster.run(3_000)
  for (const node of cluster.nodes) node.kill()
  for (const node of cluster.nodes) node.boot()
  awaitHealth()
  // A new leader applies earlier entries without fetching, so let the leaders settle first.
  cluster.run(30_000)
  for (const { store } of cluster.nodes)
    Object.assign(store.pageCache, { readMs, isRecording: true })
  return { cluster, calls }
}

const call = (cluster: SimulatedCluster, operation: CallOperation): CallOutcome =>
  awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 10_000, done))

const blockingReads = ({ nodes }: SimulatedCluster): string[] =>
  nodes
    .flatMap(({ store }) => store.pageCache.blockingReads)
    .filter((place) => place.startsWith('value-') || isUserKey(keyOfText(place)))

const value = utf8('new'.padEnd(600))
const scan = { start: keyAt(60), end: undefined, reverse: false, keysOnly: false }
const OPERATIONS: readonly CallOperation[] = [
  ...keysFrom(0).map((key) => ({ kind: 'get', key, consistency: 'strong' }) as const),
  ...keysFrom(6).map((key) => ({ kind: 'get', key, consistency: 'eventual' }) as const),
  ...keysFrom(12).map(
    (key) => ({ kind: 'mutate', operation: { type: 'put', key, value } }) as const
  ),
  ...keysFrom(18).map((key) => ({ kind: 'mutate', operation: { type: 'delete', key } }) as const),
  ...keysFrom(24).map((key) => ({ kind: 'mutate', operation: { type: 'touch', key } }) as const),
  {
    kind: 'transact',
    checks: keysFrom(30).map((key) => ({ type: 'exists', key, exists: true })),
    writes: keysFrom(36).map((key) => ({ type: 'put', key, value })),
    inOrder: false
  },
  {
    kind: 'scan',
    group: groupOfPartition(0),
    scan: { ...scan, entriesMax: 20, bytesMax: 1_000_000 },
    consistency: 'strong'
  }
]

test.each(['sets', 'partitions'] as const)(
  'gets, writes, transactions and scans read no record that was not fetched ahead (%s)',
  (placement) => {
    const { cluster } = startCold(placement, 5, placement)
    for (const operation of OPERATIONS) expect(call(cluster, operation).ok).toBe(true)
    cluster.run(1_500)
    expect(blockingReads(cluster)).toEqual([])
    for (const { store } of cluster.nodes) store.pageCache.readMs = 0
    call(cluster, { kind: 'get', key: keyAt(50), consistency: 'strong' })
    expect(blockingReads(cluster)).not.toEqual([])
  }
)

test('a get of a cached key does not wait for gets that need the disk', () => {
  const { cluster, calls } = startCold('cached', 1_000, 'sets')
  const cached = { kind: 'get', key: keyAt(0), consistency: 'strong' } as const
  call(cluster, cached)
  for (let round = 0; round < 5; round++) for (let i = 1; i < KEY_COUNT; i++) calls.get(nameOf(i))
  cluster.run(5)
  const startedAt = cluster.sim.now
  expect(call(cluster, cached).ok).toBe(true)
  expect(cluster.sim.now - startedAt).toBeLessThan(30)
  calls.finish()
})

test('a new leader serves the entries whose rows it was still fetching', () => {
  const { cluster, calls } = startCold('failover', 0, 'sets')
  const leader = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)
  for (const node of cluster.nodes) if (node !== leader) node.store.pageCache.readMs = 4_000
  for (let i = 0; i < 30; i++) calls.put(nameOf(i), 'changed')
  calls.finish()
  leader?.kill()
  for (let i = 0; i < 30; i++) calls.get(nameOf(i))
  calls.finish()
})
