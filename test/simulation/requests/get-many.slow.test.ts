import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { partitionSetOf } from '../../../src/base/protocol/keys/partition-set.ts'
import { readSnapshot } from '../../../src/client/operations/transactions/consistent-get.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { createLocalContext } from '../../../src/core/runtime/local-client.ts'
import { RecordingLogger } from '../../support/server/recording-logger.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { getMany } from '../../support/simulation/get-many.ts'
import { routerContext } from '../harness/callers.ts'
import { ReadFixture, serverOf } from '../harness/read-fixture.ts'

// Goal: a snapshot of keys in one log takes one round trip, and is right where it cannot.

const namesOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `k${i}`)
const KEYS = namesOf(12)

test.each([
  { keys: 12, logs: 1, trips: 1 },
  { keys: 1_024, logs: 1, trips: 1 },
  { keys: 12, logs: 2, trips: 2 }
])('$keys keys in $logs logs take $trips round trips', (shape) => {
  const fixture = new ReadFixture(3, { logs: shape.logs })
  const [stored, keys] = [KEYS.slice(1), namesOf(shape.keys)]
  for (const key of stored) fixture.put(key, key)
  const expected = keys.map((key) => (stored.includes(key) ? key : undefined))
  const read = () => expect(fixture.getMany(keys)).toEqual(expected)
  expect(fixture.roundTrips(read)).toBe(shape.trips)
})

test('a snapshot has the value of a committed intent', () => {
  const fixture = new ReadFixture(3, { logs: 2 })
  const key = fixture.leaveIntent(KEYS, 'new')
  expect(fixture.getMany([key, `{${key}}absent`])).toEqual(['new', undefined])
})

test('a snapshot lacks an expired key only once its expiry is committed', () => {
  const fixture = new ReadFixture(3)
  fixture.put('k', 'value', { ttlMs: 1_000 })
  const { state } = fixture.replicaOf(fixture.leaderOf('k'), 'k') ?? expect.unreachable()
  const expiresAt = state.time + 1_000
  expect(fixture.getMany(['k', 'warm'])).toEqual(['value', 'up'])
  for (const { disk } of fixture.cluster.nodes) disk.syncDelayMs = 300
  fixture.cluster.run(1_050)
  expect(fixture.getMany(['k', 'warm'])).toEqual([undefined, 'up'])
  expect(state.time).toBeGreaterThanOrEqual(expiresAt)
})

test('values that are too large for one reply are read separately', () => {
  const fixture = new ReadFixture(3)
  const keys = namesOf(4)
  for (const key of keys) fixture.put(key, 'x'.repeat(400_000))
  expect(fixture.call(getMany(keys.map(utf8)))).toMatchObject({ reads: [] })
  expect(fixture.getMany(keys).map((value) => value?.length)).toEqual(keys.map(() => 400_000))
})

test('a leader reads no key of another log, which its round has not confirmed', () => {
  const fixture = new ReadFixture(3, { logs: 2 })
  expect(fixture.call(getMany(KEYS.map(utf8)))).toMatchObject({ reads: [] })
})

test('a request with an empty key is refused', () => {
  const outcome = new ReadFixture(1).call(getMany(['k', ''].map(utf8)))
  expect(outcome).toMatchObject({ failure: { code: 'invalid_argument' } })
})

test('the log of slow requests shows how long the round has taken', () => {
  const logger = new RecordingLogger(false)
  const fixture = new ReadFixture(3, { logger, slowMs: 50 })
  fixture.roundTrips(() => fixture.getMany(KEYS))
  const expected = { kind: 'log-read', roundMs: expect.closeTo(100, -1) }
  expect(logger.of('slow request').at(-1)).toMatchObject(expected)
})

