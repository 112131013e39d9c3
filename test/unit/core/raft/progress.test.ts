import { expect, test } from 'vitest'
import {
  advanceMatch,
  becomeReplicate,
  becomeSnapshot,
  decreaseNext,
  Inflight,
  newProgress
} from '../../../../src/core/raft/progress.ts'

test('a rejected probe moves next to the hint; a duplicate is ignored', () => {
  const progress = newProgress(10, false)
  expect(decreaseNext(progress, 9, 5)).toBe(true)
  expect(progress.next).toBe(6)
  expect(decreaseNext(progress, 9, 3)).toBe(false)
  expect(progress.next).toBe(6)
})

test('a hint always lowers next, but not below match + 1', () => {
  const progress = newProgress(10, false)
  advanceMatch(progress, 4)
  expect(decreaseNext(progress, 9, 1)).toBe(true)
  expect(progress.next).toBe(5)
  const other = newProgress(10, false)
  expect(decreaseNext(other, 9, 50)).toBe(true)
  expect(other.next).toBe(9)
})

test('a rejection while replicating restarts probing after match', () => {
  const progress = newProgress(4, true)
  advanceMatch(progress, 3)
  becomeReplicate(progress)
  progress.next = 9
  progress.inflight.add(8, 100)
  expect(decreaseNext(progress, 3, 0)).toBe(false)
  expect(decreaseNext(progress, 8, 3)).toBe(true)
  expect(progress).toMatchObject({ state: 'probe', next: 4, match: 3, forceAppend: true })
  expect(progress.inflight.count).toBe(0)
})

test('rejections are ignored during a snapshot transfer', () => {
  const progress = newProgress(4, true)
  becomeSnapshot(progress)
  expect(decreaseNext(progress, 3, 1)).toBe(false)
  expect(progress.state).toBe('snapshot')
})

test('acknowledgements never lower match or next', () => {
  const progress = newProgress(4, true)
  expect(advanceMatch(progress, 7)).toBe(true)
  expect(advanceMatch(progress, 5)).toBe(false)
  expect(progress).toMatchObject({ match: 7, next: 8 })
})

test('the window counts messages and bytes, and frees all that a reply covers', () => {
  const inflight = new Inflight()
  for (let i = 1; i <= 200; i++) inflight.add(i, i)
  inflight.freeTo(150)
  expect(inflight.count).toBe(50)
  expect(inflight.bytes).toBe((200 * 201) / 2 - (150 * 151) / 2)
  inflight.freeTo(10)
  expect(inflight.count).toBe(50)
  inflight.freeTo(1_000)
  expect([inflight.count, inflight.bytes]).toEqual([0, 0])
})
