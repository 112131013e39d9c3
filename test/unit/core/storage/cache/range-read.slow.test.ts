import { expect, test } from 'vitest'
import { PAGE_BYTES } from '../../../../../src/base/platform/state-store.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import type { RangeOptions, RangePage } from '../../../../../src/core/storage/cache/range-read.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { CacheHarness } from './cache-harness.ts'

// Range reads start at random moments while random writes and flushes continue.

const KEYS = 40
const keyOf = (n: number): string => `k${String(n).padStart(2, '0')}`

function readBothWays(
  { cache }: CacheHarness,
  options: RangeOptions,
  check: (page: RangePage, isCached: boolean) => void
): void {
  const cached = cache.readCachedRange(1, options)
  if (cached !== undefined) check(cached, true)
  cache.readRange(1, options, (fault, page) => {
    expect(fault).toBeUndefined()
    check(page, false)
  })
}

test('a range read shows the state at the time of the call', () => {
  for (let seed = 0; seed < 60; seed++) {
    const harness = new CacheHarness(`cut ${seed}`)
    const random = new Simulator(`cut ${seed}`).random.fork('changes')
    const model = new Map<string, string>()
    let flushing = false
    let checked = 0
    let begun = 0
    for (let step = 0; step < 300; step++) {
      const drawn = random.below(20)
      if (drawn < 12) {
        const key = keyOf(random.below(KEYS))
        const value = random.below(3) === 0 ? undefined : `${step}`
        harness.set(1, key, value)
        if (value === undefined) model.delete(key)
        else model.set(key, value)
      } else if (drawn < 14 && !flushing) {
        flushing = true
        harness.cache.flush(() => {
          flushing = false
        })
      } else if (drawn < 17) {
        const reverse = random.below(2) === 0
        const low = random.below(KEYS)
        const high = low + random.below(KEYS - low + 1)
        const limit = 1 + random.below(6)
        const range = { gte: utf8(keyOf(low)), lt: utf8(keyOf(high)), reverse }
        const then = [...model].sort(([a], [b]) => (a < b ? -1 : 1))
        begun++
        readBothWays(harness, { range, limit, cachesKeys: step % 3 > 0 }, (page, isCached) => {
          const span = spanOf(page, { low: keyOf(low), high: keyOf(high), reverse })
          const within = then.filter(([key]) => key >= span.low && key < span.high)
          expect(textOf(page)).toEqual(reverse ? within.reverse() : within)
          if (page.next === undefined) expect(span).toEqual({ low: keyOf(low), high: keyOf(high) })
          else expect(span.high > span.low).toBe(true)
          if (!isCached) checked++
        })
      } else harness.run(random.below(4))
    }
    harness.run(1_000)
    expect(checked).toBe(begun)
  }
})

test('a projected read spans several store pages in both directions', () => {
  const harness = new CacheHarness('brief')
  // Four values fill a page.
  const value = 'v'.repeat(PAGE_BYTES / 4)
  for (let i = 0; i < KEYS; i++) harness.set(1, keyOf(i), value)
  harness.cache.flush(() => {})
  harness.run(10_000)
  const read = (reverse: boolean, limit: number, isProjected: boolean): RangePage | undefined => {
    const projection = isProjected ? { project: (stored: Uint8Array) => stored.slice(0, 1) } : {}
    const range = { gte: utf8(keyOf(0)), lt: utf8(keyOf(KEYS)), reverse }
    let found: RangePage | undefined
    harness.cache.readRange(1, { range, limit, ...projection }, (_, page) => {
      found = page
    })
    harness.run(1_000)
    return found
  }
  const all = Array.from({ length: KEYS }, (_, i): [string, string] => [keyOf(i), 'v'])
  for (const reverse of [false, true]) {
    const expected = reverse ? all.toReversed() : all
    expect(read(reverse, 100, false)?.entries.length).toBeLessThan(6)
    const whole = read(reverse, 100, true)
    expect([whole && textOf(whole), whole?.next]).toEqual([expected, undefined])
    const some = read(reverse, 9, true)
    expect(some && textOf(some)).toEqual(expected.slice(0, 9))
    expect(some?.next).toBeDefined()
  }
})

