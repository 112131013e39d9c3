import { expect, test } from 'vitest'
import { concatBytes, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { Slab } from '../../../../../src/base/protocol/encoding/slab.ts'
import { decodeRecord } from '../../../../../src/base/protocol/keys/record.ts'
import { encodeRecord } from '../../../../../src/core/state/keys/keys.ts'
import { sealedRow } from '../../../../../src/core/state/rows/record-hash.ts'
import { DATA_PREFIX } from '../../../../../src/core/state/rows/row-keys.ts'
import type { RecordPart } from '../../../../../src/core/state/rows/rows.ts'
import { CacheHarness } from './cache-harness.ts'

const COUNT = 400
const RECORD_BYTES = 1_000
const NUMBERS = Array.from({ length: COUNT }, (_, i) => i)
const keyOf = (number: number): Uint8Array => concatBytes([DATA_PREFIX, utf8(`${number}`)])
const recordOf = (number: number, fill = number): Uint8Array =>
  sealedRow(keyOf(number), [new Uint8Array(RECORD_BYTES - 8).fill(fill)])

/** The records are in a value file at known locations, and the cache holds a quarter of them. */
function loaded(seed: string) {
  const harness = new CacheHarness(seed, { cacheBytes: (COUNT / 4) * RECORD_BYTES })
  const table = harness.cache.table(1)
  for (const number of NUMBERS) table.set(keyOf(number), recordOf(number))
  harness.flush()
  for (const number of NUMBERS.slice(0, COUNT / 8)) table.get(keyOf(number))
  return { harness, table }
}

test('a popular record is cached after a few reads, and most others never', () => {
  const { harness, table } = loaded('admission')
  const others = NUMBERS.slice(-40)
  for (const number of others) expect(table.get(keyOf(number))).toEqual(recordOf(number))
  const isCached = (number: number): boolean =>
    harness.cache.hasInMemory([{ group: 1, key: keyOf(number), part: 'whole' }])
  expect(others.filter(isCached).length).toBe(10)
  const hits = NUMBERS.slice(0, 6).map(() => {
    const isHit = isCached(200)
    expect(table.get(keyOf(200))).toEqual(recordOf(200))
    return isHit
  })
  expect(hits).toEqual([false, false, false, false, true, true])
})

test('a scan caches few records, and those outlast the reuse of its slab', () => {
  const { harness, table } = loaded('scan')
  const [slab, scanned] = [new Slab(), NUMBERS.slice(-62)]
  const release = slab.borrow(() => {
    for (const number of scanned)
      expect(table.get(keyOf(number), 'whole', slab)).toEqual(recordOf(number))
  })
  expect(slab.allocatedBytes).toBe(scanned.length * RECORD_BYTES)
  release()
  for (const _ of scanned) slab.allocate(RECORD_BYTES).fill(0)
  const cached = scanned.filter((number) =>
    harness.cache.hasInMemory([{ group: 1, key: keyOf(number), part: 'whole' }])
  )
  expect(cached).toHaveLength(2)
  for (const number of cached) expect(table.get(keyOf(number))).toEqual(recordOf(number))
})

test('overwriting a record that was read but not cached counts its value as garbage', () => {
  const { harness, table } = loaded('garbage')
  for (const number of NUMBERS) {
    const key = keyOf(number)
    table.get(key, 'head')
    table.set(key, recordOf(number, 7))
  }
  harness.flush()
  expect(harness.cache.values.garbageBytes).toBe(COUNT * RECORD_BYTES)
})

// Its first bytes are no valid header, so its head is not cached.
test('a get of a large record looks up no row, and a put does not read its value', () => {
  const { harness, table } = loaded('large')
  const record = sealedRow(keyOf(0), [new Uint8Array(64_000).fill(2)])
  table.set(keyOf(0), record)
  harness.flush()
  const { pageCache } = harness.store
  pageCache.isRecording = true
  const takeReads = (): string[] =>
    pageCache.blockingReads.splice(0).map((place) => (place.startsWith('value-') ? 'file' : 'row'))
  table.get(keyOf(0), 'head')
  expect(takeReads()).toEqual(['row'])
  expect(Buffer.compare(table.get(keyOf(0)) as Uint8Array, record)).toBe(0)
  expect(takeReads()).toEqual(['file'])
})

test('a put reads nothing if this process has written the record, and else reads it', () => {
  const { harness, table } = loaded('heads')
  const key = keyOf(COUNT)
  const fields = { revision: 7, created: 5 }
  table.set(key, encodeRecord(key, { value: new Uint8Array(RECORD_BYTES), ...fields }).slice())
  harness.flush()
  for (const number of NUMBERS) table.set(keyOf(number), recordOf(number, 1))
  harness.flush()
  const { pageCache } = harness.store
  pageCache.isRecording = true
  const isInMemory = (part: RecordPart): boolean =>
    harness.cache.hasInMemory([{ group: 1, key, part }])
  expect([isInMemory('head'), isInMemory('whole')]).toEqual([true, false])
  expect(decodeRecord(table.get(key, 'head') as Uint8Array)).toMatchObject(fields)
  expect(pageCache.blockingReads).toEqual([])
  harness.cache.revert([1])
  expect(decodeRecord(table.get(key, 'head') as Uint8Array)).toMatchObject(fields)
  expect(pageCache.blockingReads).not.toEqual([])
})
