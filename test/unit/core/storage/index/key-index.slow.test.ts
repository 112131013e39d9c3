import { expect, test } from 'vitest'
import type { Random } from '../../../../../src/base/platform/random.ts'
import type { StoreVerification } from '../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { sealedRow } from '../../../../../src/core/state/rows/record-hash.ts'
import { dataKey, dataSpan } from '../../../../../src/core/state/rows/row-keys.ts'
import type { FirstKeys } from '../../../../../src/core/storage/index/first-keys.ts'
import { KEY_INDEX_PREFIX, prefixRange } from '../../../../../src/core/storage/layout/store-keys.ts'
import { keyOfText, keyText } from '../../../../../src/core/storage/structures/key-text.ts'
import type {
  WriteBackCache,
  WriteBackCacheOptions
} from '../../../../../src/core/storage/write-back-cache.ts'
import { scaled } from '../../../../scale.ts'
import { CacheHarness } from '../cache/cache-harness.ts'

const GROUPS = [1, 2, 3]
const INDEX = prefixRange(KEY_INDEX_PREFIX)
const groupOf = (name: string): number => 1 + (name.length % GROUPS.length)
const rowOf = (name: string, bytes = 1) => {
  const key = dataKey(keyOfText(name))
  return [key, sealedRow(key, [new Uint8Array(bytes)])] as const
}
/** Zeros are escaped in the index. */
const drawName = (random: Random): string =>
  Array.from({ length: 1 + random.below(4) }, () => '\0\x01a\xff'[random.below(4)]).join('')

class IndexHarness {
  readonly base: CacheHarness
  readonly names = new Set<string>()
  compared = 0

  constructor(seed: string, options?: Partial<WriteBackCacheOptions>) {
    this.base = new CacheHarness(seed, options)
  }

  get cache(): WriteBackCache {
    return this.base.cache
  }

  put(name: string, bytes?: number): void {
    const [key, row] = rowOf(name, bytes)
    const table = this.cache.table(groupOf(name))
    table.get(key)
    table.set(key, row)
    this.names.add(name)
  }

  delete(name: string): void {
    this.cache.table(groupOf(name)).set(rowOf(name)[0], undefined)
    this.names.delete(name)
  }

  tickFor(ms: number): void {
    for (let left = ms; left > 0; left -= 100) {
      this.cache.tick(this.base.sim.now, 'ok')
      this.base.run(100)
    }
  }

  /** Starts a read, and compares its result with the keys at its end. */
  compare(start: string, end: string | undefined, limit: number, reverse: boolean): void {
    const [gte, lt] = dataSpan({ start: keyOfText(start), end: end ? keyOfText(end) : undefined })
    const query = { range: { gte, lt, reverse }, limit, part: 'whole' } as const
    this.cache.readFirstKeys(GROUPS, query, (keys) => {
      if (keys === undefined) return
      const bound = keys.bound && keyText(keys.bound.subarray(1))
      const [from, to] = reverse ? [bound ?? start, end] : [start, bound ?? end]
      const expected = [...this.names].filter((name) => name >= from && (!to || name < to)).sort()
      expect(this.#presentNames(keys)).toEqual(reverse ? expected.reverse() : expected)
      expect(keys.rows.length).toBeLessThanOrEqual(limit + 2)
      this.compared++
    })
  }

  /** Undefined while the index is incomplete. */
  list(): string[] | undefined {
    const [gte, lt] = dataSpan({ start: utf8(''), end: undefined })
    const query = { range: { gte, lt }, limit: 100_000, part: 'whole' } as const
    const keys = this.base.wait<FirstKeys | undefined>((done) =>
      this.cache.readFirstKeys(GROUPS, query, done)
    )
    return keys && this.#presentNames(keys)
  }

  #presentNames({ rows }: FirstKeys): string[] {
    return rows
      .filter(({ group, key }) => this.cache.table(group).get(key) !== undefined)
      .map(({ key }) => keyText(key.subarray(1)))
  }
}

function indexed(
  seed: string,
  names: readonly string[] = [],
  options?: Partial<WriteBackCacheOptions>
): IndexHarness {
  const harness = new IndexHarness(seed, options)
  harness.tickFor(200)
  for (const name of names) harness.put(name)
  harness.base.flush()
  return harness
}

