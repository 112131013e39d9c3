import { expect, test } from 'vitest'
import { DiskFault } from '../../../../../src/base/platform/disk.ts'
import { PAGE_BYTES } from '../../../../../src/base/platform/state-store.ts'
import { concatBytes, equalBytes, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { encodeRecord } from '../../../../../src/core/state/keys/keys.ts'
import { StateDamaged } from '../../../../../src/core/state/rows/damage.ts'
import { sealRecord } from '../../../../../src/core/state/rows/record-hash.ts'
import { dataKey } from '../../../../../src/core/state/rows/row-keys.ts'
import { UNREAD_RECORDS } from '../../../../../src/core/state/rows/unread-record.ts'
import type { RangePage } from '../../../../../src/core/storage/cache/range-read.ts'
import { isSpillFile } from '../../../../../src/core/storage/cache/spill-files.ts'
import { CacheHarness } from './cache-harness.ts'

const ROW_BYTES = 20_000
const GROUP = 1

/** By default, the cache has no memory for unflushed rows. */
function open(seed: string, rowMemoryBytesMax = 0): CacheHarness {
  const rowMemoryLimits = { rowMemoryBytesMax, diskFullBytes: 0 }
  const harness = new CacheHarness(seed, { rowMemoryLimits })
  return harness
}

const spillFiles = ({ disk }: CacheHarness): readonly string[] => disk.list().filter(isSpillFile)

const read = ({ cache }: CacheHarness, key: string) => cache.table(GROUP).get(utf8(key))

const has = (harness: CacheHarness, key: string, row: Uint8Array): boolean =>
  equalBytes(read(harness, key) ?? new Uint8Array(0), row)

function put({ cache, sim }: CacheHarness, key: string, row = sim.random.bytes(ROW_BYTES)) {
  cache.table(GROUP).set(utf8(key), row)
  return row
}

test('rows beyond the limit are spilled until their flush', () => {
  const harness = open('spill', 2 * ROW_BYTES)
  for (let round = 0; round < 2; round++) {
    const rows = ['a', 'b', 'c', 'd', 'e'].map((key) => [key, put(harness, key)] as const)
    expect(spillFiles(harness).map((name) => harness.disk.size(name))).toEqual([3 * ROW_BYTES])
    expect(rows.every(([key, row]) => has(harness, key, row))).toBe(true)
    expect(harness.flush()).toBeUndefined()
    expect(spillFiles(harness)).toEqual([])
    if (round === 1) harness.crash()
    expect(rows.every(([key, row]) => has(harness, key, row))).toBe(true)
  }
})

test('a copy of a stored record takes no disk space, and is readable throughout its flush', () => {
  const harness = open('reference')
  const table = harness.cache.table(GROUP)
  const key = dataKey(utf8('old'))
  const value = harness.sim.random.bytes(ROW_BYTES)
  const record = encodeRecord(key, { value, revision: 1, created: 1 })
  table.set(key, record)
  harness.flush()
  const draft = { bytes: utf8('the hash, before, after'), at: 17 }
  UNREAD_RECORDS.get(table.get(key, 'copy') as Uint8Array)?.copyTo(utf8('copy'), draft)
  table.set(key, undefined)
  const copy = sealRecord(
    utf8('copy'),
    concatBytes([utf8('the hash, before,'), record, utf8(' after')])
  )
  expect(spillFiles(harness)).toEqual([])
  let isFlushed = false
  harness.cache.flush(() => (isFlushed = true))
  harness.sim.runWhile(harness.sim.now + 1_000, () => {
    expect(has(harness, 'copy', copy)).toBe(true)
    return isFlushed
  })
  harness.crash()
  expect([harness.cache.table(GROUP).get(key), has(harness, 'copy', copy)]).toEqual([
    undefined,
    true
  ])
})

test('a row that is overwritten during its flush is still written', () => {
  const harness = open('overwritten')
  const keys = Array.from({ length: 6 }, (_, i) => `key ${i}`)
  const rows = keys.map((key) => put(harness, key, harness.sim.random.bytes(PAGE_BYTES)))
  harness.wait((done) => {
    harness.cache.flush(done)
    for (const key of keys) harness.set(GROUP, key, undefined)
  })
  harness.crash()
  expect(keys.every((key, i) => has(harness, key, rows[i] as Uint8Array))).toBe(true)
})

test.each([
  ['a delete', (harness: CacheHarness) => harness.set(GROUP, 'a', undefined)],
  ['a revert', (harness: CacheHarness) => harness.cache.revert([GROUP])],
  ['a restart', (harness: CacheHarness) => harness.crash()]
])('%s removes the spill file', (_, end) => {
  const harness = open('release')
  put(harness, 'a')
  harness.wait((done) => harness.disk.syncDirectory(done))
  expect(spillFiles(harness)).toHaveLength(1)
  end(harness)
  expect([spillFiles(harness), read(harness, 'a')]).toEqual([[], undefined])
})

test.each([0, 1e9])('a row stays in memory on a full disk that reports %d bytes', (reported) => {
  const harness = open('full')
  harness.disk.bytesMax = ROW_BYTES / 2
  harness.disk.overreportedBytes = reported
  const row = put(harness, 'a')
  expect([spillFiles(harness), has(harness, 'a', row)]).toEqual([[], true])
})

test('spill files are gone when their flush writes the batch, which may begin a compaction', () => {
  const harness = open('copies')
  const rows = ['a', 'b', 'c'].map((key) => [key, put(harness, key)] as const)
  expect(spillFiles(harness)).toHaveLength(1)
  harness.store.delayMs = 1_000
  const results: unknown[] = []
  harness.cache.flush((fault) => results.push(fault))
  harness.run(500)
  expect([results, spillFiles(harness)]).toEqual([[], []])
  expect(rows.every(([key, row]) => has(harness, key, row))).toBe(true)
  harness.run(1_000)
  expect(results).toEqual([undefined])
})

test('a flush fails without a batch if it cannot delete a spill file', () => {
  const harness = open('undeletable')
  put(harness, 'earlier')
  harness.flush()
  put(harness, 'a')
  const keys = harness.keys()
  const fault = harness.wait((done) => {
    harness.cache.flush(done)
    for (const name of spillFiles(harness)) harness.disk.remove(name)
  })
  expect(fault).toBeInstanceOf(DiskFault)
  expect(harness.keys()).toEqual(keys)
})

test('a flush keeps the spill file of the rows that were written meanwhile', () => {
  const harness = open('shared file')
  put(harness, 'a')
  const later = harness.sim.random.bytes(ROW_BYTES)
  harness.wait((done) => {
    harness.cache.flush(done)
    put(harness, 'b', later)
  })
  expect([spillFiles(harness).length, has(harness, 'b', later)]).toEqual([1, true])
})

test('a damaged spill file costs only that row, before and after the flush', () => {
  const harness = open('damage')
  put(harness, 'a')
  const intact = put(harness, 'b')
  harness.disk.flipBit(spillFiles(harness)[0] as string, 800)
  expect(() => read(harness, 'a')).toThrow(StateDamaged)
  expect(harness.flush()).toBeUndefined()
  expect(() => read(harness, 'a')).toThrow(StateDamaged)
  expect(has(harness, 'b', intact)).toBe(true)
})

test('a range read loads one page of offloaded rows at a time', () => {
  const harness = open('range')
  for (const key of 'abcde') put(harness, key, harness.sim.random.bytes(PAGE_BYTES / 2))
  const lengths: number[] = []
  for (let gte: Uint8Array | undefined = utf8('a'); gte !== undefined;) {
    const options = { range: { gte, lt: utf8('z') }, limit: 100 }
    const page: RangePage = harness.wait((done) =>
      harness.cache.readRange(GROUP, options, (_, found) => done(found))
    )
    lengths.push(page.entries.length)
    gte = page.next
  }
  expect(lengths).toEqual([2, 2, 1])
})
