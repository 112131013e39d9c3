import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { Table, type Value } from '../../../../../src/interfaces/redis/lua/values.ts'

/** Integers move between the list and the other keys. There are enough keys to need a Map. */
const KEYS: readonly Value[] = [
  ...'abcdefghijkl',
  1,
  2,
  3,
  4,
  5,
  6,
  7,
  8,
  0,
  1.5,
  true,
  false,
  null
]
const change = fc.tuple(fc.constantFrom(...KEYS), fc.option(fc.nat(), { nil: undefined, freq: 3 }))

test('a Lua table behaves like a Map, and can be emptied during a traversal', async () => {
  await fc.assert(
    fc.property(fc.array(change, { maxLength: 150, size: 'max' }), (changes) => {
      const table = new Table()
      const model = new Map<Value, Value>()
      for (const [key, value] of changes) {
        table.set(key, value)
        if (value === undefined) model.delete(key)
        else model.set(key, value)
        const keys = [...KEYS, undefined]
        expect(keys.map((each) => table.get(each))).toEqual(keys.map((each) => model.get(each)))
      }
      const visited: (readonly [Value, Value])[] = []
      for (const entry of table.entries()) {
        visited.push(entry)
        table.set(entry[0], undefined)
      }
      expect([visited.length, new Map(visited), table.size]).toEqual([model.size, model, 0])
    })
  )
})

test.each([5, 300])('the order of %i fields does not depend on their insertion', (count) => {
  const fields = Array.from({ length: count }, (_, i) => [`field${i}`, i] as const)
  const [first, second] = [fields, fields.toReversed()].map((each) => [
    ...Table.of(Object.fromEntries(each)).entries()
  ])
  expect(first).toEqual(second)
})
