import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { ReadFixture } from '../harness/read-fixture.ts'

// Goal: a snapshot of keys in one log takes one round trip, and is right where it cannot.

const namesOf = (count: number): string[] => Array.from({ length: count }, (_, i) => `k${i}`)
const KEYS = namesOf(12)

test.each([
  { keys: 12, logs: 1, version: 4, trips: 1 },
  { keys: 1_024, logs: 1, version: 4, trips: 1 },
  { keys: 12, logs: 2, version: 4, trips: 2 },
  { keys: 12, logs: 1, version: 3, trips: 2 }
])('$keys keys in $logs logs take $trips round trips in version $version', (shape) => {
  const fixture = new ReadFixture(3, { logs: shape.logs, version: shape.version })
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
  expect(fixture.call({ kind: 'get-many', keys: keys.map(utf8) })).toMatchObject({ reads: [] })
  expect(fixture.getMany(keys).map((value) => value?.length)).toEqual(keys.map(() => 400_000))
})

test('a leader reads no key of another log, which its round has not confirmed', () => {
  const fixture = new ReadFixture(3, { logs: 2 })
  expect(fixture.call({ kind: 'get-many', keys: KEYS.map(utf8) })).toMatchObject({ reads: [] })
})

test('a request with an empty key is refused', () => {
  const outcome = new ReadFixture(1).call({ kind: 'get-many', keys: ['k', ''].map(utf8) })
  expect(outcome).toMatchObject({ failure: { code: 'invalid_argument' } })
})