test.each(['warm', 'cold', 'forgetful'])(
  'a %s index has the keys of the moment, although flushes overtake its reads',
  (cache) => {
    const options = { cold: { cacheBytes: 0 }, forgetful: { directoryBytes: 0 } }[cache]
    const harness = indexed('random', [], options)
    harness.base.store.isCold = () => cache === 'cold'
    const random = harness.base.sim.random.fork('test')
    let isFlushing = false
    const steps = scaled(2_000, 60_000)
    for (let step = 0; step < steps; step++) {
      const [start = '', end] = [drawName(random), drawName(random)].sort()
      const isOpen = start === end || random.below(4) === 0
      harness.compare(start, isOpen ? undefined : end, 1 + random.below(9), random.below(2) === 0)
      if (random.below(2) === 0) harness.put(drawName(random))
      else harness.delete(drawName(random))
      if (!isFlushing && random.below(8) === 0) {
        isFlushing = true
        harness.cache.flush(() => {
          isFlushing = false
        })
      }
      harness.base.run(random.below(3) / 2)
    }
    harness.base.run(100)
    // No flush may make a read give up, because the scan would then need an iterator per group.
    expect(harness.compared).toBe(steps)
    harness.base.flush()
    expect(harness.base.store.all(INDEX)).toHaveLength(harness.names.size)
  }
)

test('a range that was read is answered at once, until a state is replaced', () => {
  const harness = indexed('warm', ['a', 'b', 'cc'])
  const isAnsweredAtOnce = (): boolean => {
    const { compared } = harness
    harness.compare('', undefined, 9, false)
    const isAnswered = harness.compared > compared
    harness.base.run(100)
    return isAnswered
  }
  expect([isAnsweredAtOnce(), isAnsweredAtOnce()]).toEqual([false, true])
  harness.delete('a')
  harness.put('ddd')
  expect(isAnsweredAtOnce()).toBe(true)
  harness.base.flush()
  expect(isAnsweredAtOnce()).toBe(true)
  harness.put('ee')
  harness.cache.table(groupOf('b')).set(rowOf('b')[0], undefined)
  harness.cache.revert([groupOf('b')])
  expect([isAnsweredAtOnce(), isAnsweredAtOnce()]).toEqual([false, true])
  harness.base.wait((done) => harness.cache.drop([groupOf('ee')], done))
  expect(harness.list()).toEqual(['b', 'ddd'])
})

test('a read of the index has the keys of a flush that overtakes its prefetch', () => {
  const harness = indexed('prefetch', ['a'], { cacheBytes: 0 })
  const prefetches: (() => void)[] = []
  harness.base.store.isCold = () => true
  harness.base.store.prefetch = (_, done) => void prefetches.push(() => done(undefined))
  harness.compare('', undefined, 9, false)
  harness.base.run(100)
  harness.put('b')
  harness.base.flush()
  for (const end of prefetches.splice(0)) end()
  expect([harness.compared, prefetches]).toEqual([1, []])
})

test('a read of the index has the keys of a snapshot that overtakes it', () => {
  const harness = indexed('switch', ['a', 'b'])
  harness.base.store.delayMs = 200
  harness.compare('', undefined, 9, false)
  harness.base.store.delayMs = 0
  const writer = harness.cache.receive(groupOf('a'))
  harness.base.wait((done) => writer.put([rowOf('b'), rowOf('c')], done))
  harness.base.wait((done) => writer.finish([], done))
  harness.names.add('c').delete('a')
  expect(harness.compared).toBe(0)
  harness.base.run(300)
  expect(harness.compared).toBe(1)
})

test('a page of a damaged index is not used, also if a whole build overtakes its read', () => {
  const harness = new IndexHarness('slow read')
  const { base, cache } = harness
  for (const name of ['a', 'b', 'c']) harness.put(name)
  base.flush()
  harness.tickFor(500)
  base.store.alter([{ key: base.store.all(INDEX)[1]?.[0] as Uint8Array, value: undefined }])
  base.store.delayMs = 2_000
  harness.compare('', undefined, 9, false)
  base.store.delayMs = 0
  cache.keyIndex.invalidate()
  harness.tickFor(1_000)
  expect([cache.keyIndex.isComplete, harness.compared]).toEqual([true, 0])
  harness.tickFor(1_500)
  expect(harness.compared).toBe(1)
})

