import { expect, test } from 'vitest'
import { asEntries, CacheHarness } from './cache-harness.ts'

const MISSES = 64
let nextKey = 0

/** Without a record cache, only the filter can answer a lookup without the store. */
const startEmpty = (seed: string): CacheHarness =>
  new CacheHarness(seed, { cacheBytes: 0, keyFilterMisses: MISSES })

/** A group that has stored rows at the start begins without a filter. */
function start(seed: string): CacheHarness {
  const harness = startEmpty(seed)
  write(harness, 'first', 1, 'value')
  harness.crash()
  return harness
}

/** Looks up keys that have never existed, and returns how many lookups reached the store. */
function lookUpAbsent(harness: CacheHarness, count: number): number {
  const { store } = harness
  const { get } = store
  let reads = 0
  store.get = (key) => {
    reads++
    return get.call(store, key)
  }
  for (let i = 0; i < count; i++) expect(harness.get(1, `absent ${nextKey++}`)).toBeUndefined()
  store.get = get
  return reads
}

function write(harness: CacheHarness, prefix: string, count: number, value?: string): void {
  for (let i = 0; i < count; i++) harness.set(1, `${prefix}${i}`, value)
  harness.flush()
}

function buildFilter(harness: CacheHarness): void {
  lookUpAbsent(harness, MISSES)
  harness.run(1_000)
}

test('after many lookups of absent keys, further ones do not reach the store', () => {
  const harness = start('skip')
  write(harness, 'old', 50, 'value')
  expect(lookUpAbsent(harness, MISSES)).toBe(MISSES)
  harness.run(1_000)
  expect(lookUpAbsent(harness, 1_000)).toBeLessThan(20)
  for (let i = 0; i < 50; i++) expect(harness.get(1, `old${i}`)).toBe('value')
})

test('a new group has a filter from the start', () => {
  const harness = startEmpty('new')
  write(harness, 'old', 50, 'value')
  expect(lookUpAbsent(harness, MISSES)).toBeLessThan(3)
  for (let i = 0; i < 50; i++) expect(harness.get(1, `old${i}`)).toBe('value')
})

test('without a filter, an absent key reaches the store again only after its eviction', () => {
  const harness = new CacheHarness('absent', { cacheBytes: 10_000, keyFilterMisses: Infinity })
  write(harness, 'old', 1, 'value')
  const first = nextKey
  const lookUpFirst = (): number => {
    nextKey = first
    return lookUpAbsent(harness, 10)
  }
  expect([lookUpFirst(), lookUpFirst()]).toEqual([10, 0])
  lookUpAbsent(harness, 1_000)
  expect(lookUpFirst()).toBe(10)
})

test('keys are found whether their flush began before, during or after the scan', () => {
  const harness = start('flushes')
  harness.set(1, 'before', '1')
  harness.wait((done) => {
    harness.cache.flush(done)
    harness.store.delayMs = 1_000
    lookUpAbsent(harness, MISSES)
    harness.store.delayMs = 0
  })
  write(harness, 'during', 1, '2')
  expect(lookUpAbsent(harness, 1)).toBe(1)
  harness.run(2_000)
  write(harness, 'after', 1, '3')
  expect(lookUpAbsent(harness, 100)).toBeLessThan(5)
  expect(['before', 'during0', 'after0'].map((key) => harness.get(1, key))).toEqual(['1', '2', '3'])
})

test.each([0, 1_000])('a snapshot discards the filter (its scan is %i ms late)', (delayMs) => {
  const harness = start('snapshot')
  write(harness, 'old', 1, 'value')
  harness.store.delayMs = delayMs
  lookUpAbsent(harness, MISSES)
  harness.store.delayMs = 0
  harness.run(100)
  const writer = harness.cache.receive(1)
  writer.put(asEntries({ received: '1' }), () => {})
  harness.wait((done) => writer.finish([], done))
  harness.run(2_000)
  expect([harness.get(1, 'received'), harness.get(1, 'old0')]).toEqual(['1', undefined])
})

test('a filter that deleted keys have filled is rebuilt', () => {
  const harness = start('rebuild')
  write(harness, 'old', 1, 'value')
  buildFilter(harness)
  write(harness, 'job', 5_000, 'value')
  write(harness, 'job', 5_000, undefined)
  expect(lookUpAbsent(harness, 500)).toBeGreaterThan(450)
  harness.run(1_000)
  expect(lookUpAbsent(harness, 1_000)).toBeLessThan(20)
})

test('a large group gets a filter only after as many lookups as its scan costs', () => {
  const harness = start('large')
  write(harness, 'old', 6_000, 'value')
  let reads = 0
  for (let round = 0; round < 200; round++) {
    reads += lookUpAbsent(harness, MISSES)
    harness.run(100)
  }
  expect(reads).toBeGreaterThan(6_000 / 16)
  expect(reads).toBeLessThan(6_000 / 4)
  for (let i = 0; i < 6_000; i++) expect(harness.get(1, `old${i}`)).toBe('value')
})

test('a filter grows with its group, so that few new keys reach the store', () => {
  const harness = start('growth')
  let reads = 0
  for (let round = 0; round < 500; round++) {
    reads += lookUpAbsent(harness, 100)
    write(harness, `new ${round} `, 100, 'value')
    harness.run(100)
  }
  expect(reads).toBeLessThan(500)
})
