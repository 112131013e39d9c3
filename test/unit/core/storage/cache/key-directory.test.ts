import { expect, test } from 'vitest'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import type { KeyRange } from '../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  DirectoryBudget,
  KeyDirectory
} from '../../../../../src/core/storage/cache/key-directory.ts'
import type { Slot } from '../../../../../src/core/storage/cache/record-cache.ts'
import { keyText } from '../../../../../src/core/storage/structures/key-text.ts'
import { scaled } from '../../../../scale.ts'

const VALUE = utf8('value')
const LARGE = utf8('large')
const nameOf = (n: number): string => String(n).padStart(5, '0')
const rangeOf = (from: number, to: number, reverse = false): KeyRange => ({
  gte: utf8(nameOf(from)),
  lt: utf8(nameOf(to)),
  reverse
})

function within(names: Iterable<string>, { gte, lt, reverse }: KeyRange): string[] {
  const [from, to] = [keyText(gte), keyText(lt)]
  const found = [...names].filter((name) => name >= from && name < to).sort()
  return reverse ? found.reverse() : found
}

/** A directory beside the set of keys that it must show. */
class Model {
  readonly budget: DirectoryBudget
  readonly directory: KeyDirectory
  readonly names = new Set<string>()
  #stored: readonly string[] = []
  #slots = new Map<string, Slot>()

  constructor(bytesMax: number) {
    this.budget = new DirectoryBudget(bytesMax)
    this.directory = new KeyDirectory(this.budget, ({ value }) => value !== LARGE)
  }

  write(n: number, value: Uint8Array | undefined): void {
    const name = nameOf(n)
    const slot = this.#slots.getOrInsert(name, { group: 1, key: utf8(name) } as Slot)
    slot.value = value
    if (value === undefined) this.names.delete(name)
    else this.names.add(name)
    this.directory.unflushed.add(slot)
    this.directory.onChange(slot)
  }

  flush(): void {
    this.#stored = [...this.names]
    this.#slots = new Map()
    this.directory.onFlushed([])
  }

  /** As a snapshot does. */
  replace(names: readonly string[]): void {
    this.names.clear()
    for (const name of names) this.names.add(name)
    this.flush()
    this.directory.clear()
  }

  /** Reads a page of the store now. The returned function delivers it. */
  read(range: KeyRange, limit = Infinity): () => void {
    const endFill = this.directory.beginFill(range)
    const found = within(this.#stored, range)
    const omitted = found[limit]
    const next = omitted === undefined ? undefined : utf8(omitted + (range.reverse ? '\0' : ''))
    const keys = found.slice(0, limit).map((text) => ({ text, group: 1 }))
    return () => endFill(keys, next)
  }

  knows(range: KeyRange): boolean {
    return this.directory.knownStart(range, Infinity).isWhole
  }
}

test.each([
  { keyCount: 40, bytesMax: 2_000 },
  { keyCount: 40, bytesMax: Infinity },
  { keyCount: 1_200, bytesMax: 40_000 },
  { keyCount: 1_200, bytesMax: Infinity }
])('known keys are current, although writes and flushes overtake reads: %o', (shape) => {
  const { keyCount, bytesMax } = shape
  const random = seededRandom(`directory ${keyCount} ${bytesMax}`)
  const model = new Model(bytesMax)
  const reads: (() => void)[] = []
  let hits = 0
  const steps = scaled(600, 30_000)
  for (let step = 0; step < steps; step++) {
    const from = random.below(keyCount)
    const range = rangeOf(from, from + random.below(keyCount - from + 1), random.below(2) === 0)
    const limit = random.below(2) === 0 ? random.below(4) : random.below(keyCount)
    const { keys, rest, isWhole } = model.directory.knownStart(range, limit)
    const found = [...keys.map(({ text }) => text), ...within(model.names, rest)]
    expect(found.join()).toBe(within(model.names, range).join())
    expect(keys.length).toBeLessThanOrEqual(limit)
    expect(isWhole).toBe(keyText(rest.gte) >= keyText(rest.lt))
    if (keys.length > 0) hits++
    reads.push(model.read(random.below(2) === 0 ? range : rest, 1 + limit))
    // Stretches of puts and of deletes split runs and empty them.
    const [start, value] = [random.below(keyCount), random.below(2) === 0 ? VALUE : undefined]
    const count = random.below(8) === 0 ? random.below(keyCount / 2) : 1
    for (let n = start; n < Math.min(keyCount, start + count); n++) model.write(n, value)
    if (random.below(50) === 0) model.write(random.below(keyCount), LARGE)
    if (random.below(4) === 0) model.flush()
    if (random.below(100) === 0) model.replace([...model.names].filter(() => random.below(2) === 0))
    while (reads.length > 0 && random.below(2) === 0)
      reads.splice(random.below(reads.length), 1)[0]?.()
  }
  expect(hits).toBeGreaterThan(steps / 5)
  model.directory.clear()
  expect(model.budget.bytes).toBe(0)
})

test('a range that is read often outlasts many that are read once', () => {
  const model = new Model(20_000)
  const hot = rangeOf(0, 1)
  let misses = 0
  for (let n = 10; n < 4_000; n += 2) {
    if (!model.knows(hot)) {
      misses++
      model.read(hot)()
    }
    model.read(rangeOf(n, n + 1))()
    expect(model.budget.bytes).toBeLessThan(21_000)
  }
  expect(misses).toBeLessThan(40)
  expect([model.knows(rangeOf(10, 11)), model.knows(rangeOf(3_980, 3_981))]).toEqual([false, true])
})

test('a growing range stays known only while it is read', () => {
  const model = new Model(Infinity)
  model.read(rangeOf(0, 99_999))()
  for (let n = 0; n < 2_000; n++) {
    model.write(n, VALUE)
    if (n % 100 === 0) expect(model.knows(rangeOf(n, 99_999))).toBe(true)
  }
  const { bytes } = model.budget
  for (let n = 2_000; n < 10_000; n++) model.write(n, VALUE)
  expect(model.budget.bytes).toBeLessThan(1.2 * bytes)
})

test('a drained queue leaves one empty run', () => {
  const model = new Model(Infinity)
  const all = rangeOf(0, 99_999)
  model.read(all)()
  const { bytes } = model.budget
  for (let n = 0; n < 1_000; n++) model.write(n, VALUE)
  model.flush()
  model.read(all)()
  for (let n = 0; n < 1_000; n++) model.write(n, undefined)
  expect([model.knows(all), model.budget.bytes]).toEqual([true, bytes])
})

test('a key that is not admitted ends what is known, also during a read', () => {
  const model = new Model(Infinity)
  model.read(rangeOf(0, 9))()
  const deliver = model.read(rangeOf(0, 9))
  model.write(5, LARGE)
  expect(model.knows(rangeOf(5, 6))).toBe(false)
  deliver()
  expect([model.knows(rangeOf(0, 5)), model.knows(rangeOf(5, 6))]).toEqual([true, false])
})

test('a copy of a key in a damaged group does not hide the key', () => {
  const model = new Model(Infinity)
  const groups = () => model.directory.knownStart(rangeOf(0, 9), 1).keys.map(({ group }) => group)
  model.directory.beginFill(rangeOf(0, 9))([{ text: nameOf(5), group: 2 }], undefined)
  model.write(5, VALUE)
  expect(groups()).toEqual([2, 1])
  model.write(5, undefined)
  expect(groups()).toEqual([2])
})
