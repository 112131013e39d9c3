import { expect, test } from 'vitest'
import { runCoroutine } from '../../../../../src/base/platform/coroutine.ts'
import { DiskFault } from '../../../../../src/base/platform/disk.ts'
import { BACKOFF_MS_MAX } from '../../../../../src/base/protocol/timing.ts'
import { META_KEY } from '../../../../../src/core/state/rows/row-keys.ts'
import { FlushedRows } from '../../../../../src/core/storage/cache/flushed-rows.ts'
import type { GroupCache } from '../../../../../src/core/storage/cache/group-cache.ts'
import { WriteQueue } from '../../../../../src/core/storage/cache/write-queue.ts'
import {
  SAVED_LOCATIONS_KEY,
  stateKey,
  statePrefix
} from '../../../../../src/core/storage/layout/store-keys.ts'
import { rebuildStoreRecords } from '../../../../../src/core/storage/leveldb/repair/record-rebuild.ts'
import { LOCATION_FILE as FILE } from '../../../../../src/core/storage/values/location-file.ts'
import { VALUE_LIMITS } from '../../../../../src/core/storage/values/separated-store.ts'
import { countLookups, numbers, put, recordOf } from './records.ts'
import { keyOf, SeparatedHarness } from './store-harness.ts'

const COUNT = 100
const ALL = numbers(COUNT)
const KEYS = ALL.map((i) => keyOf(`${i}`).slice())
const metaRow = (byte: number) => ({
  key: stateKey(statePrefix(1, 0), META_KEY),
  value: Uint8Array.of(byte)
})

function saved(seed: string): SeparatedHarness {
  const limits = {
    ...VALUE_LIMITS,
    largeValueBytes: 512,
    locationCacheBytes: 4_096
  }
  const harness = new SeparatedHarness(seed, { limits })
  harness.write([metaRow(1)])
  put(harness, ALL, 'old')
  harness.collect(200)
  return harness
}

/** Kills the process, and returns how many lookups it then takes to read all records. */
function lookupsAfterKill(harness: SeparatedHarness, text: string): number {
  harness.crash(false)
  const lookups = countLookups(harness)
  const wrong = KEYS.filter((key) => String(harness.store.get(key)) !== String(recordOf(key, text)))
  expect([wrong, harness.faults]).toEqual([[], []])
  return lookups()
}

test('after each of several kills, gets look up no row', () => {
  const harness = saved('kills')
  expect(lookupsAfterKill(harness, 'old')).toBe(0)
  expect(lookupsAfterKill(harness, 'old')).toBe(0)
  put(harness, ALL, 'new')
  harness.write([metaRow(2)])
  expect(lookupsAfterKill(harness, 'new')).toBe(0)
})

test('a kill does not bring back a value that was deleted or became small', () => {
  const harness = saved('deleted')
  harness.set({ 1: undefined, 2: 'small' })
  harness.crash(false)
  expect([harness.store.get(keyOf('1')), harness.get('2')]).toEqual([undefined, 'small'])
  expect(harness.store.reader.hasLocation(keyOf('3'))).toBe(true)
})

test('the changes of a batch that the kill has lost do not count, then or later', () => {
  const harness = saved('lost')
  const { write } = harness.rows
  harness.rows.write = (_, done) => done(undefined)
  put(harness, ALL, 'lost')
  harness.rows.write = write
  expect(lookupsAfterKill(harness, 'old')).toBe(0)
  harness.write([metaRow(2)])
  expect(lookupsAfterKill(harness, 'old')).toBe(0)
})

test('a table that the cache has forgotten stays forgotten', () => {
  const harness = saved('forgotten')
  harness.store.forgetLocations(1)
  put(harness, ALL, 'new')
  expect(lookupsAfterKill(harness, 'new')).toBe(COUNT)
})

test('most locations that lookups have found are saved without a write', () => {
  const harness = saved('found')
  harness.store.forgetLocations(1)
  for (const key of KEYS) {
    harness.store.get(key)
    harness.collect(100)
  }
  expect(lookupsAfterKill(harness, 'old')).toBeLessThan(COUNT / 2)
})

