import { expect, test } from 'vitest'
import { RecentSpans } from '../../../src/platform/metrics.ts'

test('firstFrom finds spans by start time, regardless of their end', () => {
  const spans = new RecentSpans()
  expect(spans.firstFrom(0)).toBeUndefined()
  expect(spans.longestFrom(0)).toBe(0)
  spans.record(10, 15)
  spans.record(30, 31)
  spans.record(20, 40)
  expect(spans.firstFrom(5)).toEqual({ began: 10, ended: 15 })
  expect(spans.firstFrom(10)).toEqual({ began: 10, ended: 15 })
  expect(spans.firstFrom(11)).toEqual({ began: 20, ended: 40 })
  expect(spans.firstFrom(31)).toBeUndefined()
  expect(spans.longestFrom(0)).toBe(20)
  expect(spans.longestFrom(41)).toBe(0)
})

test('old spans are overwritten', () => {
  const spans = new RecentSpans()
  for (let at = 0; at < 10_000; at++) spans.record(at, at + 1)
  expect(spans.firstFrom(0)?.began).toBeGreaterThan(5_000)
  expect(spans.firstFrom(9_000)).toEqual({ began: 9_000, ended: 9_001 })
})
