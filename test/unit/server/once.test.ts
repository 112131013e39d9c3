import { expect, test } from 'vitest'
import { DuplicateFilter } from '../../../src/server/messages.ts'

// Goal: a request runs at most once per link, however its frames are repeated or reordered.

test('each id passes once, in any near order', () => {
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

test('what is too old to be known is not let in', () => {
  const filter = new DuplicateFilter()
  filter.open('a')
  expect(filter.admit('a', 1)).toBe(true)
  expect(filter.admit('a', 1 + 1_024)).toBe(true)
  expect(filter.admit('a', 1)).toBe(false)
})

test('a new link knows nothing of the one before, and without one nothing passes', () => {
  const filter = new DuplicateFilter()
  filter.open('a')
  expect(filter.admit('a', 5)).toBe(true)
  filter.close('a')
  expect(filter.admit('a', 6)).toBe(false)
  filter.open('a')
  expect(filter.admit('a', 5)).toBe(true)
})
