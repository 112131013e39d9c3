import { expect, test } from 'vitest'
import { equalBytes, startsWith, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { sealedRow } from '../../../../../src/core/state/rows/record-hash.ts'
import { dataKey } from '../../../../../src/core/state/rows/row-keys.ts'
import { VALUE_INDEX_PREFIX } from '../../../../../src/core/storage/layout/store-keys.ts'
import { BackgroundRoom } from '../../../../../src/core/storage/values/background-room.ts'
import {
  type SeparatedStore,
  VALUE_LIMITS
} from '../../../../../src/core/storage/values/separated-store.ts'
import { CacheHarness } from '../cache/cache-harness.ts'

const FULL_BYTES = 20_000
const LOW_BYTES = 4 * FULL_BYTES
const RECORD_BYTES = 1_000
const keyAt = (i: number): Uint8Array => dataKey(utf8(`key${1_000 + i}`))
const recordAt = (i: number, bytes = RECORD_BYTES): Uint8Array =>
  sealedRow(keyAt(i), [new Uint8Array(bytes - 8).fill(i)])

/** A cache whose value files have a disk of their own. The ticks never report it as `full`. */
class SmallDisk {
  readonly base: CacheHarness
  leastFreeBytes = Number.POSITIVE_INFINITY
  #usableBytes = (): number => Number.POSITIVE_INFINITY

  constructor(seed: string, count: number, { isOfVersion4 = false } = {}) {
    this.base = new CacheHarness(seed, {
      valueLimits: { ...VALUE_LIMITS, valueFileBytes: 100 * RECORD_BYTES },
      space: { usableBytes: () => this.#usableBytes(), lowBytes: LOW_BYTES, fullBytes: FULL_BYTES }
    })
    this.#usableBytes = () => this.base.disk.space().freeBytes
    const write = (): void => {
      for (let i = 0; i < count; i++) this.base.cache.table(1).set(keyAt(i), recordAt(i))
    }
    if (isOfVersion4) this.base.writeAsVersion4(write)
    else write()
    this.base.flush()
  }

  get fileBytes(): number {
    return this.base.cache.values.fileBytes
  }

  leaveFree(bytes: number): void {
    this.base.disk.bytesMax = this.fileBytes + bytes
  }

  delete(i: number): void {
    this.base.cache.table(1).set(keyAt(i), undefined)
    this.base.flush()
  }

  tickFor(ms: number): void {
    for (let left = ms; left > 0; left -= 100) {
      this.base.cache.tick(this.base.sim.now, 'ok')
      for (let i = 0; i < 100; i++) {
        this.base.run(1)
        this.leastFreeBytes = Math.min(this.leastFreeBytes, this.#usableBytes())
      }
    }
  }

  expectRecords(from: number, to: number): void {
    expect(this.base.faults).toEqual([])
    this.base.crash()
    const table = this.base.cache.table(1)
    const wrong = Array.from({ length: to - from }, (_, i) => from + i).filter(
      (i) => !equalBytes(table.get(keyAt(i)) ?? keyAt(i), recordAt(i))
    )
    expect(wrong).toEqual([])
  }
}

test('a purge waits until the live values of a file fit', () => {
  const node = new SmallDisk('purge', 100)
  node.delete(0)
  node.leaveFree(50 * RECORD_BYTES)
  node.base.cache.purge()
  node.tickFor(3_000)
  expect([node.base.cache.isPurging, node.fileBytes]).toEqual([true, 100 * RECORD_BYTES])
  node.leaveFree(300 * RECORD_BYTES)
  node.tickFor(3_000)
  expect([node.base.cache.isPurging, node.fileBytes]).toEqual([false, 99 * RECORD_BYTES])
  node.expectRecords(1, 100)
})

test('a pass stops if another program takes its room, and loses no value', () => {
  const node = new SmallDisk('taken', 100)
  node.delete(0)
  node.leaveFree(300 * RECORD_BYTES)
  const write = node.base.store.write.bind(node.base.store)
  node.base.store.write = (batch, done) => {
    if (node.fileBytes > 100 * RECORD_BYTES) node.leaveFree(FULL_BYTES + RECORD_BYTES / 2)
    write(batch, done)
  }
  node.base.cache.purge()
  node.tickFor(3_000)
  expect(node.leastFreeBytes).toBe(FULL_BYTES + RECORD_BYTES / 2)
  node.base.store.write = write
  node.leaveFree(300 * RECORD_BYTES)
  node.tickFor(3_000)
  expect([node.base.cache.isPurging, node.fileBytes]).toEqual([false, 99 * RECORD_BYTES])
  node.expectRecords(1, 100)
})

test('a pass loses no value if its room is taken between the reads and the write of a step', () => {
  const node = new SmallDisk('refused', 100)
  node.delete(0)
  node.leaveFree(300 * RECORD_BYTES)
  const { room } = node.base.cache.values as SeparatedStore
  const fits = room.fits.bind(room)
  let moves = 0
  room.fits = (batch, roomBytes) => {
    const isFirstMove = batch.some(({ value }) => value?.length === RECORD_BYTES) && moves++ === 0
    return fits(batch, isFirstMove ? 0 : roomBytes)
  }
  node.base.cache.purge()
  node.tickFor(3_000)
  expect([node.base.cache.isPurging, node.fileBytes]).toEqual([false, 99 * RECORD_BYTES])
  node.expectRecords(1, 100)
})

test('a build waits while the disk is nearly `low`', () => {
  const node = new SmallDisk('step', 1_000, { isOfVersion4: true })
  node.leaveFree(1.5 * LOW_BYTES)
  node.tickFor(1_000)
  expect([node.base.cache.keyIndex.isComplete, node.fileBytes]).toEqual([false, 0])
  node.leaveFree(5_000 * RECORD_BYTES)
  node.tickFor(1_000)
  expect(node.base.cache.keyIndex.isComplete).toBe(true)
  node.expectRecords(0, 1_000)
})

test('a store without any free space starts, and builds its index later', () => {
  const node = new SmallDisk('start', 10)
  node.tickFor(300)
  node.leaveFree(0)
  node.base.store.bytesMax = 0
  node.base.crash()
  node.base.cache.keyIndex.onDamagedBlock({ first: utf8('\0ka'), last: utf8('\0kz') })
  node.tickFor(500)
  expect([node.base.cache.keyIndex.isComplete, node.base.faults]).toEqual([false, []])
  node.base.store.bytesMax = node.base.disk.bytesMax = Number.POSITIVE_INFINITY
  node.tickFor(500)
  expect(node.base.cache.keyIndex.isComplete).toBe(true)
})

test('a purge compacts the tables after it has dropped the last records that name a key', () => {
  const node = new SmallDisk('names', 2)
  // This overwrite does not know the old value, so that stays in the index of its file.
  node.base.crash()
  node.base.cache.table(1).set(keyAt(0), recordAt(0, 20))
  node.base.flush()
  node.delete(0)
  const listed: number[] = []
  const compact = node.base.store.compact.bind(node.base.store)
  node.base.store.compact = (first, last, done) => {
    const keys = [...node.base.store.image().keys()].map((text) => Buffer.from(text, 'latin1'))
    listed.push(keys.filter((key) => startsWith(key, VALUE_INDEX_PREFIX)).length)
    compact(first, last, done)
  }
  node.base.cache.purge()
  node.tickFor(1_000)
  // One compaction only empties the write-ahead log, before the value file is deleted.
  expect([node.base.cache.isPurging, listed]).toEqual([false, [1, 1, 1]])
})

test('background work leaves a flush in progress its space', () => {
  const room = new BackgroundRoom({ usableBytes: () => 10_000, lowBytes: 0, fullBytes: 0 })
  const move = [{ key: keyAt(0), value: new Uint8Array(2_000) }]
  const fitsBeside = (flushBytes: number): boolean => Object.assign(room, { flushBytes }).fits(move)
  expect([0, 7_000, 9_000].map(fitsBeside)).toEqual([true, true, false])
  expect(room.fits([{ key: keyAt(1), value: undefined }])).toBe(true)
})

test.each([
  [0, true],
  [FULL_BYTES, false]
])('beside a flush and a compaction of %i bytes, a move fits: %s', (compactionBytes, fits) => {
  const node = new SmallDisk('compaction', 10)
  const { cache, store } = node.base
  node.leaveFree(1.5 * FULL_BYTES)
  store.compactionBytes = compactionBytes
  for (let i = 10; i < 13; i++) cache.table(1).set(keyAt(i), recordAt(i))
  cache.flush(() => {})
  const { room } = cache.values as SeparatedStore
  expect(room.fits([{ key: keyAt(0), value: recordAt(0, 6_000) }])).toBe(fits)
})
