import { expect, test } from 'vitest'
import {
  type KeyChange,
  KeyHistories
} from '../../../../support/simulation/invariants/key-histories.ts'

// Goal: KeyHistories accepts a read exactly if its values coexisted at a moment after its start.

const is = (key: string, revision: number): KeyChange => ({ key, revision, exists: true })
const gone = (key: string, revision: number): KeyChange => ({
  ...is(key, revision),
  exists: false
})

test('a read may return any version that was current since its start', () => {
  const keys = new KeyHistories()
  keys.record([is('a', 1)])
  const startedAt = keys.now()
  keys.record([is('a', 5)])
  keys.record([gone('a', 6)])
  for (const revision of [1, 5, 0]) keys.checkRead([['a', revision]], startedAt)
  expect(() => keys.checkRead([['a', 3]], startedAt)).toThrow(
    /of a returned a state that was never committed: revision 3/
  )
  expect(() => keys.checkRead([['a', 5]], keys.now())).toThrow(/of a was stale/)
  expect(keys.revisionOf('a')).toBe(0)
})

test('the versions in a snapshot must have coexisted', () => {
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
  // Each of these versions existed, but not at the same time.
  expect(snapshot(1, 1, 0)).toThrow(/that never coexisted/)
  expect(snapshot(0, 0, 1)).toThrow(/that never coexisted/)
})

test('a key that was created and deleted was not absent in between', () => {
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
  ).toThrow(/never coexisted/)
})

test('a change stays known after later changes', () => {
  const keys = new KeyHistories()
  expect(keys.isKnown(is('a', 4))).toBe(false)
  keys.record([is('a', 4)])
  keys.record([is('a', 7)])
  expect([4, 7, 5].map((revision) => keys.isKnown(is('a', revision)))).toEqual([true, true, false])
})

test('revisions must increase, also across deletions', () => {
  const keys = new KeyHistories()
  keys.record([is('a', 4)])
  keys.record([gone('a', 7)])
  expect(() => keys.record([is('a', 7)])).toThrow(/of a did not increase: 7 was followed by 7/)
})

test('a commit may postpone an expiry only until a read has seen it', () => {
  const keys = new KeyHistories()
  const expiry = { group: 1, time: 100 }
  keys.record(['seen', 'unseen', 'old'].map((key) => ({ key, revision: 1, exists: true, expiry })))
  keys.expire(expiry, () => false)
  keys.checkRead([['seen', 0]], keys.now())
  expect(() => keys.postponeExpiry('seen', 99)).toThrow(/was seen expired/)
  keys.postponeExpiry('unseen', 99)
  keys.postponeExpiry('old', 100)
  expect([keys.revisionOf('unseen'), keys.revisionOf('old')]).toEqual([1, 0])
})
