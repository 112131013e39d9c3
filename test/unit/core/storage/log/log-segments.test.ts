import { expect, test } from 'vitest'
import { Segments } from '../../../../../src/core/storage/log/log-segments.ts'

test.each([
  { sizes: [10, 10], first: 1 },
  { sizes: [10, 12, 10, 10, 10], first: 2 },
  { sizes: [50, 10, 10, 10], first: 1 },
  { sizes: [51, 10, 10, 10], first: 2 },
  { sizes: [10, 500], first: 2 }
])('the newest 40 bytes of $sizes begin in segment $first', ({ sizes, first }) => {
  const segments = new Segments(sizes.map((bytes, i) => ({ number: i + 1, bytes })))
  expect(segments.firstOfNewest(40, 10)).toBe(first)
})
