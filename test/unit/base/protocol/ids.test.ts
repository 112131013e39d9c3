import fc from 'fast-check'
import { expect, test } from 'vitest'
import { formedAt, isYounger, newClusterId } from '../../../../src/base/protocol/ids.ts'

const random = fc.uint8Array({ minLength: 16, maxLength: 16 })
const time = fc.integer({ min: 0, max: 4_102_444_799_999 })

test('a cluster id is 32 hex digits that say when the cluster was formed', () => {
  fc.assert(
    fc.property(time, random, (ms, bytes) => {
      const id = newClusterId(ms, bytes)
      expect(id).toMatch(/^[0-9a-f]{12}7[0-9a-f]{3}[89ab][0-9a-f]{15}$/)
      expect(formedAt(id)).toBe(ms)
    })
  )
})

test('cluster ids with a time are totally ordered by age', () => {
  fc.assert(
    fc.property(time, time, random, random, (a, b, one, other) => {
      const [first, second] = [newClusterId(a, one), newClusterId(b, other)]
      fc.pre(first !== second)
      expect(isYounger(first, second)).toBe(!isYounger(second, first))
      if (a !== b) expect(isYounger(first, second)).toBe(a > b)
    })
  )
})

test('an id without a time counts as older', () => {
  const timed = newClusterId(1_800_000_000_000, new Uint8Array(16))
  const [untimed, another] = ['0'.repeat(32), 'f'.repeat(32)]
  expect(formedAt(untimed)).toBeUndefined()
  expect([isYounger(timed, untimed), isYounger(untimed, timed)]).toEqual([true, false])
  expect([isYounger(another, untimed), isYounger(untimed, another)]).toEqual([false, false])
})
