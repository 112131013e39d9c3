import { expect, test } from 'vitest'
import type { StateWrite } from '../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { PROTOCOL_VERSION } from '../../../../../src/base/protocol/links/handshake.ts'
import { blockKey } from '../../../../../src/core/state/rows/row-keys.ts'
import { GroupCache } from '../../../../../src/core/storage/cache/group-cache.ts'
import type { GroupView, StateEntry } from '../../../../../src/core/storage/cache/group-view.ts'
import { DirectoryBudget } from '../../../../../src/core/storage/cache/key-directory.ts'
import { KeyFilterBudget } from '../../../../../src/core/storage/cache/key-filter.ts'
import { RecordCache } from '../../../../../src/core/storage/cache/record-cache.ts'
import {
  openRowMemory,
  ROW_MEMORY_LIMITS
} from '../../../../../src/core/storage/cache/row-memory.ts'
import { LargeRowSizes } from '../../../../../src/core/storage/compaction/stale-data.ts'
import { StoreNewer } from '../../../../../src/core/storage/errors.ts'
import {
  staleMarkerKey,
  stateKey,
  statePrefix
} from '../../../../../src/core/storage/layout/store-keys.ts'
import {
  SeparatedStore,
  VALUE_LIMITS
} from '../../../../../src/core/storage/values/separated-store.ts'
import { WriteBackCache } from '../../../../../src/core/storage/write-back-cache.ts'
import { SimulatedDisk } from '../../../../../src/testing/simulation/disk.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { SimulatedStore } from '../../../../../src/testing/simulation/state-store.ts'
import { asEntries, asText, CacheHarness } from './cache-harness.ts'

function pages(harness: CacheHarness, view: GroupView, limit: number): StateEntry[][] {
  const all: StateEntry[][] = []
  for (;;) {
    const page = harness.wait<readonly StateEntry[]>((done) =>
      view.next(limit, (_, entries) => done(entries.map(([key, value]) => [key, value])))
    )
    if (page.length === 0) return all
    all.push([...page])
  }
}

test('the unflushed blocks of the history are counted apart', () => {
  const harness = new CacheHarness('blocks')
  const table = harness.cache.table(1)
  harness.set(1, 'a', '1')
  for (const block of [0, 1]) table.set(blockKey(block), new Uint8Array(1_000))
  table.set(blockKey(0), undefined)
  expect(harness.cache.dirtyBlockBytes).toBe(1_000)
  harness.flush()
  table.set(blockKey(1), undefined)
  expect(harness.cache.dirtyBlockBytes).toBe(0)
})

test('reads see every write immediately, flushed or not', () => {
  const harness = new CacheHarness('reads')
  harness.set(1, 'a', '1')
  harness.set(2, 'a', '2')
  expect([harness.get(1, 'a'), harness.get(2, 'a'), harness.get(3, 'a')]).toEqual([
    '1',
    '2',
    undefined
  ])
  let flushed = false
  harness.cache.flush(() => {
    flushed = true
  })
  expect(harness.get(1, 'a')).toBe('1')
  harness.set(1, 'a', undefined)
  expect(harness.get(1, 'a')).toBeUndefined()
  harness.run(100)
  expect(flushed).toBe(true)
  expect([harness.get(1, 'a'), harness.get(2, 'a')]).toEqual([undefined, '2'])
  expect(harness.scan(1)).toEqual({ a: '1' })
  harness.flush()
  expect(harness.scan(1)).toEqual({})
})

