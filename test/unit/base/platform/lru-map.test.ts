import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { LruMap } from '../../../../src/base/platform/lru-map.ts'

const CAPACITY = 10

const step = fc.record({
  action: fc.constantFrom('get', 'get', 'set', 'set', 'set', 'set', 'has', 'delete', 'clear'),
  key: fc.nat(7),
  weight: fc.integer({ min: 1, max: CAPACITY + 1 })
})

test('the map keeps the most recently used entries that fit', async () => {
  const property = fc.property(fc.array(step, { size: 'medium' }), (steps) => {
    const map = new LruMap<number, number>(CAPACITY, (_, weight) => weight)
    /** Least recently used first. */
    let model: [key: number, weight: number][] = []
    for (const { action, key, weight } of steps) {
      const found = model.find(([other]) => other === key)
      const others = model.filter((entry) => entry !== found)
      if (action === 'has') expect(map.has(key)).toBe(found !== undefined)
      else if (action === 'get') {
        expect(map.get(key)).toBe(found?.[1])
        if (found !== undefined) model = [...others, found]
      } else if (action === 'set') {
        map.set(key, weight)
        model = weight > CAPACITY ? others : [...others, [key, weight]]
        while (model.reduce((sum, entry) => sum + entry[1], 0) > CAPACITY) model.shift()
      } else {
        map[action](key)
        model = action === 'clear' ? [] : others
      }
      expect(map.entries().sort()).toEqual(model.toSorted())
    }
  })
  await fc.assert(property)
})

test('getOrCreate creates a value only while the key is absent', () => {
  const map = new LruMap<string, number>(2)
  let created = 0
  const values = [...'abacab'].map((key) => map.getOrCreate(key, () => created++))
  expect(values).toEqual([0, 1, 0, 2, 0, 3])
})
