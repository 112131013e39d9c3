import { describe, expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { blockKey } from '../../../../../src/core/state/rows/row-keys.ts'
import { StaleData } from '../../../../../src/core/storage/compaction/stale-data.ts'
import { encodeReference } from '../../../../../src/core/storage/layout/reference.ts'
import {
  liveBytesKey,
  stateKey,
  statePrefix,
  subKeyOf
} from '../../../../../src/core/storage/layout/store-keys.ts'
import { LocationCache } from '../../../../../src/core/storage/values/location-cache.ts'
import { VALUE_LIMITS } from '../../../../../src/core/storage/values/separated-store.ts'
import { countLookups, numbers, put, recordOf } from './records.ts'
import { filled, keyOf, SeparatedHarness } from './store-harness.ts'

const limits = { ...VALUE_LIMITS, valueFileBytes: 10_000 }

describe('medium values', () => {
  test('value files get a record of 512 bytes, but no smaller one and no other row', () => {
    const harness = new SeparatedHarness('sizes', { limits })
    harness.set({ medium: filled('m', 512), small: filled('s', 511) })
    harness.write([{ key: stateKey(statePrefix(1, 0), utf8('s')), value: new Uint8Array(4_000) }])
    expect(harness.diskBytes).toBe(512)
  })

  test('gets, overwrites and moves of known keys look up no row', () => {
    const harness = new SeparatedHarness('lookups', { limits })
    put(harness, numbers(100), 'old')
    const lookups = countLookups(harness)
    const changed = numbers(100).filter((i) => i % 5 > 0)
    put(harness, changed, 'new')
    harness.collect()
    expect(harness.diskBytes).toBeLessThan(125_000)
    for (const i of numbers(100)) {
      const key = keyOf(`${i}`)
      expect(harness.store.get(key)).toEqual(recordOf(key, i % 5 > 0 ? 'new' : 'old'))
    }
    expect(lookups()).toBe(0)
  })

  test('a small value or a delete replaces a known location, also without a hint', () => {
    const harness = new SeparatedHarness('replaced', { limits })
    put(harness, [0, 1], 'old')
    const small = recordOf(keyOf('0'), 'new', 10)
    harness.write([
      { key: keyOf('0'), value: small },
      { key: keyOf('1'), value: undefined }
    ])
    expect([harness.store.get(keyOf('0')), harness.store.get(keyOf('1'))]).toEqual([
      small,
      undefined
    ])
  })

  test('a cold store fetches the rows that a batch deletes unread, and blocks in a page', () => {
    const harness = new SeparatedHarness('cold', { limits })
    const block = stateKey(statePrefix(1, 0), blockKey(1))
    put(harness, [0], 'old')
    harness.write([{ key: block, value: utf8(filled('block')) }])
    harness.crash()
    Object.assign(harness.rows.pageCache, { readMs: 5, isRecording: true })
    harness.write([{ key: keyOf('0'), value: undefined }])
    expect(harness.rows.pageCache.blockingReads).toEqual([])
    expect(Object.values(harness.content())).toEqual([filled('block')])
    expect(harness.rows.pageCache.blockingReads).toEqual([])
  })

  test('a cold page fetches the neighbouring values of each file together', () => {
    const harness = new SeparatedHarness('runs', { limits })
    put(harness, numbers(30), 'old')
    const { disk, rows } = harness
    const prefetch = disk.prefetch.bind(disk)
    const lengths: number[] = []
    disk.prefetch = (name, offset, length, done) => {
      lengths.push(length)
      prefetch(name, offset, length, done)
    }
    Object.assign(rows.pageCache, { readMs: 5, isRecording: true })
    expect(Object.keys(harness.content(undefined, 100))).toHaveLength(30)
    expect(lengths).toEqual([10_000, 10_000, 10_000])
    expect(rows.pageCache.blockingReads).toEqual([])
  })

  test('a cold collection and busy callers share the disk, so that neither waits long', () => {
    const large = { ...VALUE_LIMITS, valueFileBytes: 500_000 }
    const harness = new SeparatedHarness('shared disk', { limits: large })
    put(harness, numbers(500), 'old')
    put(harness, numbers(250), 'new')
    harness.crash()
    const { rows, sim } = harness
    rows.pageCache.readMs = 0.001
    // The disk serves one lookup per millisecond, in order.
    const { timers } = sim.spawn('disk')
    const prefetch = rows.prefetch.bind(rows)
    let freeAt = 0
    rows.prefetch = (key, done) => {
      freeAt = Math.max(freeAt, sim.now) + 1
      timers.after(freeAt - sim.now, () => prefetch(key, done))
    }
    const longest = { read: 0, write: 0 }
    const read = (startedAt: number): void =>
      rows.prefetch(keyOf('other'), () => {
        longest.read = Math.max(longest.read, sim.now - startedAt)
        read(sim.now)
      })
    for (let i = 0; i < 64; i++) read(sim.now)
    for (let i = 0; i < 30; i++) {
      harness.collect(100)
      const startedAt = sim.now
      expect(harness.write([{ key: keyOf('small'), value: utf8('v') }])).toBeUndefined()
      longest.write = Math.max(longest.write, sim.now - startedAt)
    }
    expect(harness.diskBytes).toBe(500_000)
    expect(longest.write).toBeLessThan(800)
    expect(longest.read).toBeLessThan(200)
  })

  test('the head of a value needs no value file', () => {
    const harness = new SeparatedHarness('head', { limits })
    put(harness, [0], 'old')
    harness.crash()
    harness.disk.corrupt('value-0000000001.data', 0, 1_000)
    const head = recordOf(keyOf('0'), 'old').slice(0, 40)
    expect(harness.store.reader.getHead(keyOf('0'), () => true)).toMatchObject({
      head,
      length: 1_000
    })
    expect(() => harness.store.reader.getHead(keyOf('0'), () => false)).toThrow('simulated fault')
  })
})

describe('live bytes', () => {
  function withGarbage(seed: string): SeparatedHarness {
    const harness = new SeparatedHarness(seed, { limits })
    put(harness, numbers(100), 'old')
    put(harness, [3, 14, 15, 92], 'new')
    harness.crash()
    return harness
  }

  test('a restart knows the garbage at once, and looks up no row', () => {
    const harness = withGarbage('restart')
    const lookups = countLookups(harness)
    expect(harness.store.garbageBytes).toBe(4_000)
    harness.collect()
    expect(lookups()).toBe(0)
  })

  test('a file with a damaged record is measured', () => {
    const harness = withGarbage('damage')
    const key = liveBytesKey(2)
    harness.rows.alter([
      { key, value: harness.rows.get(key)?.map((byte, i) => byte ^ +(i === 12)) }
    ])
    harness.crash()
    expect(harness.store.garbageBytes).toBe(2_000)
    harness.collect()
    expect(harness.store.garbageBytes).toBe(4_000)
  })

  test('a file with many values is measured less often', () => {
    const harness = new SeparatedHarness('often', { limits: VALUE_LIMITS })
    put(harness, numbers(10_000), 'v')
    harness.crash()
    const lookups = countLookups(harness)
    harness.collect(190_000)
    expect(lookups()).toBe(10_000)
    harness.collect(30_000)
    expect(lookups()).toBe(20_000)
  })

  test('a file is measured correctly while its values are overwritten', () => {
    const harness = new SeparatedHarness('measure', { limits: VALUE_LIMITS })
    const value = new Uint8Array(VALUE_LIMITS.largeValueBytes)
    const write = (names: readonly number[]): unknown =>
      harness.write(names.map((i) => ({ key: keyOf(`${10_000 + i}`), value })))
    write(numbers(1_100))
    harness.crash()
    harness.collect(100)
    write([0, 1, 1_099])
    harness.collect(500)
    expect(harness.store.garbageBytes).toBe(3 * value.length)
  })
})

test('with too much garbage, a step moves as many values as a flush writes', () => {
  const harness = new SeparatedHarness('saturated', {
    limits: { ...VALUE_LIMITS, valueFileBytes: 4_000_000 }
  })
  const { rows, store } = harness
  put(harness, numbers(16_000), 'first')
  store.tick(0, 'ok')
  const deleted = numbers(16_000).filter((i) => i % 5 < 3)
  harness.write(deleted.map((i) => ({ key: keyOf(`${i}`), value: undefined })))
  const write = rows.write.bind(rows)
  const moved: number[] = []
  rows.write = (batch, done) => {
    moved.push(batch.filter(({ key }) => key[0] !== 0).length)
    write(batch, done)
  }
  store.tick(5_000, 'ok')
  harness.run(1_000)
  expect(Math.max(...moved)).toBeGreaterThan(1_000)
})

test('a view that keeps emptied files is asked to hurry', () => {
  const harness = new SeparatedHarness('held', { limits })
  put(harness, numbers(40), 'first')
  const view = harness.store.view()
  put(harness, numbers(40), 'second')
  harness.collect()
  expect(harness.store.isHeldUp).toBe(true)
  view.release()
  harness.collect()
  expect(harness.store.isHeldUp).toBe(false)
})

test('values in files count as changed bytes, so that a busy node starts no compaction', () => {
  const [stale, key] = [new StaleData(), keyOf('a')]
  const value = encodeReference(key, recordOf(key, 'a'), {
    file: 1,
    offset: 0,
    length: 1_000,
    checksum: 0
  })
  stale.onWritten([{ key, value }])
  expect(stale.changedBytes).toBeGreaterThan(1_000)
})

describe('the location cache', () => {
  const open = (bytesMax: number, last = 7): LocationCache =>
    new LocationCache({ bytesMax, hashSeed: 1, lastFile: () => last })
  const locationOf = (i: number) => ({
    file: 1 + (i % 7),
    offset: 1_000 * i,
    length: 512 + (i % 99)
  })

  function fill(cache: LocationCache, count: number): number {
    for (const i of numbers(count)) cache.update(keyOf(`${i}`), locationOf(i))
    const found = numbers(count).filter((i) => cache.find(keyOf(`${i}`)) !== undefined)
    expect(found.map((i) => cache.find(keyOf(`${i}`)))).toEqual(found.map(locationOf))
    return found.length
  }

  test('it keeps every key while it has memory, and then a bounded number', () => {
    expect(fill(open(2 ** 20), 5_000)).toBe(5_000)
    expect(fill(open(12 * 1_024), 5_000)).toBe(1_024)
  })

  test('groups that grow together share the memory', () => {
    const cache = open(8 * 1_350 * 12)
    const keys = numbers(8 * 1_200).map((i) => keyOf(`${i}`, 1 + (i % 8)))
    for (const key of keys) cache.update(key, locationOf(1))
    expect(keys.filter((key) => cache.find(key)).length).toBeGreaterThan(0.99 * keys.length)
  })

  test('it finds files whose number does not fit into an entry', () => {
    const cache = open(1_000, 2 ** 20 + 5)
    const location = { file: 2 ** 20 - 3, offset: 2 ** 26 - 1, length: 2 ** 19 - 1 }
    cache.update(keyOf('a'), location)
    expect(cache.find(keyOf('a'))).toEqual(location)
  })

  test.each([{ offset: 2 ** 26 }, { length: 2 ** 19 }])('%o only removes the old entry', (big) => {
    const cache = open(1_000)
    cache.update(keyOf('a'), locationOf(1))
    cache.update(keyOf('a'), { ...locationOf(2), ...big })
    expect(cache.find(keyOf('a'))).toBeUndefined()
  })

  test('a snapshot that arrives does not change the locations of the current state', () => {
    const cache = open(1_000)
    const arriving = stateKey(statePrefix(1, 1), subKeyOf(keyOf('a')))
    cache.update(keyOf('a'), locationOf(1))
    cache.update(arriving, locationOf(2))
    expect([cache.find(keyOf('a')), cache.find(arriving)]).toEqual([locationOf(1), undefined])
    cache.onRead(arriving, locationOf(2))
    expect([cache.find(keyOf('a')), cache.find(arriving)]).toEqual([undefined, locationOf(2)])
  })
})

const keysIn = (group: number, count: number, generation = 0): Uint8Array[] =>
  numbers(count).map((i) => stateKey(statePrefix(group, generation), utf8(`k${i}`)).slice())

function putKeys(harness: SeparatedHarness, keys: readonly Uint8Array[], length = 520): void {
  harness.write(keys.map((key) => ({ key, value: recordOf(key, 'v', length), wasStored: false })))
}

test('lookups fill the cache although a move has touched the replaced generation', () => {
  const harness = new SeparatedHarness('generations', { limits: VALUE_LIMITS })
  const { reader } = harness.store
  const keys = keysIn(1, 200, 1)
  putKeys(harness, keys)
  harness.store.forgetLocations(1)
  putKeys(harness, keysIn(1, 1))
  for (const key of keys) reader.get(key)
  expect(keys.filter((key) => reader.hasLocation(key))).toHaveLength(keys.length)
})

test.each([100, 992])('the live bytes of a record of %i cover all that it stores', (length) => {
  const harness = new SeparatedHarness('live', { limits })
  const key = keyOf('a')
  putKeys(harness, [key], length)
  expect(harness.store.storedBytesOf(subKeyOf(key), recordOf(key, 'v', length))).toBe(
    key.length + (harness.rows.get(key)?.length ?? 0) + harness.diskBytes
  )
})
