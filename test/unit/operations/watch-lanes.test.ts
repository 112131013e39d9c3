import { expect, test } from 'vitest'
import { isCompacted, newFeed, recordMiss } from '../../../src/operations/watcher.ts'

const MEMBERS = ['a', 'b', 'c']

/** Evaluates `isCompacted` at `times`; two replicas have compacted, the third reports `verdict`. */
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

test('an unavailable replica gets 3 s once all others have compacted', () => {
  expect(compactedAt('compacted', [0])).toEqual([true])
  for (const verdict of ['silent', 'elsewhere', 'stale'] as const) {
    expect(compactedAt(verdict, [0, 2_999, 3_000])).toEqual([false, false, true])
  }
})

test('after an outage of all replicas, the 3 s start at the first compacted', () => {
  const feed = newFeed(1, { position: 7 })
  for (const member of MEMBERS) recordMiss(feed, member, 'silent', 0)
  for (const member of ['a', 'b']) recordMiss(feed, member, 'compacted', 60_000)
  const times = [60_000, 62_999, 63_000]
  expect(times.map((now) => isCompacted(feed, MEMBERS, { now }))).toEqual([false, false, true])
})

test('a watch keeps waiting if no replica has compacted', () => {
  const feed = newFeed(1, { position: 7 })
  for (const member of MEMBERS) recordMiss(feed, member, 'elsewhere', 0)
  expect(isCompacted(feed, MEMBERS, { now: 60_000 })).toBe(false)
})