test('a key that never reached the store gets no tombstone', () => {
  const { store, disk } = new CacheHarness('tombstones')
  const noFilters = { store, hashSeed: 0, missesMin: Infinity, bytesMax: 0, onFault: () => {} }
  const deps = {
    keyFilterBudget: new KeyFilterBudget(noFilters),
    directoryBudget: new DirectoryBudget(0),
    nodeKeys: { onChange: () => {}, clear: () => {} },
    cache: new RecordCache(0),
    rowMemory: openRowMemory(
      { reader: { salvage: () => undefined }, room: { flushBytes: 0 } },
      disk,
      {
        ...VALUE_LIMITS,
        ...ROW_MEMORY_LIMITS
      }
    ),
    isIntact: () => true,
    onDirty: () => {},
    onDamage: () => {},
    largeRowSizes: new LargeRowSizes()
  }
  const table = new GroupCache(1, {
    ...deps,
    store: new SeparatedStore(store, { disk, limits: VALUE_LIMITS, onFault: () => {} })
  })
  const key = utf8('job')
  const flush = (...values: (string | undefined)[]): number => {
    const batch: StateWrite[] = []
    for (const value of values) table.set(key, value === undefined ? undefined : utf8(value))
    table.freeze(batch)
    table.onFlushed()
    return batch.filter(({ value }) => value === undefined).length
  }
  table.get(key)
  expect(flush('new', undefined)).toBe(0)
  table.get(key)
  flush('stored')
  expect(flush('changed', undefined)).toBe(1)
  table.get(key)
  table.set(key, utf8('being flushed'))
  table.freeze([])
  table.set(key, undefined)
  table.onFlushed()
  expect(flush()).toBe(1)
})

test('a flush writes each dirty group', () => {
  const harness = new CacheHarness('dirty')
  harness.set(1, 'a', '1')
  harness.set(3, 'a', '3')
  harness.get(5, 'a')
  expect(harness.cache.dirtyGroups).toEqual([1, 3])
  harness.flush()
  expect(harness.cache.dirtyGroups).toEqual([])
  harness.crash()
  expect([harness.scan(1), harness.scan(3)]).toEqual([{ a: '1' }, { a: '3' }])
})

test('dirtyBytes tracks writes and is reset by a flush', () => {
  const harness = new CacheHarness('bytes')
  expect(harness.cache.dirtyBytes).toBe(0)
  harness.set(1, 'a', 'x'.repeat(1000))
  const large = harness.cache.dirtyBytes
  expect(large).toBeGreaterThan(1000)
  harness.set(1, 'a', 'x'.repeat(10))
  expect(harness.cache.dirtyBytes).toBe(large - 990)
  harness.flush()
  expect(harness.cache.dirtyBytes).toBe(0)
})

test('a flush without changes completes synchronously', () => {
  const harness = new CacheHarness('nothing')
  let done = false
  harness.cache.flush(() => {
    done = true
  })
  expect(done).toBe(true)
})

test('scan returns all keys with a prefix in order, across pages', () => {
  const harness = new CacheHarness('scan')
  for (let i = 0; i < 3000; i++) harness.set(1, `s${String(i).padStart(5, '0')}`, String(i))
  harness.set(1, 'r', 'before')
  harness.set(1, 't', 'behind')
  harness.set(2, 's', 'of another group')
  harness.flush()
  const found = Object.values(harness.scan(1, 's'))
  expect(found).toEqual(Array.from({ length: 3000 }, (_, i) => String(i)))
})

test('a snapshot shows only the state that was durable when it was taken', () => {
  const harness = new CacheHarness('snapshot')
  for (let i = 0; i < 10; i++) harness.set(1, `k${i}`, 'old')
  harness.flush()
  harness.set(1, 'k0', 'unflushed')
  const view = harness.cache.snapshot(1)
  harness.set(1, 'k5', undefined)
  harness.set(1, 'k9', 'new')
  harness.flush()
  const found = pages(harness, view, 3)
  expect(found.map((page) => page.length)).toEqual([3, 3, 3, 1])
  const expected = Object.fromEntries(Array.from({ length: 10 }, (_, i) => [`k${i}`, 'old']))
  expect(asText(found.flat())).toEqual(expected)
  view.release()
  view.release()
})

