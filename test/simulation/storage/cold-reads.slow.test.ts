import { expect, test } from 'vitest'
import { assert } from '../../../src/base/platform/assert.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { isConfirmedBy } from '../../../src/core/replication/reads/read-index.ts'
import { NODE_LIMITS, type NodeLimits } from '../../../src/core/runtime/limits.ts'
import { isPageRow } from '../../../src/core/state/redis/pages.ts'
import { isUserKey, subKeyOf } from '../../../src/core/storage/layout/store-keys.ts'
import { keyOfText } from '../../../src/core/storage/structures/key-text.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { longTest } from '../../long-test.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { setFreeBytes } from '../faults/disk-space.ts'
import { Connection, homeLeader, keysApart, numbered } from '../redis/connection.ts'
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

interface ColdOptions {
  readonly limits?: Partial<NodeLimits>
  /** Writes further data before the restart. */
  readonly fill?: (cluster: SimulatedCluster) => void
}

function startCold(
  seed: string,
  readMs: number,
  placement: 'sets' | 'partitions',
  { limits = {}, fill }: ColdOptions = {}
) {
  const options = { nodes: 3, replicas: 3, partitions: PARTITIONS, clients: 1, limits }
  const cluster = new SimulatedCluster(new Simulator(seed), { ...options, placement })
  const awaitHealth = () => expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  cluster.boot()
  awaitHealth()
  const calls = new CheckedCalls(cluster)
  for (let i = 0; i < KEY_COUNT; i++) calls.put(nameOf(i), '1'.padEnd(LENGTHS[i % 3] ?? 0))
  calls.finish()
  fill?.(cluster)
  cluster.run(3_000)
  for (const node of cluster.nodes) node.kill()
  for (const node of cluster.nodes) node.boot()
  awaitHealth()
  for (const { store } of cluster.nodes)
    Object.assign(store.pageCache, { readMs, isRecording: true })
  return { cluster, calls }
}

const call = (cluster: SimulatedCluster, operation: CallOperation): CallOutcome =>
  awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 10_000, done))

const isData = (key: Uint8Array): boolean => isUserKey(key) || isPageRow(subKeyOf(key))

const blockingReads = ({ nodes }: Pick<SimulatedCluster, 'nodes'>): string[] =>
  nodes
    .flatMap(({ store }) => store.pageCache.blockingReads)
    .filter((place) => place.startsWith('value-') || isData(keyOfText(place)))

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
    writes: keysFrom(36).map((key) => ({ type: 'put', key, value }))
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

test('no sender confirms a leader that has yet to apply a committed entry', () => {
  const { cluster, calls } = startCold('unapplied', 1_000, 'sets')
  const { replica, others } = homeLeader(cluster)
  const sender = others[0]?.server?.nodeReplicas.get(replica.group)
  assert(sender !== undefined, 'the partition has no follower')
  const isConfirmed = (): boolean =>
    isConfirmedBy(replica, { replica: sender.id, term: sender.raft.currentTerm })
  expect(isConfirmed()).toBe(true)
  for (let i = 0; i < 30; i++) calls.put(nameOf(i), 'changed')
  expect(cluster.runTo(500, () => replica.raft.commit > replica.state.applied.index)).toBe(true)
  expect(isConfirmed()).toBe(false)
  calls.finish()
  expect(cluster.runTo(500, isConfirmed)).toBe(true)
})

test('a new leader goes on fetching the rows of earlier entries, and then serves them', () => {
  const { cluster, calls } = startCold('failover', 0, 'sets')
  const leader = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(1)?.isLeader)
  for (const node of cluster.nodes) if (node !== leader) node.store.pageCache.readMs = 6_000
  for (let i = 0; i < 30; i++) calls.put(nameOf(i), 'changed')
  calls.finish()
  leader?.kill()
  for (let i = 0; i < 30; i++) calls.get(nameOf(i))
  calls.finish()
  expect(blockingReads({ nodes: cluster.nodes.filter((node) => node !== leader) })).toEqual([])
})

test('a new leader with a low disk accepts the renewal of a value that it has yet to apply', () => {
  const { cluster } = startCold('renewal', 0, 'sets')
  const group = groupOfPartition(partitionOf(keyAt(0), PARTITIONS))
  const leader = cluster.nodes.find(({ server }) => server?.nodeReplicas.get(group)?.isLeader)
  const followers = cluster.nodes.filter((node) => node !== leader)
  for (const node of followers) node.store.pageCache.readMs = 8_000
  const put = { type: 'put', key: keyAt(0), value: utf8('alive'), ttlMs: 60_000 } as const
  expect(call(cluster, { kind: 'mutate', operation: put })).toMatchObject({ ok: true })
  leader?.kill()
  for (const node of followers) setFreeBytes(node, NODE_LIMITS.diskLowBytes / 2)
  const isLow = ({ server }: SimulatedNode): boolean =>
    followers.every(({ name }) => server?.diskMonitor.levelOf(name) === 'low')
  expect(cluster.runTo(5_000, () => followers.every(isLow))).toBe(true)
  expect(call(cluster, { kind: 'mutate', operation: put })).toMatchObject({ ok: true })
})

