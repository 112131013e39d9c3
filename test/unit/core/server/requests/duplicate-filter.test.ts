import { expect, test } from 'vitest'
import { DuplicateFilter } from '../../../../../src/core/server/requests/duplicate-filter.ts'

// Goal: a request runs at most once per link, however its frames are repeated or reordered.

test('admits each id once, also out of order', () => {
  const filter = new DuplicateFilter()
  filter.open('a')
  const order = [7, 9, 8, 7, 9, 10, 8]
  expect(order.map((id) => filter.admit('a', id))).toEqual([
    true,
    true,
    true,
    false,
    false,
    true,
    false
  ])
})

test('rejects an id that is older than the window', () => {
  const filter = new DuplicateFilter()
  filter.open('a')
  expect(filter.admit('a', 1)).toBe(true)
  expect(filter.admit('a', 1 + 1_024)).toBe(true)
  expect(filter.admit('a', 1)).toBe(false)
})

test('a closed link admits nothing, and a new link starts empty', () => {
  const filter = new DuplicateFilter()
  filter.open('a')
  expect(filter.admit('a', 5)).toBe(true)
  filter.close('a')
  expect(filter.admit('a', 6)).toBe(false)
  filter.open('a')
  expect(filter.admit('a', 5)).toBe(true)
})