const jobKey = (n: number): string => `q${String(n).padStart(5, '0')}`
const JOBS = { gte: utf8('q'), lt: utf8('r') }

test.each([
  { reverse: false, cachesKeys: false },
  { reverse: false, cachesKeys: true },
  { reverse: true, cachesKeys: false },
  { reverse: true, cachesKeys: true }
])('the head of a queue is read without its unflushed deletes: %j', ({ reverse, cachesKeys }) => {
  let rowsRead = 0
  const harness = new CacheHarness('queue', { isIntact: () => ++rowsRead > 0 })
  const job = (n: number): string => jobKey(reverse ? 9_999 - n : n)
  for (let n = 0; n < 500; n++) harness.set(1, job(n), 'job')
  harness.flush()
  for (let n = 0; n < 100; n++) harness.set(1, job(n), undefined)
  for (let head = 100; head < 400; head++) {
    const page = harness.wait<RangePage>((done) => {
      const options = { range: { ...JOBS, reverse }, limit: 1, cachesKeys }
      harness.cache.readRange(1, options, (_, found) => done(found))
      harness.set(1, job(head + 400), 'job')
    })
    expect(textOf(page)[0]).toEqual([job(head), 'job'])
    harness.set(1, job(head), undefined)
  }
  expect(rowsRead).toBeLessThan(1_200)
})

test.each([
  { value: 'job', readsMax: 20, rowsMax: 320 },
  { value: 'x'.repeat(5_000), readsMax: 300, rowsMax: 900 }
])('the head of a queue is read ahead if its values are small: %#', (shape) => {
  let rowsRead = 0
  const harness = new CacheHarness('ahead', { isIntact: () => ++rowsRead > 0 })
  for (let n = 0; n < 500; n++) harness.set(1, jobKey(n), shape.value)
  harness.flush()
  const options = { range: JOBS, limit: 1, cachesKeys: true }
  let reads = 0
  for (let head = 0; head < 300; head++) {
    const page =
      harness.cache.readCachedRange(1, options) ??
      harness.wait<RangePage>((done) => {
        reads++
        harness.cache.readRange(1, options, (_, found) => done(found))
      })
    expect(textOf(page)[0]?.[0]).toBe(jobKey(head))
    harness.set(1, jobKey(head), undefined)
  }
  expect(reads).toBeLessThanOrEqual(shape.readsMax)
  expect(rowsRead).toBeLessThanOrEqual(shape.rowsMax)
})

test('a page takes a bounded number of unflushed changes, and the next pages take the rest', () => {
  const harness = new CacheHarness('bounded')
  for (let n = 0; n < 3_000; n++) harness.set(1, jobKey(n), n < 2_988 ? undefined : 'job')
  const lengths: number[] = []
  for (let gte: Uint8Array | undefined = JOBS.gte; gte !== undefined;) {
    const options: RangeOptions = { range: { ...JOBS, gte }, limit: 5 }
    const page = harness.wait<RangePage>((done) =>
      harness.cache.readRange(1, options, (_, found) => done(found))
    )
    lengths.push(page.entries.length)
    gte = page.next
  }
  expect(lengths).toEqual([0, 0, 5, 5, 2])
})

function spanOf(
  { next }: RangePage,
  { low, high, reverse }: { low: string; high: string; reverse: boolean }
): { low: string; high: string } {
  if (next === undefined) return { low, high }
  const bound = utf8Text(next) ?? '?'
  return reverse ? { low: bound, high } : { low, high: bound }
}

function textOf({ entries }: RangePage): [string, string][] {
  return entries.map(([key, value]) => [utf8Text(key) ?? '?', utf8Text(value) ?? '?'])
}
