import { isDeepStrictEqual } from 'node:util'
import { describe, expect, test } from 'vitest'
import { isOutOfSpace } from '../../../../../src/base/platform/disk.ts'
import { type StateView, ViewExpired } from '../../../../../src/base/platform/state-store.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { StateDamaged } from '../../../../../src/core/state/rows/damage.ts'
import { REFERENCE_BYTES } from '../../../../../src/core/storage/layout/reference.ts'
import {
  ALL_STATES,
  GROUP_POINTER,
  groupRange,
  pointerKey,
  prefixRange
} from '../../../../../src/core/storage/layout/store-keys.ts'
import { VALUE_LIMITS } from '../../../../../src/core/storage/values/separated-store.ts'
import { filled, keyOf, LIMITS, SeparatedHarness } from './store-harness.ts'

type Content = Record<string, string>

const INDEX = prefixRange(utf8('\0i'))
const FIRST_FILE = 'value-0000000001.data'
const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i)
const contentOf = (count: number, length = 1_000): Content =>
  Object.fromEntries(numbers(count).map((i) => [`${1_000 + i}`, filled(`v${i}`, length)]))
const deletesOf = (names: readonly string[]): Record<string, undefined> =>
  Object.fromEntries(names.map((name) => [name, undefined]))

/** The first file is full, and only `a` is still live in it. */
function withGarbage(seed: string): SeparatedHarness {
  const harness = new SeparatedHarness(seed)
  harness.set({ a: filled('a'), b: filled('b'), c: filled('c'), d: filled('d') })
  harness.set(deletesOf(['b', 'c', 'd']))
  return harness
}

describe('writes', () => {
  test('only large values go to value files', () => {
    const harness = new SeparatedHarness('sizes')
    const content = { large: filled('l', 100), small: filled('s', 99) }
    harness.set(content)
    expect(harness.diskBytes).toBe(100)
    expect(harness.rows.get(keyOf('large'))).toHaveLength(REFERENCE_BYTES)
    expect(harness.content()).toEqual(content)
  })

  test('a value that looks like a reference is read as it was written', () => {
    const harness = new SeparatedHarness('lookalike')
    harness.set({ a: filled('a') })
    const value = harness.rows.get(keyOf('a'))
    harness.write([{ key: keyOf('a'), value }])
    expect(harness.store.get(keyOf('a'))).toEqual(value)
  })

  test('the last write of a batch to a key wins, whatever its size', () => {
    const harness = new SeparatedHarness('order')
    const values = [undefined, 's', filled('x'), filled('y')]
    const pairs = values.flatMap((first) => values.map((second) => [first, second] as const))
    harness.write(
      pairs.flatMap((pair, i) => pair.flatMap((value) => harness.batchOf({ [i]: value })))
    )
    expect(pairs.map((_, i) => harness.get(`${i}`))).toEqual(pairs.map(([, second]) => second))
  })

  test.each<[string, (harness: SeparatedHarness) => void]>([
    ['append', ({ disk }) => disk.failNextAppend()],
    ['sync', ({ disk }) => disk.failNextSync()]
  ])('a failed %s fails this write and all later ones, and a restart recovers', (name, fail) => {
    const harness = new SeparatedHarness(name)
    harness.set({ a: filled('a') })
    fail(harness)
    expect(harness.set({ a: filled('b') })).toBeDefined()
    expect(harness.set({ b: 'small' })).toBeDefined()
    harness.crash(false)
    harness.set({ c: filled('c') })
    expect(harness.disk.list()).toHaveLength(2)
    harness.crash()
    expect(harness.content()).toEqual({ a: filled('a'), c: filled('c') })
  })

  test('a full disk is reported as such, and changes nothing', () => {
    const harness = new SeparatedHarness('full')
    harness.disk.bytesMax = 1_500
    expect(isOutOfSpace(harness.set({ a: filled('a'), b: filled('b') }))).toBe(true)
    harness.crash(false)
    harness.level = 'full'
    harness.collect()
    expect([harness.content(), harness.diskBytes]).toEqual([{}, 0])
  })
})

