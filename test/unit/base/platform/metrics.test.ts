import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import {
  BATCH_SIZES,
  Histogram,
  LATENCY_MS,
  OperationMetrics,
  RecentSpans
} from '../../../../src/base/platform/metrics.ts'

test('each value is in the first bucket that it does not exceed', async () => {
  await fc.assert(
    fc.property(fc.array(fc.double({ min: 0, max: 20_000, noNaN: true })), (values) => {
      const histogram = new Histogram()
      for (const value of values) histogram.observe(value)
      const expected = new Array<number>(LATENCY_MS.length + 1).fill(0)
      for (const value of values) {
        const at = LATENCY_MS.findIndex((bound) => value <= bound)
        const bucket = at < 0 ? LATENCY_MS.length : at
        expected[bucket] = (expected[bucket] ?? 0) + 1
      }
      expect([...histogram.counts]).toEqual(expected)
      expect(histogram.count).toBe(values.length)
      expect(histogram.sum).toBeCloseTo(values.reduce((sum, value) => sum + value, 0))
    })
  )
})

test('bucket bounds are strictly ascending', () => {
  for (const bounds of [LATENCY_MS, BATCH_SIZES]) {
    expect(bounds).toEqual([...new Set(bounds)].sort((a, b) => a - b))
  }
})

test('operations are counted by kind and outcome', () => {
  const metrics = new OperationMetrics()
  metrics.record('get', 'ok', 1)
  metrics.record('get', 'ok', 2)
  metrics.record('get', 'overloaded', 0)
  metrics.record('put', 'ok', 4)
  expect(Object.fromEntries(metrics.kinds.get('get')?.outcomes ?? [])).toEqual({
    ok: 2,
    overloaded: 1
  })
  expect(metrics.kinds.get('get')?.latency.sum).toBe(3)
  expect(metrics.kinds.get('put')?.latency.count).toBe(1)
})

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
