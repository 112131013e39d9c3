import { expect, test } from 'vitest'
import type {
  KeyRange,
  StateStore,
  StateWrite
} from '../../../../../src/base/platform/state-store.ts'
import { compareBytes, utf8 } from '../../../../../src/base/protocol/bytes.ts'
import type { DiskLevel } from '../../../../../src/base/protocol/limits.ts'
import { CompactionScheduler } from '../../../../../src/core/storage/compaction/scheduler.ts'
import { SLICE_BYTES } from '../../../../../src/core/storage/compaction/slices.ts'
import {
  stateKey,
  statePrefix,
  valueIndexKey
} from '../../../../../src/core/storage/layout/store-keys.ts'
import { VALUE_LIMITS } from '../../../../../src/core/storage/values/separated-store.ts'
import { CacheHarness } from '../cache/cache-harness.ts'

const MIB = 1024 * 1024
const TICK_MS = 100
const COMPACTION_MS = 1_000

interface Row {
  readonly key: Uint8Array
  isLive: boolean
}

/** A store of rows of 1 MiB, which keep their space after a delete until they are compacted. */
class Fixture {
  readonly scheduler: CompactionScheduler
  readonly compactions: { readonly at: number; readonly bytes: number }[] = []
  #rows: Row[] = []
  #now = 0
  #running: { readonly until: number; readonly end: () => void } | undefined