describe('reads', () => {
  test('a scan of large values reads each reference about once', () => {
    const harness = new SeparatedHarness('scan', { limits: VALUE_LIMITS })
    const content = contentOf(150, 64 * 1024)
    harness.set(content)
    let rowCount = 0
    const view = harness.rows.view.bind(harness.rows)
    harness.rows.view = (): StateView => {
      const rows = view()
      const page: StateView['page'] = (range, limit, done) =>
        rows.page(range, limit, (fault, entries) => {
          rowCount += entries.length
          done(fault, entries)
        })
      return { ...rows, page }
    }
    expect(isDeepStrictEqual(harness.content(undefined, 512), content)).toBe(true)
    expect(rowCount).toBeLessThan(200)
  })

  test('a reader that needs only the head of a value reads no file', () => {
    const harness = new SeparatedHarness('heads')
    harness.set({ a: filled('a'), b: filled('b'), c: 'small' })
    harness.disk.corrupt(FIRST_FILE, 0, 1_000)
    const range = { ...ALL_STATES, isHeadEnough: (head: Uint8Array) => head[0] === 0x61 }
    const entries = harness.page(harness.store.view(), range, 10)
    expect(entries.map(([, value, part]) => [utf8Text(value.subarray(0, 40)), part])).toEqual([
      [filled('a', 40), 'head'],
      [filled('b', 40), undefined],
      ['small', undefined]
    ])
  })

  test('estimates include the values of the range, also after a restart', () => {
    const harness = new SeparatedHarness('estimate')
    harness.set(contentOf(20))
    harness.set(contentOf(5), 2)
    harness.set({ 1000: undefined }, 2)
    const rowBytes = keyOf('1000').length + REFERENCE_BYTES
    const ranges = [groupRange(1), groupRange(2), { gte: keyOf('1003'), lt: keyOf('1010') }]
    const counts = (): number[] => ranges.map((one) => harness.estimate(one) / (1_000 + rowBytes))
    expect(counts()).toEqual([20, 4, 7])
    harness.crash()
    harness.collect()
    expect(counts()).toEqual([20, 4, 7])
  })

  test('a part of a group with too many rows to count gets its share of the values', () => {
    const harness = new SeparatedHarness('share', { limits: { ...LIMITS, valueFileBytes: 1e6 } })
    harness.set(contentOf(3_000, 100))
    const part = harness.estimate({ gte: keyOf('1000'), lt: keyOf('3000') })
    expect(part / harness.estimate(groupRange(1))).toBeCloseTo(2 / 3)
  })
})

describe('damage', () => {
  test.each<[string, (harness: SeparatedHarness) => void]>([
    ['a flipped bit', ({ disk }) => disk.flipBit(FIRST_FILE, 8 * 1_500)],
    ['a bad sector', ({ disk }) => disk.corrupt(FIRST_FILE, 1_500, 1_501)],
    ['a truncated file', ({ disk }) => disk.truncateAtRest(FIRST_FILE, 1_999)],
    [
      "another key's reference",
      (harness) => {
        const write = { key: keyOf('b', 2), value: harness.rows.get(keyOf('a')) }
        harness.wait((done) => harness.rows.write([write], done))
      }
    ]
  ])('%s damages only the group of the value', (name, damage) => {
    const harness = new SeparatedHarness(name)
    harness.set({ a: filled('a') })
    harness.set({ b: filled('b') }, 2)
    damage(harness)
    expect(() => harness.get('b', 2)).toThrow(StateDamaged)
    expect(harness.faults).toMatchObject([{ group: 2 }])
    expect(() => harness.page(harness.store.view(), groupRange(2), 9)).toThrow(StateDamaged)
    expect(harness.page(harness.store.view(), groupRange(1), 9)).toHaveLength(1)
  })

  test('a lost file damages its groups, although a new file gets its name', () => {
    const harness = new SeparatedHarness('lost')
    harness.set({ a: filled('a') })
    harness.disk.remove(FIRST_FILE)
    harness.crash(false)
    expect(() => harness.get('a')).toThrow(StateDamaged)
    harness.set({ b: filled('b') }, 2)
    expect(() => harness.get('a')).toThrow(StateDamaged)
    harness.write([{ key: keyOf('a'), value: undefined }])
    harness.collect()
    expect(harness.get('b', 2)).toBe(filled('b'))
  })

  test('the collector reports a damaged value, and keeps its file until the row is gone', () => {
    const harness = withGarbage('collect damage')
    harness.disk.flipBit(FIRST_FILE, 0)
    harness.collect()
    expect(harness.faults).toMatchObject([{ group: 1 }])
    expect(harness.disk.list()).toEqual([FIRST_FILE])
    harness.write([{ key: keyOf('a'), value: undefined, replacedBytes: REFERENCE_BYTES }])
    harness.collect()
    expect(harness.disk.list()).toEqual([])
  })

  test('the collector does not report damage in a replaced copy of a state', () => {
    const harness = withGarbage('stale damage')
    harness.write([
      { key: pointerKey(1), value: GROUP_POINTER.encode({ generation: 1, live: true }) }
    ])
    harness.disk.flipBit(FIRST_FILE, 0)
    harness.collect()
    expect(harness.faults).toEqual([])
  })
})

