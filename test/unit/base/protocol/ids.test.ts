import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  clusterTagOf,
  formedAt,
  hex,
  isYounger,
  newClusterId
} from '../../../../src/base/protocol/ids.ts'

const random = fc.uint8Array({ minLength: 16, maxLength: 16 })
const time = fc.integer({ min: 0, max: 4_102_444_799_999 })
const format = fc.constantFrom(oldClusterId, newClusterId)

/** The id of a cluster that was formed before version 5. */
function oldClusterId(ms: number, bytes: Uint8Array): string {
  const digits = hex(bytes)
  return `${ms.toString(16).padStart(12, '0')}7${digits.slice(0, 3)}8${digits.slice(3, 18)}`
}

test('a cluster id is 32 hex digits that say when the cluster was formed', async () => {
  await fc.assert(
    fc.property(time, random, (ms, bytes) => {
      const [old, id] = [oldClusterId(ms, bytes), newClusterId(ms, bytes)]
      expect(id).toMatch(/^[0-9a-f]{12}80008000[0-9a-f]{12}$/)
      expect([formedAt(old), formedAt(id)]).toEqual([ms, ms])
    })
  )
})

test('cluster ids with a time are totally ordered by age', async () => {
  await fc.assert(
    fc.property(fc.tuple(time, time), random, random, format, ([a, b], one, other, idOf) => {
      const [first, second] = [idOf(a, one), newClusterId(b, other)]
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

test.each([
  { idOf: oldClusterId, digits: 32 },
  { idOf: newClusterId, digits: 8 }
])('two clusters formed at once have different tags of $digits digits', ({ idOf, digits }) => {
  const tags = [1, 2].map((byte) =>
    clusterTagOf(idOf(1_800_000_000_000, new Uint8Array(16).fill(byte)))
  )
  expect([tags[0]?.length, new Set(tags).size]).toEqual([digits, 2])
})