test('a node does not build its cluster view for a snapshot', () => {
  const fixture = new ReadFixture(1)
  const { localClient, call } = serverOf(fixture.leaderOf('k'))
  const context = createLocalContext(() => ({
    localClient,
    call,
    view: () => expect.unreachable()
  }))
  const outcome = awaitResult(fixture.cluster, (done) =>
    readSnapshot(context, KEYS.map(utf8), { timeoutMs: 5_000 }, done)
  )
  expect(outcome).toMatchObject({ ok: true })
})

/** Starts all calls in one turn, and returns their kinds or error codes as they end. */
function runBurst(fixture: ReadFixture, calls: readonly CallOperation[]): string[] {
  const ended: string[] = []
  const client = serverOf(fixture.leaderOf('k')).localClient
  for (const call of calls)
    client.call(call, { timeoutMs: 10_000 }, (it) => ended.push(it.ok ? it.kind : it.failure.code))
  expect(fixture.cluster.runTo(10_000, () => ended.length === calls.length)).toBe(true)
  return ended
}

test.each([
  { name: 'many keys', count: 1_024, bytes: 1 },
  { name: 'large values', count: 2, bytes: 700_000 }
])('gets overtake snapshots of $name', ({ count, bytes }) => {
  const fixture = new ReadFixture(3)
  fixture.put('k1', 'x'.repeat(bytes))
  const snapshots = Array(7).fill(getMany(namesOf(count).map(utf8)))
  const get = { kind: 'get', key: utf8('warm'), consistency: 'strong' }
  expect(runBurst(fixture, [...snapshots, get, ...snapshots]).indexOf('get')).toBeLessThan(4)
})

const SHORT_KEYS = Array.from({ length: 1_024 }, (_, i) => Uint8Array.of(i >> 8, i))
const scan = {
  start: utf8('z'),
  end: undefined,
  reverse: false,
  keysOnly: true,
  entriesMax: 1,
  bytesMax: 99
}
const LOG_READ = { kind: 'log-read', group: 1, keys: [], scans: [], checks: [] } as const

test.for<CallOperation>([
  getMany(SHORT_KEYS),
  { ...LOG_READ, keys: SHORT_KEYS },
  { ...LOG_READ, keys: SHORT_KEYS, scans: [{ partitions: partitionSetOf([1]), share: 1, scan }] },
  { ...LOG_READ, checks: SHORT_KEYS.map((key) => ({ type: 'revision', key, revision: 0 })) }
])('admission counts the keys of a $kind, however short they are', (read) => {
  const ended = runBurst(new ReadFixture(3), Array(100).fill(read))
  expect(new Set(ended)).toEqual(new Set([read.kind, 'overloaded']))
})

test.each([1, 2])('a txn of %i gets that finds a lock released sees the last write', (count) => {
  const fixture = new ReadFixture(1)
  const lock = { key: utf8('lock'), isInternal: false }
  const spec = { ...lock, shared: false, wait: false, ttlMs: 60_000, owner: '' }
  const granted = fixture.call({ kind: 'mutate-lock', operation: { type: 'acquire', ...spec } })
  const { token } = Object(granted).result
  const context = routerContext(fixture.client)
  // The holder writes and releases just before the lock is checked.
  const call: typeof context.call = (operation, options, done) => {
    if (operation.kind !== 'transact') return context.call(operation, options, done)
    const put = { type: 'put', key: utf8('k0'), value: utf8('last') } as const
    const release = { type: 'release', ...lock, token } as const
    return context.call({ kind: 'mutate', operation: put }, options, () =>
      context.call({ kind: 'mutate-lock', operation: release }, options, () =>
        context.call(operation, options, done)
      )
    )
  }
  const otherwise = namesOf(count).map((key) => ({ type: 'get', key: utf8(key) }) as const)
  const request = { if: [{ type: 'lock', ...lock, token }], steps: [], otherwise } as const
  const outcome = awaitResult(fixture.cluster, (done) =>
    runTransaction({ ...context, call }, request, { timeoutMs: 5_000 }, done)
  )
  expect(outcome).toMatchObject({ committed: false })
  expect(outcome).toHaveProperty('results.0.record.revision')
})
