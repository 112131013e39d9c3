import { expect, test } from 'vitest'
import { isLost, lacks, newLane } from '../../../src/operations/watcher.ts'

// Goal: a watch that nobody can go on with ends, and one that somebody may does not.

const MEMBERS = ['a', 'b', 'c']

/** Whether it is lost at these times, if two forgot and the third said `verdict` at 0. */
function lostAt(verdict: Parameters<typeof lacks>[2], times: readonly number[]): boolean[] {
  const lane = newLane(1, { position: 7 })
  lacks(lane, 'a', 'compacted', 0)
  lacks(lane, 'b', 'compacted', 0)
  lacks(lane, 'c', verdict, 0)
  return times.map((now) => isLost(lane, MEMBERS, { now }))
}

test('who is of no use for long is waited for no more where all others forgot', () => {
  expect(lostAt('compacted', [0])).toEqual([true])
  for (const verdict of ['silent', 'elsewhere', 'stale'] as const) {
    expect(lostAt(verdict, [0, 2_999, 3_000])).toEqual([false, false, true])
  }
})

test('who was out of reach with all others has as long once they are back', () => {
  const lane = newLane(1, { position: 7 })
  for (const member of MEMBERS) lacks(lane, member, 'silent', 0)
  for (const member of ['a', 'b']) lacks(lane, member, 'compacted', 60_000)
  const times = [60_000, 62_999, 63_000]
  expect(times.map((now) => isLost(lane, MEMBERS, { now }))).toEqual([false, false, true])
})

test('nobody forgot: it goes on when they are back', () => {
  const lane = newLane(1, { position: 7 })
  for (const member of MEMBERS) lacks(lane, member, 'elsewhere', 0)
  expect(isLost(lane, MEMBERS, { now: 60_000 })).toBe(false)
})
