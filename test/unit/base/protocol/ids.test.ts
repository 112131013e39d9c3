import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  clusterTagOf,
  formedAt,
  isYounger,
  newClusterId
} from '../../../../src/base/protocol/ids.ts'

const random = fc.uint8Array({ minLength: 16, maxLength: 16 })
const time = fc.integer({ min: 0, max: 4_102_444_799_999 })
const version = fc.constantFrom(4, 5)

test('a cluster id is 32 hex digits that say when the cluster was formed', async () => {
  await fc.assert(
    fc.property(time, random, (ms, bytes) => {
      const [old, id] = [newClusterId(ms, bytes, 4), newClusterId(ms, bytes, 5)]
      expect(old).toMatch(/^[0-9a-f]{12}7[0-9a-f]{3}[89ab][0-9a-f]{15}$/)
      expect(id).toMatch(/^[0-9a-f]{12}80008000[0-9a-f]{12}$/)
      expect([formedAt(old), formedAt(id)]).toEqual([ms, ms])
    })
  )
})

test('cluster ids with a time are totally ordered by age', async () => {
  await fc.assert(
    fc.property(fc.tuple(time, time), random, random, version, ([a, b], one, other, formedIn) => {
      const [first, second] = [newClusterId(a, one, formedIn), newClusterId(b, other, 5)]
      fc.pre(first !== second)
      expect(isYounger(first, second)).toBe(!isYounger(second, first))
      if (a !== b) expect(isYounger(first, second)).toBe(a > b)
    })
  )
})

test('an id without a time counts as older', () => {
  const timed = newClusterId(1_800_000_000_000, new Uint8Array(16), 5)
  const [untimed, another] = ['0'.repeat(32), 'f'.repeat(32)]
  expect(formedAt(untimed)).toBeUndefined()
  expect([isYounger(timed, untimed), isYounger(untimed, timed)]).toEqual([true, false])
  expect([isYounger(another, untimed), isYounger(untimed, another)]).toEqual([false, false])
})

test.each([
  { formedIn: 4, clusterVersion: 4, digits: 8, distinct: 1 },
  { formedIn: 4, clusterVersion: 5, digits: 32, distinct: 2 },
  { formedIn: 5, clusterVersion: 5, digits: 8, distinct: 2 }
])('the tags of two clusters formed at once: %j', ({ formedIn, clusterVersion, ...expected }) => {
  const tags = [1, 2].map((byte) => {
    const clusterId = newClusterId(1_800_000_000_000, new Uint8Array(16).fill(byte), formedIn)
    return clusterTagOf({ clusterId, clusterVersion })
  })
  expect({ digits: tags[0]?.length, distinct: new Set(tags).size }).toEqual(expected)
})
