import { expect, test } from 'vitest'
import { PAGE_BYTES } from '../../../../../src/base/platform/state-store.ts'
import { concatBytes, equalBytes, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { StateDamaged } from '../../../../../src/core/state/damage.ts'
import type { RangePage } from '../../../../../src/core/storage/cache/range-read.ts'
import { isSpillFile } from '../../../../../src/core/storage/cache/spill-files.ts'
import { CacheHarness } from './cache-harness.ts'

const ROW_BYTES = 20_000
const GROUP = 1

/** A cache that has no memory for unflushed rows. */
class Harness extends CacheHarness {
  constructor(seed: string, rowMemoryBytesMax = 0) {
    super(seed, { rowMemoryLimits: { rowMemoryBytesMax, diskFullBytes: 0 } })
    this.cache.setVersion(4)
  }

  get spillFiles(): readonly string[] {
    return this.disk.list().filter(isSpillFile)
  }

  put(key: string, row = this.sim.random.bytes(ROW_BYTES)): Uint8Array {
    this.cache.table(GROUP).set(utf8(key), row)
    return row
  }

  read(key: string): Uint8Array | undefined {
    return this.cache.table(GROUP).get(utf8(key))
  }

  /** Deletes a row and writes one that contains it, as the history does. */
  move(from: string, to: string): Uint8Array {
    const copy = concatBytes([utf8('before'), this.read(from) as Uint8Array, utf8('after')])
    this.set(GROUP, from, undefined)
    return this.put(to, copy)
  }

  has(key: string, row: Uint8Array): boolean {
    return equalBytes(this.read(key) ?? new Uint8Array(0), row)
  }
}

test('rows beyond the limit are spilled until their flush', () => {
  const harness = new Harness('spill', 2 * ROW_BYTES)
  for (let round = 0; round < 2; round++) {
    const rows = ['a', 'b', 'c', 'd', 'e'].map((key) => [key, harness.put(key)] as const)
    expect(harness.spillFiles.map((name) => harness.disk.size(name))).toEqual([3 * ROW_BYTES])
    expect(rows.every(([key, row]) => harness.has(key, row))).toBe(true)
    expect(harness.flush()).toBeUndefined()
    expect(harness.spillFiles).toEqual([])
    if (round === 1) harness.crash()
    expect(rows.every(([key, row]) => harness.has(key, row))).toBe(true)
  }
})

test('a copy of a stored row takes no disk space, and is readable throughout its flush', () => {
  const harness = new Harness('reference')
  harness.put('old')
  harness.flush()
  const copy = harness.move('old', 'copy')
  expect(harness.spillFiles).toEqual([])
  let isFlushed = false
  harness.cache.flush(() => (isFlushed = true))
  harness.sim.runWhile(harness.sim.now + 1_000, () => {
    expect(harness.has('copy', copy)).toBe(true)
    return isFlushed
  })
  harness.crash()
  expect([harness.read('old'), harness.has('copy', copy)]).toEqual([undefined, true])
})

test('a copy does not refer to a row that an earlier flush deletes', () => {
  const harness = new Harness('earlier flush')
  const row = harness.put('old')
  harness.flush()
  harness.read('old')
  harness.set(GROUP, 'old', undefined)
  harness.flush()
  harness.put('copy', row)
  harness.flush()
  expect(harness.has('copy', row)).toBe(true)
})

test('a copy does not refer to a row of another group', () => {
  const harness = new Harness('other group')
  const row = harness.put('old')
  harness.flush()
  harness.read('old')
  harness.cache.table(2).set(utf8('copy'), row)
  expect(harness.spillFiles).toHaveLength(1)
})

test('a row that is overwritten during its flush is still written', () => {
  const harness = new Harness('overwritten')
  const keys = Array.from({ length: 6 }, (_, i) => `key ${i}`)
  const rows = keys.map((key) => harness.put(key, harness.sim.random.bytes(PAGE_BYTES)))
  harness.wait((done) => {
    harness.cache.flush(done)
    for (const key of keys) harness.set(GROUP, key, undefined)
  })
  harness.crash()
  expect(keys.every((key, i) => harness.has(key, rows[i] as Uint8Array))).toBe(true)
})

test.each([
  ['a delete', (harness: Harness) => harness.set(GROUP, 'a', undefined)],
  ['a revert', (harness: Harness) => harness.cache.revert([GROUP])],
  ['a restart', (harness: Harness) => harness.crash()]
])('%s removes the spill file', (_, end) => {
  const harness = new Harness('release')
  harness.put('a')
  harness.wait((done) => harness.disk.syncDirectory(done))
  expect(harness.spillFiles).toHaveLength(1)
  end(harness)
  expect([harness.spillFiles, harness.read('a')]).toEqual([[], undefined])
})

test.each([0, 1e9])('a row stays in memory on a full disk that reports %d bytes', (reported) => {
  const harness = new Harness('full')
  harness.disk.bytesMax = ROW_BYTES / 2
  harness.disk.overreportedBytes = reported
  const row = harness.put('a')
  expect([harness.spillFiles, harness.has('a', row)]).toEqual([[], true])
})

test('a damaged spill file costs only that row, before and after the flush', () => {
  const harness = new Harness('damage')
  harness.put('a')
  const intact = harness.put('b')
  harness.disk.flipBit(harness.spillFiles[0] as string, 800)
  expect(() => harness.read('a')).toThrow(StateDamaged)
  expect(harness.flush()).toBeUndefined()
  expect(() => harness.read('a')).toThrow(StateDamaged)
  expect(harness.has('b', intact)).toBe(true)
})

test('a range read loads one page of offloaded rows at a time', () => {
  const harness = new Harness('range')
  for (const key of 'abcde') harness.put(key, harness.sim.random.bytes(PAGE_BYTES / 2))
  const lengths: number[] = []
  for (let gte: Uint8Array | undefined = utf8('a'); gte !== undefined; ) {
    const options = { range: { gte, lt: utf8('z') }, limit: 100 }
    const page: RangePage = harness.wait((done) =>
      harness.cache.readRange(GROUP, options, (_, found) => done(found))
    )
    lengths.push(page.entries.length)
    gte = page.next
  }
  expect(lengths).toEqual([2, 2, 1])
})