test('a received snapshot replaces the whole state', () => {
  const harness = new CacheHarness('receive')
  const old = { a: 'old', b: 'old' }
  for (const [key, value] of Object.entries(old)) harness.set(1, key, value)
  harness.flush()
  const table = harness.cache.table(1)
  const receiver = harness.cache.receive(1)
  expect(
    harness.wait((done) => receiver.put(asEntries({ b: 'new', c: 'new' }), done))
  ).toBeUndefined()
  harness.set(1, 'd', 'lost with the old state')
  expect(harness.scan(1)).toEqual(old)
  expect(harness.get(1, 'c')).toBeUndefined()
  receiver.put(asEntries({ meta: '7' }), () => {})
  expect(harness.wait((done) => receiver.finish([], done))).toBeUndefined()
  expect(harness.cache.dirtyGroups).toEqual([])
  const now = { b: 'new', c: 'new', meta: '7' }
  expect(harness.scan(1)).toEqual(now)
  expect(harness.get(1, 'd')).toBeUndefined()
  table.set(utf8('e'), utf8('later'))
  harness.flush()
  harness.run(1000)
  harness.crash()
  expect(harness.scan(1)).toEqual({ ...now, e: 'later' })
  // The old generation is gone. The version, the pointer and four entries remain.
  expect(harness.keys()).toHaveLength(6)
})

test('aborted and interrupted snapshots are cleaned up', () => {
  const harness = new CacheHarness('abort')
  harness.set(1, 'a', '1')
  harness.flush()
  const clean = harness.keys()
  const many = Object.fromEntries(Array.from({ length: 2000 }, (_, i) => [`k${i}`, 'x']))
  const aborted = harness.cache.receive(1)
  aborted.put(asEntries(many), () => {})
  aborted.abort()
  aborted.abort()
  const truncated = harness.cache.receive(1)
  harness.wait((done) => truncated.put(asEntries(many), done))
  expect(harness.keys().length).toBeGreaterThan(2000)
  harness.crash()
  // A snapshot that starts before the cleanup uses a new generation.
  const next = harness.cache.receive(1)
  harness.wait((done) => next.put(asEntries({ b: '2' }), done))
  next.abort()
  harness.run(10_000)
  expect(harness.keys()).toEqual(clean)
  expect(harness.scan(1)).toEqual({ a: '1' })
})

test('a snapshot never mixes with the remains of an earlier one', () => {
  const harness = new CacheHarness('leftover')
  harness.set(1, 'a', '1')
  harness.flush()
  const many = Object.fromEntries(Array.from({ length: 2000 }, (_, i) => [`k${i}`, 'x']))
  const truncated = harness.cache.receive(1)
  harness.wait((done) => truncated.put(asEntries(many), done))
  harness.crash()
  const next = harness.cache.receive(1)
  harness.wait((done) => next.put(asEntries({ b: '2', meta: '7' }), done))
  harness.wait((done) => next.finish([], done))
  expect(harness.scan(1)).toEqual({ b: '2', meta: '7' })
  harness.run(10_000)
  expect(harness.scan(1)).toEqual({ b: '2', meta: '7' })
})

test('a dropped group is empty and can be written again', () => {
  const harness = new CacheHarness('drop')
  harness.set(1, 'a', '1')
  harness.set(2, 'a', '2')
  harness.flush()
  const stored = (): readonly number[] =>
    harness.wait((done) => harness.cache.storedGroups((_, groups) => done(groups)))
  expect(stored()).toEqual([1, 2])
  harness.set(1, 'b', 'unflushed')
  expect(harness.wait((done) => harness.cache.drop([1], done))).toBeUndefined()
  expect([harness.get(1, 'a'), harness.get(1, 'b')]).toEqual([undefined, undefined])
  expect(stored()).toEqual([2])
  harness.run(1000)
  harness.crash()
  expect(harness.scan(1)).toEqual({})
  harness.set(1, 'c', 'back')
  harness.flush()
  harness.crash()
  expect(stored()).toEqual([1, 2])
  expect(harness.scan(1)).toEqual({ c: 'back' })
})