  constructor() {
    const store: Pick<StateStore, 'estimateBytes' | 'compact'> = {
      estimateBytes: (range, done) => done(undefined, this.#within(range).length * MIB),
      compact: (gte, lt, done) => {
        const rows = this.#within({ gte, lt })
        this.compactions.push({ at: this.#now, bytes: rows.length * MIB })
        const end = (): void => {
          this.#rows = this.#rows.filter((row) => row.isLive || !rows.includes(row))
          done(undefined)
        }
        this.#running = { until: this.#now + COMPACTION_MS, end }
      }
    }
    this.scheduler = new CompactionScheduler(store, (fault) => {
      throw fault
    })
  }

  get storedMib(): number {
    return this.#rows.length
  }

  add(group: number, count: number, prefix = 'k'): Row[] {
    const rows = Array.from({ length: count }, (_, i) => ({
      key: stateKey(statePrefix(group, 0), utf8(prefix + String(i).padStart(4, '0'))),
      isLive: true
    }))
    this.#rows.push(...rows)
    return rows
  }

  /** Deletes `rows`, or replaces them with `value`. */
  replace(rows: readonly Row[], value?: Uint8Array): void {
    for (const row of rows) row.isLive = false
    this.scheduler.stale.onWritten(rows.map(({ key }) => ({ key, value, replacedBytes: MIB })))
  }

  run(ms: number, level: DiskLevel = 'ok', onTick = () => {}): void {
    for (const until = this.#now + ms; this.#now < until; this.#now += TICK_MS) {
      onTick()
      this.scheduler.tick(this.#now, level)
      const running = this.#running
      if (running === undefined || running.until > this.#now) continue
      this.#running = undefined
      running.end()
    }
  }

  #within({ gte, lt }: KeyRange): Row[] {
    return this.#rows.filter(({ key }) => compareBytes(key, gte) >= 0 && compareBytes(key, lt) < 0)
  }
}

test.each([
  ['deleted', undefined],
  ['replaced by small ones', Uint8Array.of(1)]
])('rows that were %s are compacted in slices, with pauses', (_, value) => {
  const fixture = new Fixture()
  const rows = fixture.add(1, 300, `k${'a long common prefix/'.repeat(3)}`)
  fixture.run(TICK_MS)
  fixture.replace(rows, value)
  fixture.run(60_000)
  expect(fixture.storedMib).toBe(0)
  for (const [i, { at, bytes }] of fixture.compactions.entries()) {
    expect(bytes).toBeLessThanOrEqual(2 * SLICE_BYTES)
    const previous = fixture.compactions[i - 1]?.at ?? Number.NEGATIVE_INFINITY
    expect(at - previous).toBeGreaterThanOrEqual(2 * COMPACTION_MS)
  }
})

test('little stale data waits until there is more, and intact ranges are not rewritten', () => {
  const fixture = new Fixture()
  const [first, second] = [fixture.add(1, 100), fixture.add(2, 100), fixture.add(3, 100)]
  fixture.replace((first ?? []).filter((_, i) => i % 20 === 0))
  fixture.replace((second ?? []).slice(0, 40))
  fixture.run(30_000)
  expect(fixture.compactions).toEqual([])
  fixture.replace((second ?? []).slice(40, 70))
  fixture.run(30_000)
  expect(fixture.storedMib).toBe(230)
  expect(fixture.compactions.reduce((sum, { bytes }) => sum + bytes, 0)).toBe(70 * MIB)
  expect(fixture.scheduler.stale.bytes).toBeGreaterThanOrEqual(5 * MIB)
})

test('small partitions share a compaction', () => {
  const fixture = new Fixture()
  for (let group = 1; group <= 60; group++) {
    const rows = fixture.add(group, 1)
    if (group % 2 === 0) fixture.replace(rows)
  }
  fixture.run(30_000)
  expect(fixture.storedMib).toBe(30)
  expect(fixture.compactions.length).toBeLessThan(5)
})

test('a busy node compacts after deletes, but leaves overwritten rows to LevelDB', () => {
  const fixture = new Fixture()
  const hot = fixture.add(1, 1)
  const cold = fixture.add(2, 100)
  const value = new Uint8Array(MIB)
  const overwrite = (): void => {
    const writes: StateWrite[] = hot.map(({ key }) => ({ key, value, replacedBytes: MIB }))
    fixture.scheduler.stale.onWritten(writes)
  }
  fixture.run(30_000, 'ok', overwrite)
  expect(fixture.compactions).toEqual([])
  fixture.replace(cold)
  fixture.run(40_000, 'ok', overwrite)
  expect(fixture.storedMib).toBe(1)
})

test('rows that are overwritten in slow bursts are compacted only after the last', () => {
  const fixture = new Fixture()
  const rows = fixture.add(1, 40)
  for (const row of rows) {
    fixture.replace([row], new Uint8Array(MIB))
    fixture.run(20_000)
  }
  expect(fixture.compactions).toEqual([])
  fixture.run(60_000)
  expect(fixture.storedMib).toBe(0)
})

test('stale data from before a restart is found by comparing live and stored bytes', () => {
  const fixture = new Fixture()
  for (const row of fixture.add(1, 50).slice(10)) row.isLive = false
  fixture.add(2, 50)
  fixture.run(10_000)
  expect(fixture.compactions).toEqual([])
  fixture.scheduler.onMeasured(1, 10 * MIB)
  fixture.scheduler.onMeasured(2, 50 * MIB)
  fixture.run(20_000)
  expect(fixture.storedMib).toBe(60)
})

test('a low disk compacts everything once and then any stale data, and a full disk nothing', () => {
  const fixture = new Fixture()
  const rows = fixture.add(1, 30)
  for (const row of rows.slice(0, 2)) row.isLive = false
  fixture.run(10_000, 'full')
  expect(fixture.compactions).toEqual([])
  fixture.run(3_000, 'low')
  expect(fixture.storedMib).toBe(28)
  fixture.replace(rows.slice(2, 3))
  fixture.run(3_000, 'low')
  expect(fixture.compactions.map(({ bytes }) => bytes / MIB)).toEqual([30, 1])
})

test('the cache reports the size of each stored row that a flush replaces', () => {
  // Only the rows in LevelDB are compacted, so no value goes to a file.
  const valueLimits = { ...VALUE_LIMITS, largeValueBytes: MIB, mediumValueBytes: MIB }
  const harness = new CacheHarness('sizes', { valueLimits })
  const replacedBytes = (change: () => void): number => {
    change()
    harness.flush()
    const ranges = harness.cache.compactions.stale.take()
    return Math.round(ranges.reduce((sum, { bytes }) => sum + bytes, 0) / 1_000)
  }
  const write = (): void => {
    harness.set(1, 'small', 'x'.repeat(2_000))
    harness.set(1, 'large', 'x'.repeat(50_000))
  }
  expect(replacedBytes(write)).toBe(0)
  expect(replacedBytes(write)).toBe(52)
  harness.crash()
  const deleteLarge = (): void => {
    harness.get(1, 'large')
    for (const value of ['never stored'.repeat(1_000), undefined]) harness.set(1, 'large', value)
  }
  expect(replacedBytes(deleteLarge)).toBe(50)
  const drop = (): void => {
    harness.wait((done) => harness.cache.drop([1], done))
    harness.run(100)
  }
  expect(replacedBytes(drop)).toBe(2)
})

test('deleted records of the value index are stale data of their own', () => {
  const { stale } = new Fixture().scheduler
  const keys = [1, 2].map((file) => valueIndexKey(file, utf8('key')))
  stale.onWritten(keys.map((key) => ({ key, value: undefined, replacedBytes: 0 })))
  expect(stale.take()).toMatchObject([{ gte: keys[0], bytes: 18 }])
})