test('a store of version 4 is indexed while it is written', () => {
  const harness = new IndexHarness('upgrade')
  harness.base.writeAsVersion4(() => {
    for (let i = 0; i < 5_000; i++) harness.put(`${i}`, i % 2 === 0 ? 592 : 1)
  })
  expect([harness.list(), harness.base.store.all(INDEX), harness.base.disk.list()]).toEqual([
    undefined,
    [],
    []
  ])
  for (let i = 0; !harness.cache.keyIndex.isComplete; i++) {
    harness.cache.tick(harness.base.sim.now, 'ok')
    harness.delete(`${2 * i + 1}`)
    harness.put(`new${i}`)
    harness.base.flush()
  }
  expect(harness.list()).toEqual([...harness.names].sort())
  expect(harness.base.store.all(INDEX)).toHaveLength(harness.names.size)
})

test('the index follows a snapshot, and forgets the state before it', () => {
  const harness = indexed('snapshot', ['a', 'b', 'cc'])
  const writer = harness.cache.receive(groupOf('a'))
  harness.base.wait((done) => writer.put([rowOf('b'), rowOf('d')], done))
  expect(harness.list()).toEqual(['a', 'b', 'cc'])
  harness.base.wait((done) => writer.finish([], done))
  expect(harness.list()).toEqual(['b', 'cc', 'd'])
  harness.tickFor(200)
  expect(harness.base.store.all(INDEX)).toHaveLength(3)
})

test.each<[string, (harness: IndexHarness, key: Uint8Array, value: Uint8Array) => void]>([
  [
    'a read meets a damaged entry',
    (harness, key, value) => {
      harness.base.store.alter([{ key: key.with(2, 0x7a), value }])
      expect(harness.list()).toBeUndefined()
    }
  ],
  ['a check misses an entry', (harness) => harness.cache.keyIndex.check()],
  ['the store was not verified before a restart', (harness) => harness.base.crash()]
])('the index is built again if %s', (name, notice) => {
  const harness = indexed(name, ['a', 'b', 'cc'])
  const [key, value] = harness.base.store.all(INDEX)[1] as readonly [Uint8Array, Uint8Array]
  harness.base.store.alter([{ key, value: undefined }])
  notice(harness, key, value)
  harness.tickFor(300)
  expect([harness.list(), harness.base.store.all(INDEX).length]).toEqual([['a', 'b', 'cc'], 3])
  expect(harness.base.faults).toEqual([])
})

test('one build removes all damaged entries, and those of deleted keys', () => {
  const harness = indexed('leftovers', ['a', 'b', 'cc'])
  const entries = harness.base.store.all(INDEX).map(([key, value]) => ({ key, value }))
  harness.delete('b')
  harness.base.flush()
  harness.base.store.alter(entries)
  harness.base.store.alter(entries.map(({ key, value }) => ({ key: key.with(2, 0x7a), value })))
  expect(harness.list()).toBeUndefined()
  harness.tickFor(300)
  expect([harness.list(), harness.base.store.all(INDEX).length]).toEqual([['a', 'cc'], 2])
})

/** Makes each start inherit the verification of the store, unless that was suspended. */
function withVerification(harness: IndexHarness): { restart(): void } {
  let suspensions = 0
  const suspend = (): (() => void) => {
    suspensions++
    return () => void suspensions--
  }
  const restart = (): void => {
    const verification: Partial<StoreVerification> = {
      isInherited: suspensions === 0,
      suspend
    }
    suspensions = 0
    Object.assign(harness.base.store, { verification })
    harness.base.crash()
  }
  restart()
  return { restart }
}

test.each(['invalidate', 'checkBeforeNextStart'] as const)(
  'a crash at any moment after `%s` leaves no key hidden',
  (method) => {
    for (let delayMs = 0; delayMs < 12; delayMs += 0.5) {
      const harness = indexed(`crash ${delayMs}`, ['a', 'b', 'cc'])
      const { restart } = withVerification(harness)
      const [key] = harness.base.store.all(INDEX)[1] as readonly [Uint8Array, Uint8Array]
      harness.base.store.alter([{ key, value: undefined }])
      harness.cache.keyIndex[method]()
      for (let ms = 0; ms < delayMs; ms += 0.5) {
        harness.cache.tick(harness.base.sim.now, 'ok')
        harness.base.run(0.5)
      }
      restart()
      expect([undefined, ['a', 'b', 'cc']]).toContainEqual(harness.list())
      harness.tickFor(300)
      restart()
      expect(harness.list()).toEqual(['a', 'b', 'cc'])
    }
  }
)