describe('garbage', () => {
  test('deletes return their space, also if the process ends first', () => {
    const harness = new SeparatedHarness('space')
    const content = contentOf(100)
    harness.set(content)
    const names = Object.keys(content)
    harness.set(deletesOf(names.filter((_, i) => i % 4 > 0)))
    harness.crash()
    harness.collect(5_000)
    expect(harness.diskBytes).toBeLessThanOrEqual(25_000 * 1.2 + 500)
    expect(harness.store.garbageBytes).toBe(harness.diskBytes - 25_000)
    expect(Object.values(harness.content())).toEqual(numbers(25).map((i) => filled(`v${4 * i}`)))
    harness.set(deletesOf(names))
    harness.collect(5_000)
    expect([harness.disk.list(), harness.rows.all(INDEX)]).toEqual([[], []])
  })

  test('a value is collected although its overwrite did not tell its size', () => {
    const harness = new SeparatedHarness('no hint')
    harness.set({ a: filled('a') })
    harness.collect()
    harness.write([{ key: keyOf('a'), value: utf8('small') }])
    harness.collect(62_000)
    expect([harness.get('a'), harness.disk.list(), harness.rows.all(INDEX)]).toEqual([
      'small',
      [],
      []
    ])
  })

  test('the collector does not bring back a value whose row has moved on to another file', () => {
    const harness = withGarbage('other file')
    harness.write([{ key: keyOf('a'), value: utf8('small') }])
    harness.set({ a: filled('new') })
    harness.collect()
    expect([harness.get('a'), harness.diskBytes]).toEqual([filled('new'), 1_000])
  })

  test('an overwrite at any moment of a move wins', () => {
    for (let delayMs = 0; delayMs < 12; delayMs += 0.25) {
      const harness = withGarbage(`race ${delayMs}`)
      harness.tick()
      harness.run(delayMs)
      harness.set({ a: 'new' })
      harness.collect(500)
      expect(harness.get('a')).toBe('new')
    }
  })

  test('a file stays until the views that may need it have ended', () => {
    const harness = withGarbage('views')
    const early = harness.store.view(ALL_STATES)
    harness.collect()
    const late = harness.store.view(ALL_STATES)
    expect(harness.content(early)).toEqual({ a: filled('a') })
    harness.collect()
    expect(harness.diskBytes).toBe(1_000)
    expect(harness.content(late)).toEqual({ a: filled('a') })
  })

  test('on a low disk, a view keeps its files, and no value is moved out of them', () => {
    const harness = withGarbage('kept')
    const view = harness.store.view(ALL_STATES)
    const { diskBytes } = harness
    harness.level = 'low'
    harness.collect()
    expect([harness.diskBytes, harness.store.isHeldUp]).toEqual([diskBytes, true])
    harness.set({ a: filled('b') })
    harness.collect()
    expect(harness.content(view)).toEqual({ a: filled('a') })
    harness.collect()
    expect(harness.diskBytes).toBe(1_000)
  })

  test('on a full disk, a view that waits between pages expires instead', () => {
    const harness = withGarbage('expiry')
    const view = harness.store.view(ALL_STATES)
    harness.collect()
    harness.level = 'full'
    harness.rows.delayMs = 500
    let result: unknown = 'pending'
    view.page(ALL_STATES, 1, (fault) => {
      result = fault
    })
    harness.collect(1_000)
    expect([result, harness.diskBytes]).toEqual([undefined, 1_000])
    expect(() => harness.content(view)).toThrow(ViewExpired)
  })

  test('a full disk moves no value, but files without live values are deleted', () => {
    const harness = withGarbage('no room')
    harness.set(contentOf(4))
    harness.set(deletesOf(Object.keys(contentOf(4))))
    harness.disk.bytesMax = harness.diskBytes
    harness.level = 'full'
    harness.collect()
    expect([harness.disk.list(), harness.faults]).toEqual([[FIRST_FILE], []])
  })

  test('steady overwrites write each byte less than 1.5 times', () => {
    const limits = { ...LIMITS, valueFileBytes: 100_000 }
    const harness = new SeparatedHarness('amplification', { limits })
    const random = harness.sim.random.fork('keys')
    const value = new Uint8Array(10_000)
    const open = harness.disk.open.bind(harness.disk)
    let writtenBytes = 0
    harness.disk.open = (name) => {
      const file = open(name)
      const append = (bytes: Uint8Array): void => {
        writtenBytes += bytes.length
        file.append(bytes)
      }
      return { ...file, append }
    }
    let putBytes = 0
    for (let tick = 0; tick < 250; tick++) {
      if (tick === 120) writtenBytes = putBytes = 0
      const names = new Set(numbers(20).map(() => `${random.below(400)}`))
      harness.write([...names].map((name) => ({ key: keyOf(name), value })))
      putBytes += names.size * value.length
      harness.collect(100)
    }
    expect(writtenBytes / putBytes).toBeLessThan(1.5)
    expect(harness.diskBytes).toBeLessThan(2.3 * 400 * value.length)
  })
})

