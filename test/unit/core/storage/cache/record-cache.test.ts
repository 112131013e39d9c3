import assert from 'node:assert/strict'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { stateSlab } from '../../../../../src/base/protocol/encoding/slab.ts'
import {
  RecordCache,
  RecordMap,
  type Slot
} from '../../../../../src/core/storage/cache/record-cache.ts'

const BYTES_MAX = 2_500

/** Drives a RecordMap as GroupCache does, with a Map as the store. */
class Group {
  readonly records: RecordMap
  readonly store = new Map<string, number>()
  /** The expected value length of each key. */
  readonly truth = new Map<string, number>()
  #flush = 1
  #dirty: Slot[] = []
  #flushing: { readonly slots: Slot[]; readonly content: Map<string, number> } | undefined

  constructor(cache: RecordCache) {
    this.records = new RecordMap(cache, 1)
  }

  /** Checks the value of a key and returns whether it was a cache hit. */
  read(name: string): boolean {
    const key = utf8(name)
    const slot = this.records.find(key)
    const stored = this.store.get(name)
    if (slot === undefined && stored !== undefined)
      this.records.addClean(key, new Uint8Array(stored))
    assert.equal(slot === undefined ? stored : slot.value?.length, this.truth.get(name))
    return slot !== undefined
  }

  /** Reads and then writes with the same key array, as the state machine does. */
  set(name: string, length: number | undefined): void {
    const key = utf8(name)
    this.records.find(key)
    const value = length === undefined ? undefined : new Uint8Array(length)
    const slot = this.records.set(key, value, this.#flush)
    if (slot !== undefined) this.#dirty.push(slot)
    if (length === undefined) this.truth.delete(name)
    else this.truth.set(name, length)
  }

  freeze(): void {
    if (this.#flushing !== undefined) return
    this.#flushing = { slots: this.#dirty, content: new Map(this.truth) }
    this.#dirty = []
    this.#flush++
  }

  flushed(): void {
    if (this.#flushing === undefined) return
    const { slots, content } = this.#flushing
    this.store.clear()
    for (const [name, length] of content) this.store.set(name, length)
    this.records.onFlushed(slots, this.#flush - 1)
    this.#flushing = undefined
  }

  clear(): void {
    this.records.clear()
    this.store.clear()
    this.truth.clear()
    this.#dirty = []
    this.#flushing = undefined
  }
}

const KINDS = ['read', 'read', 'set', 'set', 'delete', 'freeze', 'flushed', 'clear'] as const
const step = fc.record({
  kind: fc.constantFrom(...KINDS, ...KINDS.slice(0, -1), ...KINDS.slice(0, -1)),
  group: fc.nat({ max: 2 }),
  name: fc.nat({ max: 12 }).map((n) => `k${n}`),
  length: fc.oneof(fc.nat({ max: 900 }), fc.constant(5_000))
})

test('reads return the last write, and clean records stay within the limit', async () => {
  let hits = 0
  let full = 0
  await fc.assert(
    fc.property(fc.array(step, { minLength: 20, maxLength: 150 }), (steps) => {
      const cache = new RecordCache(BYTES_MAX)
      const groups = [0, 1, 2].map(() => new Group(cache))
      for (const { kind, group, name, length } of steps) {
        const one = groups[group] as Group
        if (kind === 'read') hits += Number(one.read(name))
        else if (kind === 'set') one.set(name, length)
        else if (kind === 'delete') one.set(name, undefined)
        else one[kind]()
        if (cache.bytes > BYTES_MAX / 3) full++
        assert(cache.bytes >= 0 && cache.bytes <= BYTES_MAX, `the cache has ${cache.bytes} bytes`)
      }
      for (const one of groups) one.clear()
      expect(cache.bytes).toBe(0)
    }),
    { numRuns: 800 }
  )
  // The runs are random, so these thresholds are half the typical counts.
  expect(hits).toBeGreaterThan(500)
  expect(full).toBeGreaterThan(600)
})

test.each(['the same group', 'another group'])(
  'small records keep little memory alive beside overwritten ones in %s',
  (where) => {
    const bytesMax = 512 * 1024
    const cache = new RecordCache(bytesMax)
    const lasting = new RecordMap(cache, 1)
    const hot = where === 'the same group' ? lasting : new RecordMap(cache, 1)
    const name = (text: string): Uint8Array => stateSlab.copy(utf8(text))
    const slots: Slot[] = []
    for (let flush = 1; flush <= 300; flush++) {
      const created = [lasting.set(name(`new ${flush}`), stateSlab.allocate(100), flush) as Slot]
      const overwritten = Array.from({ length: 18 }, (_, i) =>
        hot.set(name(`hot ${i % 2}`), stateSlab.allocate(3_500), flush)
      ).filter((slot) => slot !== undefined)
      slots.push(...created)
      hot.onFlushed(overwritten, flush)
      lasting.onFlushed(created, flush)
      expect(lasting.find(utf8('new 1'))).toBeDefined()
    }
    // A lookup moves a record, so its block is noted first.
    const blocks = new Set(
      slots
        .map(({ key }) => key)
        .filter((key) => lasting.find(key))
        .map(({ buffer }) => buffer)
    )
    expect(blocks.size * 64 * 1024).toBeLessThan(5 * bytesMax)
  }
)