test('the file stays near the size of the cache, and an idle store writes nothing', () => {
  const harness = saved('bounded')
  for (const round of numbers(10)) {
    put(harness, ALL, `${round}`)
    harness.collect(200)
  }
  expect(harness.disk.size(FILE)).toBeLessThan(1.3 * harness.store.locationBytes)
  harness.rows.write = () => expect.unreachable('a batch was written')
  harness.collect(500)
})

test('a stop while the next file is being prepared leaves the previous one', () => {
  const harness = saved('stopped')
  put(harness, ALL, 'new')
  const { prefetch } = harness.rows
  let isStopped = false
  harness.rows.prefetch = () => {
    isStopped = true
    harness.store.stop()
  }
  harness.collect(200)
  harness.rows.prefetch = prefetch
  expect([isStopped, lookupsAfterKill(harness, 'new')]).toEqual([true, 0])
})

test('a low disk gets the space of the file back', () => {
  const harness = saved('low')
  harness.level = 'low'
  harness.collect(200)
  expect(harness.disk.size(FILE)).toBe(-1)
})

test.each(['out-of-space', 'unwritable', 'temporary'] as const)(
  'a write succeeds although the file is refused as %s, and the file returns later',
  (condition) => {
    const harness = saved(condition)
    const open = harness.disk.open.bind(harness.disk)
    harness.disk.open = (name) => {
      if (name === FILE) throw new DiskFault('refused', { condition })
      return open(name)
    }
    put(harness, ALL, 'new')
    harness.disk.open = open
    harness.collect(200)
    expect(harness.disk.size(FILE)).toBe(-1)
    harness.run(BACKOFF_MS_MAX)
    harness.collect(200)
    expect(lookupsAfterKill(harness, 'new')).toBe(0)
  }
)

test('a purge deletes the saved changes', () => {
  const harness = saved('purge')
  harness.store.purge()
  expect(harness.disk.size(FILE)).toBe(-1)
})

test('a kill right after a repair does not bring back a row that the repair left out', () => {
  const harness = saved('repair')
  const { rows, store } = harness
  const cache = { group: 1, generation: 0, prefix: statePrefix(1, 0) } as GroupCache
  const flushed = new FlushedRows(cache, { rows, values: store, queue: new WriteQueue(store) })
  rows.alter([{ key: keyOf('1'), value: undefined }])
  runCoroutine(flushed.write([{ ...metaRow(2), key: META_KEY }]))
  harness.run(1_000)
  harness.crash(false)
  expect(harness.store.get(keyOf('1'))).toBeUndefined()
})

test('an older record that a lost table uncovers does not bring back a deleted value', async () => {
  const harness = saved('uncovered')
  const older = { key: SAVED_LOCATIONS_KEY, value: harness.rows.get(SAVED_LOCATIONS_KEY) }
  harness.set({ 1: undefined })
  harness.rows.alter([older])
  const rebuilt = rebuildStoreRecords(harness.rows)
  harness.run(1_000)
  await rebuilt
  harness.crash(false)
  expect(harness.store.get(keyOf('1'))).toBeUndefined()
})

test.each(['kept', 'deleted'])('an earlier file is ignored after a write that %s it', (how) => {
  const harness = saved(how)
  const earlier = harness.disk.read(FILE, 0, 4_096).slice()
  if (how === 'deleted') harness.disk.remove(FILE)
  put(harness, ALL, 'new')
  harness.disk.replace(FILE, earlier)
  expect(lookupsAfterKill(harness, 'new')).toBe(COUNT)
})

test.each<[string, (harness: SeparatedHarness) => void]>([
  ['a flipped bit', ({ disk }) => disk.flipBit(FILE, 500)],
  ['a shortened file', ({ disk }) => disk.truncate(FILE, 10)],
  ['another state of the group', ({ rows }) => rows.alter([metaRow(0)])],
  ['a missing file', ({ disk }) => disk.remove(FILE)],
  [
    'a shortened record',
    ({ rows }) => rows.alter([{ key: SAVED_LOCATIONS_KEY, value: Uint8Array.of(1) }])
  ]
])('%s only costs lookups', (name, damage) => {
  const harness = saved(name)
  damage(harness)
  expect(lookupsAfterKill(harness, 'old')).toBe(COUNT)
})