test('after a failed flush, later writes fail but reads still work', () => {
  const harness = new CacheHarness('fault')
  harness.set(1, 'a', '1')
  harness.store.failNextWrite()
  expect(harness.flush()).toBeDefined()
  expect(harness.get(1, 'a')).toBe('1')
  expect(harness.wait((done) => harness.cache.drop([1], done))).toBeDefined()
})

test('a failed background write is reported', () => {
  const harness = new CacheHarness('background')
  harness.set(1, 'a', '1')
  harness.flush()
  harness.wait((done) => harness.cache.drop([1], done))
  harness.store.failNextWrite()
  harness.run(1000)
  expect(harness.faults).toHaveLength(1)
})

test('a failed write while aborting a snapshot is reported', () => {
  const harness = new CacheHarness('given up')
  const receiver = harness.cache.receive(1)
  harness.store.failNextWrite()
  receiver.abort()
  harness.run(1000)
  expect(harness.faults).toHaveLength(1)
})

test('a store with a newer format throws StoreNewer', () => {
  const harness = new CacheHarness('newer')
  const key = Uint8Array.of(0, 0x76)
  const value = Uint8Array.of(PROTOCOL_VERSION + 1)
  harness.wait((done) => harness.store.write([{ key, value }], done))
  expect(() => harness.crash()).toThrow(StoreNewer)
})

test('an older build refuses a store that this one has opened or upgraded', () => {
  const harness = new CacheHarness('upgraded')
  const open = (version = 7): WriteBackCache =>
    new WriteBackCache(harness.store, { valueDisk: harness.disk, onFault: () => {}, version })
  harness.run(1000)
  expect(() => open(5)).toThrow(/version 6.*this one knows 5/)
  harness.cache.setVersion(7)
  harness.run(1000)
  open()
  harness.cache.setVersion(8)
  harness.run(1000)
  expect(open).toThrow(/version 8.*this one knows 7/)
  harness.cache.setVersion(7)
  harness.run(1000)
  expect(open).toThrow(StoreNewer)
})

test('close waits for a flush in progress', () => {
  const harness = new CacheHarness('close')
  const events: string[] = []
  harness.set(1, 'a', '1')
  harness.cache.flush(() => events.push('flushed'))
  harness.cache.close(() => events.push('closed'))
  harness.run(1000)
  expect(events).toEqual(['flushed', 'closed'])
})

test('a stale marker on the current generation is damage and deletes nothing', () => {
  const harness = new CacheHarness('corrupt marker')
  harness.set(1, 'a', '1')
  harness.flush()
  harness.wait((done) =>
    harness.store.write([{ key: staleMarkerKey(1, 0), value: Uint8Array.of() }], done)
  )
  harness.crash()
  harness.run(1_000)
  expect(harness.faults.map(({ isDamage }) => isDamage)).toEqual([true])
  expect(harness.get(1, 'a')).toBe('1')
})

test('a corrupt record is never returned', () => {
  const sim = new Simulator('corrupt record')
  const store = new SimulatedStore(sim, 'store')
  store.attach(sim.spawn('process'))
  const isIntact = (key: Uint8Array, record: Uint8Array): boolean => key.length === record.length
  const cache = new WriteBackCache(store, {
    valueDisk: new SimulatedDisk(sim, 'values'),
    onFault: () => {},
    isIntact
  })
  const write = (record: string): void => {
    store.write([{ key: stateKey(statePrefix(1, 0), utf8('key')), value: utf8(record) }], () => {})
    sim.runUntil(sim.now + 100)
  }
  sim.runUntil(100)
  write('corrupt')
  expect(() => cache.table(1).get(utf8('key'))).toThrow('partition 0 is damaged')
  write('abc')
  expect(cache.table(1).get(utf8('key'))).toEqual(utf8('abc'))
})
