import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import {
  hashKey,
  type Keyed,
  KeyTable
} from '../../../../../src/core/storage/structures/key-table.ts'

const KEYS = 40
const step = fc.record({
  kind: fc.constantFrom('add', 'add', 'add', 'add', 'delete', 'delete', 'delete', 'retain'),
  number: fc.nat({ max: KEYS - 1 })
})
/** Few distinct hashes make long runs. The negative ones make runs that wrap around the end. */
const hashes = fc.array(fc.constantFrom(-3, -2, -1, 1, 2, 7, 8, 15, 16, 1 << 20), {
  minLength: KEYS,
  maxLength: KEYS
})

test('a table behaves like a Map, however the hashes collide', async () => {
  await fc.assert(
    fc.property(hashes, fc.array(step, { minLength: 50, maxLength: 200 }), (all, steps) => {
      const items = all.map((hash, number): Keyed => ({ key: utf8(`key ${number}`), hash }))
      const table = new KeyTable<Keyed>()
      let model = new Set<Keyed>()
      for (const { kind, number } of steps) {
        const item = items[number] as Keyed
        if (kind === 'delete') {
          table.delete(item)
          model.delete(item)
        } else if (kind === 'retain') {
          table.retain(({ hash }) => hash !== item.hash)
          model = new Set([...model].filter(({ hash }) => hash !== item.hash))
        } else if (!model.has(item)) {
          table.add(item)
          model.add(item)
        }
        const isWrong = (each: Keyed): boolean =>
          table.get(each.key.slice(), each.hash) !== (model.has(each) ? each : undefined)
        expect(items.filter(isWrong)).toEqual([])
      }
    })
  )
})

test('a table that has grown and shrunk still finds its items', () => {
  const items = Array.from({ length: 5_000 }, (_, i) => utf8(`job:${i}`)).map((key) => ({
    key,
    hash: hashKey(key, 1)
  }))
  const table = new KeyTable<Keyed>()
  for (const item of items) table.add(item)
  for (const item of items.slice(3)) table.delete(item)
  expect(items.filter(({ key, hash }) => table.get(key, hash))).toEqual(items.slice(0, 3))
})

test('hashes depend on the seed, and similar keys get different positions', () => {
  const keys = Array.from({ length: 4_096 }, (_, i) => utf8(`user:${i}`))
  expect(keys.filter((key) => hashKey(key, 1) === hashKey(key, 2))).toEqual([])
  // Random hashes would take 3,223 of the 8,192 positions.
  expect(new Set(keys.map((key) => hashKey(key, 1) & 8_191)).size).toBeGreaterThan(3_100)
  expect(hashKey(utf8(''), 0)).not.toBe(0)
})