test('restarted nodes fetch the rows of the entries that they apply again', () => {
  const { cluster, calls } = startCold('replay', 5, 'sets', { limits: { flushMs: 2_500 } })
  for (let i = 0; i < 30; i++) calls.put(nameOf(i), 'changed')
  calls.finish()
  for (const node of cluster.nodes) node.kill()
  cluster.run(3_000)
  for (const node of cluster.nodes) node.boot()
  for (let i = 0; i < 30; i++) calls.get(nameOf(i))
  calls.finish()
  expect(blockingReads(cluster)).toEqual([])
})

longTest('a follower with a slow disk takes only so many entries, and catches up later', () => {
  const { cluster, calls } = startCold('backlog', 0, 'sets')
  const group = groupOfPartition(partitionOf(keyAt(0), PARTITIONS))
  const logOn = ({ server }: SimulatedNode) => server?.nodeReplicas.logOf(group)
  const node = cluster.nodes.find((one) => !logOn(one)?.isLeader)
  const raft = node && logOn(node)?.raft
  assert(node !== undefined && raft !== undefined, 'the log has no follower')
  node.store.pageCache.readMs = 30_000
  for (let i = 0; i < 24; i++) {
    calls.put(nameOf(0), `${i}`.padEnd(1_000_000))
    calls.finish()
  }
  const commit = Math.max(...cluster.nodes.map((one) => logOn(one)?.raft.commit ?? 0))
  expect(raft.status.lastIndex).toBeLessThan(commit)
  node.store.pageCache.readMs = 0
  const applied = (): number => logOn(node)?.states.applied.index ?? 0
  expect(cluster.runTo(70_000, () => applied() >= commit)).toBe(true)
})

const FIELDS = numbered('field', 1_500)
const [FAR = '', FURTHER = ''] = keysApart(PARTITIONS, 2)

function fillRedis(cluster: SimulatedCluster): void {
  const redis = new Connection(cluster)
  for (const key of [...numbered('s', 6), FAR, FURTHER]) redis.run(['set', key, '1'.repeat(700)])
  for (const key of numbered('h', 4))
    redis.run(['hset', key, ...FIELDS.flatMap((field) => [field, field.padEnd(60)])])
  redis.run(['rpush', 'list', ...FIELDS.map((field) => field.padEnd(60))])
}

test.each([
  ['on the event loop', {}],
  ['in workers', { redisInlineUnitsMax: 0 }]
])('Redis commands %s read no row that was not fetched ahead', (name, limits) => {
  const { cluster } = startCold(name, 5, 'sets', { limits, fill: fillRedis })
  const redis = new Connection(cluster)
  expect(redis.run('strlen s0')).toBe(700)
  expect(redis.run('exists s1 s2 absent')).toBe(2)
  expect(redis.run('append s3 x')).toBe(701)
  expect(redis.exec('strlen s4', 'del s5')).toEqual([700, 1])
  expect(redis.run(['exists', FAR, FURTHER])).toBe(2)
  expect(redis.run('hstrlen h0 field700')).toBe(60)
  expect(redis.run('hset h1 field700 new')).toBe(0)
  expect(redis.run('hkeys h2')).toHaveLength(FIELDS.length)
  expect(redis.run(['eval', "return redis.call('hdel', KEYS[1], 'field9')", '1', 'h3'])).toBe(1)
  expect(redis.run('blpop list 1')).toEqual(['list', 'field0'.padEnd(60)])
  cluster.run(500)
  expect(blockingReads(cluster)).toEqual([])
})

test('a new Redis value does not wait for lookups of its pages, which are not stored', () => {
  const { cluster } = startCold('new pages', 1_000, 'sets')
  const redis = new Connection(cluster)
  const startedAt = cluster.sim.now
  expect(redis.run(['set', 'long', 'v'.repeat(2_000_000)])).toBe('OK')
  expect(cluster.sim.now - startedAt).toBeLessThan(4_000)
})

test('followers fetch the stored pages of a Redis write that changes many', () => {
  const { cluster } = startCold('many pages', 5, 'sets', { fill: fillRedis })
  const redis = new Connection(cluster)
  const changes = FIELDS.flatMap((field) => [field, 'new'.padEnd(60)])
  expect(redis.run(['hset', 'h0', ...changes])).toBe(0)
  cluster.run(500)
  expect(blockingReads(cluster)).toEqual([])
})
