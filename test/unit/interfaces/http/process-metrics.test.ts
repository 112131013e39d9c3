import { createHistogram, type IntervalHistogram } from 'node:perf_hooks'
import { expect, test } from 'vitest'
import {
  EVENT_LOOP_METRICS,
  metricsText,
  processMetrics,
  takeDelays
} from '../../../../src/interfaces/http/metrics.ts'
import { parseMetrics } from './metrics-parser.ts'

/** An event-loop histogram without the timer that records samples. */
const histogram = (): IntervalHistogram => createHistogram() as unknown as IntervalHistogram

test('no event-loop delay is reported before the first sample', () => {
  const delays = takeDelays(histogram(), undefined)
  expect(delays).toBe(undefined)
  for (const { samples } of parseMetrics(metricsText(EVENT_LOOP_METRICS, { delays })).values()) {
    expect(samples).toEqual([])
  }
})

test('a scrape reports the new delays, or else the previous ones', () => {
  const measured = createHistogram()
  for (let i = 0; i < 99; i++) measured.record(10_000_000)
  measured.record(2_000_000_000)
  const delays = takeDelays(measured as unknown as IntervalHistogram, undefined)
  expect(delays?.max).toBeCloseTo(2, 1)
  expect(delays?.p50).toBeCloseTo(0.01, 3)
  expect(measured.count).toBe(0)
  expect(takeDelays(measured as unknown as IntervalHistogram, delays)).toEqual(delays)
})

test('back-to-back scrapes report finite values and no duplicates', async () => {
  for (let i = 0; i < 5; i++) {
    const scrape = parseMetrics(await processMetrics())
    for (const [name, { samples }] of scrape) {
      for (const { value } of samples) expect(value, name).toBeLessThan(1e12)
    }
    expect(scrape.has('nodejs_eventloop_lag_seconds')).toBe(true)
    expect(scrape.has('nodejs_eventloop_lag_max_seconds')).toBe(true)
  }
})
