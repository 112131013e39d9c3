import { expect, test } from 'vitest'
import { isCompacted, newFeed, recordMiss } from '../../../src/operations/watcher.ts'

// Goal: a watch that nobody can go on with ends, and one that somebody may does not.

const MEMBERS = ['a', 'b', 'c']

/** Whether it is lost at these times, if two forgot and the third said `verdict` at 0. */
function compactedAt(
  verdict: Parameters<typeof recordMiss>[2],
  times: readonly number[]
): boolean[] {
  const feed = newFeed(1, { position: 7 })
  recordMiss(feed, 'a', 'compacted', 0)
  recordMiss(feed, 'b', 'compacted', 0)
  recordMiss(feed, 'c', verdict, 0)
  return times.map((now) => isCompacted(feed, MEMBERS, { now }))
}

test('who is of no use for long is waited for no more where all others forgot', () => {
  expect(compactedAt('compacted', [0])).toEqual([true])
  for (const verdict of ['silent', 'elsewhere', 'stale'] as const) {
    expect(compactedAt(verdict, [0, 2_999, 3_000])).toEqual([false, false, true])
  }
})

test('who was out of reach with all others has as long once they are back', () => {
  const feed = newFeed(1, { position: 7 })
  for (const member of MEMBERS) recordMiss(feed, member, 'silent', 0)
  for (const member of ['a', 'b']) recordMiss(feed, member, 'compacted', 60_000)
  const times = [60_000, 62_999, 63_000]
  expect(times.map((now) => isCompacted(feed, MEMBERS, { now }))).toEqual([false, false, true])
})

test('nobody forgot: it goes on when they are back', () => {
  const feed = newFeed(1, { position: 7 })
  for (const member of MEMBERS) recordMiss(feed, member, 'elsewhere', 0)
  expect(isCompacted(feed, MEMBERS, { now: 60_000 })).toBe(false)
})
