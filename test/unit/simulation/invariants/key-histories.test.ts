import { expect, test } from 'vitest'
import { type KeyChange, KeyHistories } from '../../../../src/simulation/invariants/transactions.ts'

// Goal: what a strong read or a snapshot shows stood there at one moment after it was asked for.
// Method: histories of few changes, and readings that are possible or not.

const is = (key: string, revision: number): KeyChange => ({
  key,
  revision,
  exists: true,
  hasTtl: false
})
const gone = (key: string, revision: number): KeyChange => ({
  ...is(key, revision),
  exists: false
})

test('a read may show what stood at any moment since it was asked for', () => {
  const keys = new KeyHistories()
  keys.record([is('a', 1)])
  const startedAt = keys.now()
  keys.record([is('a', 5)])
  keys.record([gone('a', 6)])
  for (const revision of [1, 5, 0]) keys.checkRead([['a', revision]], startedAt)
  expect(() => keys.checkRead([['a', 3]], startedAt)).toThrow(
    /shows revision 3 under a, which nobody/
  )
  expect(() => keys.checkRead([['a', 5]], keys.now())).toThrow(
    /which was over when it was asked for/
  )
  expect(keys.revisionOf('a')).toBe(0)
})

test('a snapshot shows what stood together', () => {
  const keys = new KeyHistories()
  const startedAt = keys.now()
  keys.record([is('a', 1)])
  keys.record([gone('a', 2), is('b', 1)])
  keys.record([is('c', 1)])
  const snapshot = (a: number, b: number, c: number) => () =>
    keys.checkRead(
      [
        ['a', a],
        ['b', b],
        ['c', c]
      ],
      startedAt
    )
  for (const [a, b, c] of [
    [0, 0, 0],
    [1, 0, 0],
    [0, 1, 0],
    [0, 1, 1]
  ] as const) {
    expect(snapshot(a, b, c)).not.toThrow()
  }
  // Both are absent twice, and never while the other one is.
  expect(snapshot(1, 1, 0)).toThrow(/which never stood together/)
  expect(snapshot(0, 0, 1)).toThrow(/which never stood together/)
})

test('a key that came and went in between was not absent all the time', () => {
  const keys = new KeyHistories()
  keys.record([is('a', 1)])
  keys.record([gone('a', 2)])
  const startedAt = keys.now()
  keys.record([is('b', 1)])
  keys.record([is('a', 3)])
  keys.record([gone('b', 2)])
  keys.record([gone('a', 4), is('b', 3)])
  expect(() =>
    keys.checkRead(
      [
        ['a', 0],
        ['b', 0]
      ],
      keys.now()
    )
  ).toThrow()
  expect(() =>
    keys.checkRead(
      [
        ['a', 0],
        ['b', 0]
      ],
      startedAt
    )
  ).not.toThrow()
  expect(() =>
    keys.checkRead(
      [
        ['a', 3],
        ['b', 3]
      ],
      startedAt
    )
  ).toThrow(/never stood together/)
})

test('a change is known from then on, whatever came after it', () => {
  const keys = new KeyHistories()
  expect(keys.isKnown(is('a', 4))).toBe(false)
  keys.record([is('a', 4)])
  keys.record([is('a', 7)])
  expect([4, 7, 5].map((revision) => keys.isKnown(is('a', revision)))).toEqual([true, true, false])
})

test('revisions rise, also over deletions', () => {
  const keys = new KeyHistories()
  keys.record([is('a', 4)])
  keys.record([gone('a', 7)])
  expect(() => keys.record([is('a', 7)])).toThrow(/a has revision 7 now, and had 7 before/)
})

test('of what may be over by the time alone nothing is claimed', () => {
  const keys = new KeyHistories()
  keys.record([{ ...is('a', 1), hasTtl: true }])
  expect(keys.revisionOf('a')).toBeUndefined()
  keys.checkRead([['a', 0]], keys.now())
  keys.checkRead([['a', 9]], keys.now())
})