test('a build that crashes again and again ends with every record and entry', () => {
  const harness = new IndexHarness('crashes')
  const random = harness.base.sim.random.fork('test')
  const { restart } = withVerification(harness)
  harness.base.writeAsVersion4(() => {
    for (let i = 0; i < 3_000; i++) harness.put(`${i}`, 592)
  })
  restart()
  let crashes = 0
  for (; !harness.cache.keyIndex.isComplete; crashes++) {
    harness.delete(`${random.below(3_000)}`)
    harness.put(`${random.below(4_000)}`, 592)
    harness.base.flush()
    harness.cache.tick(harness.base.sim.now, 'ok')
    harness.base.run(random.below(20) / 4)
    restart()
  }
  expect(crashes).toBeGreaterThan(10)
  expect(harness.list()).toEqual([...harness.names].sort())
  expect(harness.base.store.all(INDEX)).toHaveLength(harness.names.size)
  for (const name of harness.names) {
    const [key, row] = rowOf(name, 592)
    expect(Buffer.compare(harness.cache.table(groupOf(name)).get(key) as Uint8Array, row)).toBe(0)
  }
})

/** Counts the pages that the store reads from now on, and their entries. */
function countReads({ base: { store } }: IndexHarness): { pages: number; entries: number } {
  const reads = { pages: 0, entries: 0 }
  const view = store.view.bind(store)
  store.view = () => {
    const opened = view()
    const page: typeof opened.page = (range, limit, done) =>
      opened.page(range, limit, (fault, entries) => {
        reads.pages++
        reads.entries += entries.length
        done(fault, entries)
      })
    return { page, release: () => opened.release() }
  }
  return reads
}

test.each([
  { directoryBytes: 32 * 2 ** 20, pages: 1, entriesMax: 500 },
  { directoryBytes: 32 * 2 ** 10, pages: 4, entriesMax: 4 * 30 }
])('a directory of $directoryBytes bytes needs $pages pages for four nearby scans', (one) => {
  const names = Array.from({ length: 1_000 }, (_, i) => `k${1_000 + i}`)
  const harness = indexed('read ahead', names, { directoryBytes: one.directoryBytes })
  const reads = countReads(harness)
  for (const start of ['k1000', 'k1100', 'k1200', 'k1300']) {
    harness.compare(start, undefined, 10, false)
    harness.base.run(100)
  }
  expect(harness.compared).toBe(4)
  expect(reads.pages).toBe(one.pages)
  expect(reads.entries).toBeLessThanOrEqual(one.entriesMax)
})

test.each([false, true])(
  'the head of a queue is read once despite deletes; reverse: %s',
  (reverse) => {
    const names = Array.from({ length: 1_500 }, (_, i) => `q${reverse ? 9_999 - i : 1_000 + i}`)
    const harness = indexed('queue', names)
    const reads = countReads(harness)
    const [gte, lt] = dataSpan({ start: utf8('q'), end: undefined })
    const query = { range: { gte, lt, reverse }, limit: 1, part: 'whole' } as const
    const head = (): string | undefined => {
      const keys = harness.base.wait<FirstKeys | undefined>((done) =>
        harness.cache.readFirstKeys(GROUPS, query, done)
      )
      const key = keys?.rows[0]?.key
      return key && keyText(key.subarray(1))
    }
    for (const name of names.slice(0, 1_200)) harness.delete(name)
    expect(head()).toBe(names[1_200])
    reads.entries = 0
    for (const name of names.slice(1_200)) {
      expect(head()).toBe(name)
      harness.delete(name)
    }
    expect([head(), head()]).toEqual([undefined, undefined])
    expect(reads.entries).toBeLessThanOrEqual(3 * 302)
    // A key returns among the deleted ones, and stays when its change is no longer in memory.
    harness.put(names[7] as string)
    expect(head()).toBe(names[7])
    harness.base.flush()
    expect(head()).toBe(names[7])
  }
)
