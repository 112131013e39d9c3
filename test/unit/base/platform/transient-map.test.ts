import { expect, test } from 'vitest'
import { TransientMap } from '../../../../src/base/platform/transient-map.ts'

test.each([0, 1, 20])('a TransientMap acts like a Map with %i entries in flight', (inFlight) => {
  const map = new TransientMap<number, string>()
  const model = new Map<number, string>()
  for (let i = 0; i < 500; i++) {
    for (const each of [map, model]) each.set(i, `value ${i}`)
    for (const key of [-1, i - inFlight]) expect(map.delete(key)).toBe(model.delete(key))
    expect([map.size, map.has(i), map.get(i)]).toEqual([model.size, model.has(i), model.get(i)])
    expect([map.keys(), map.values()]).toEqual([[...model.keys()], [...model.values()]])
  }
})