test('random writes, views, collections and crashes lose nothing and leave no garbage', () => {
  for (let seed = 0; seed < 40; seed++) {
    const harness = new SeparatedHarness(`random ${seed}`)
    const random = harness.sim.random.fork('test')
    let model: Content = {}
    let views: (readonly [StateView, Content])[] = []
    for (let step = 0; step < 60; step++) {
      const changes: Record<string, string | undefined> = {}
      for (let i = random.below(6); i >= 0; i--) {
        const length = [0, 20, 100, 900, 2_500][random.below(5)]
        changes[random.below(12)] = length ? filled(`${step}`, length) : undefined
      }
      const next = JSON.parse(JSON.stringify({ ...model, ...changes })) as Content
      if (random.below(4) === 0) views.push([harness.store.view(ALL_STATES), model])
      harness.tick()
      harness.run(random.below(8))
      if (random.below(4) > 0) {
        expect(harness.set(changes)).toBeUndefined()
        model = next
        const [view, seen] = (random.below(3) === 0 && views.shift()) || []
        if (view !== undefined) expect(harness.content(view)).toEqual(seen)
        continue
      }
      let isDone = false
      harness.store.write(harness.batchOf(changes), () => {
        isDone = true
      })
      harness.run(random.below(40) / 4)
      harness.crash(random.below(3) > 0)
      views = []
      const found = harness.content()
      expect(isDone ? [next] : [model, next]).toContainEqual(found)
      model = found
    }
    for (const [view, seen] of views) expect(harness.content(view)).toEqual(seen)
    harness.set(deletesOf(Object.keys(model)))
    harness.collect()
    expect(harness.diskBytes).toBeLessThanOrEqual(LIMITS.valueFileBytes / 8)
    expect([harness.rows.all(INDEX), harness.faults]).toEqual([[], []])
  }
})
