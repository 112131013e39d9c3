import { assert, expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { type GroupId, groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { ReplyContent } from '../../../src/core/replication/replies.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: reads keep their guarantees after a commit is acknowledged and before its intents are
// resolved. Method: slow log syncs delay the resolution. A single replica never lags, so any
// staleness comes from the intent.

const PARTITIONS = 8
const SYNC_MS = 500
/** Two keys in different partitions. */
const KEYS = [utf8('a'), utf8('b')]

const groupOf = (key: Uint8Array): GroupId => groupOfPartition(partitionOf(key, PARTITIONS))

function call(cluster: SimulatedCluster, operation: CallOperation): CallOutcome {
  return awaitResult(cluster, (done) => cluster.clients[0]?.call(operation, 10_000, done))
}

function commit(cluster: SimulatedCluster, value: string, expiry = {}): void {
  const writes = KEYS.map((key) => ({ type: 'put', key, value: utf8(value), ...expiry }) as const)
  const outcome = call(cluster, { kind: 'transact', checks: [], writes })
  expect(outcome).toMatchObject({ decision: { type: 'committed' } })
}

/**
 * Returns a key that stores `old`, unless it is new, and has the intent of a committed write of
 * `new`.
 */
function startWithIntent(
  isNew = false,
  otherValues: readonly Uint8Array[] = [],
  expiry: { ttlMs?: number } = {}
): { cluster: SimulatedCluster; key: Uint8Array } {
  const cluster = startCluster('unresolved intent', 1, 0, { replicas: 1, partitions: PARTITIONS })
  const [node] = cluster.nodes
  assert(node !== undefined)
  if (!isNew) commit(cluster, 'old')
  // These keys sort before KEYS.
  for (const [i, value] of otherValues.entries())
    call(cluster, { kind: 'mutate', operation: { type: 'put', key: utf8(String(i)), value } })
  cluster.run(2_000)
  node.disk.syncDelayMs = SYNC_MS
  commit(cluster, 'new', expiry)
  const key = KEYS.find((key) =>
    node.server?.nodeReplicas.get(groupOf(key))?.state.transactions.intentOn(key)
  )
  assert(key !== undefined, 'no key has an intent')
  return { cluster, key }
}

test('the staleness of an eventual read covers a commit that it misses', () => {
  const { cluster, key } = startWithIntent()
  const sinceCommitMs = SYNC_MS / 2
  cluster.run(sinceCommitMs)
  const outcome = call(cluster, { kind: 'get', key, consistency: 'eventual' })
  assert(outcome.ok && outcome.kind === 'get' && outcome.record !== undefined)
  expect(utf8Text(outcome.record.value)).toBe('old')
  expect(outcome.stalenessMs).toBeGreaterThanOrEqual(sinceCommitMs)
})

test('a follower redirects a session read of a key that has an intent', () => {
  const cluster = startCluster('intent at a follower', 3, 0, { partitions: PARTITIONS })
  for (const { disk } of cluster.nodes) disk.syncDelayMs = SYNC_MS / 2
  commit(cluster, 'new')
  const { server, key } =
    cluster.nodes
      .flatMap(({ server }) => KEYS.map((key) => ({ server, key })))
      .find(({ server, key }) => {
        const replica = server?.nodeReplicas.get(groupOf(key))
        return !replica?.isLeader && replica?.state.transactions.intentOn(key)
      }) ?? {}
  assert(server?.membership.map !== undefined && key !== undefined, 'no follower has an intent')
  const { clusterId, epoch } = server.membership.map
  const head = { id: 1, kind: 'get', consistency: 'session', clusterId, epoch } as const
  const rest = { group: groupOf(key), timeoutMs: 1_000, minApplied: 0, principal: '', trace: '' }
  const answer = awaitResult<ReplyContent>(cluster, (done) =>
    server.requestHandler.handle('test', { ...head, ...rest, body: key }, done)
  )
  expect(answer).toMatchObject({ outcome: 'rejected', code: 'not_leader' })
})

test('a strong scan returns the value of an acknowledged commit', () => {
  const { cluster, key } = startWithIntent()
  const limits = { entriesMax: 10, bytesMax: 1_000 }
  const scan = { start: key, end: undefined, reverse: false, keysOnly: false, ...limits }
  const outcome = call(cluster, { kind: 'scan', group: groupOf(key), scan, consistency: 'strong' })
  assert(outcome.ok && outcome.kind === 'scan')
  expect(outcome.page.entries.map(({ value }) => utf8Text(value))).toEqual(['new'])
})

test('a merged scan returns a key that an acknowledged commit has created', () => {
  const { cluster, key } = startWithIntent(true)
  const limits = { entriesMax: 10, bytesMax: 1_000 }
  const scan = { start: key, end: undefined, reverse: false, keysOnly: false, ...limits }
  const groups = [{ group: groupOf(key), applied: 0 }]
  const outcome = call(cluster, {
    kind: 'merged-scan',
    groups,
    scan,
    share: 5,
    consistency: 'strong'
  })
  expect(outcome).toMatchObject({ page: { entries: [{ key, value: utf8('new') }] } })
})

test('a merged scan leaves out a partition that would wait long for a transaction', () => {
  // A read cannot take a value with a TTL from its intent.
  const { cluster, key } = startWithIntent(false, [], { ttlMs: 60_000 })
  const limits = { entriesMax: 10, bytesMax: 1_000 }
  const scan = { start: key, end: undefined, reverse: false, keysOnly: false, ...limits }
  const groups = [{ group: groupOf(key), applied: 0 }]
  const merged = { kind: 'merged-scan', groups, scan, share: 5, consistency: 'strong' } as const
  expect(call(cluster, merged)).toMatchObject({ unserved: [groupOf(key)] })
})

test('a merged page that may wait for a transaction holds only about 256 KiB', () => {
  const values = Array.from({ length: 10 }, () => new Uint8Array(100_000))
  const { cluster, key } = startWithIntent(false, values)
  const groups = Array.from({ length: PARTITIONS }, (_, i) => ({ group: i + 1, applied: 0 }))
  const countUpTo = (end: Uint8Array | undefined): number => {
    const limits = { entriesMax: 100, bytesMax: 1_000_000 }
    const scan = { start: utf8(''), end, reverse: false, keysOnly: false, ...limits }
    const merged = { kind: 'merged-scan', groups, scan, share: 5, consistency: 'strong' } as const
    const outcome = call(cluster, merged)
    assert(outcome.ok && outcome.kind === 'merged-scan')
    return outcome.page.entries.filter(({ value }) => value.length === 100_000).length
  }
  expect([countUpTo(undefined), countUpTo(key)]).toEqual([3, 10])
})

test('a new watch starts after the writes of an acknowledged commit', () => {
  const { cluster, key } = startWithIntent()
  const prepared = cluster.nodes[0]?.server?.nodeReplicas.get(groupOf(key))?.state.counter as number
  const outcome = call(cluster, { kind: 'position', group: groupOf(key) })
  assert(outcome.ok && outcome.kind === 'position')
  // The next command of the partition is the RESOLVE.
  expect(outcome.position).toBeGreaterThan(prepared)
})
