import { createHistogram, type ELDHistogram } from 'node:perf_hooks'
import { expect, test } from 'vitest'
import { metricsText } from '../../../../src/interfaces/http/metrics.ts'
import {
  PROCESS_METRICS,
  sampleProcess,
  takeDelays
} from '../../../../src/interfaces/http/process-metrics.ts'
import { parseMetrics } from '../../../support/http/metrics-parser.ts'

const DELAYS = ['min', 'max', 'mean', 'stddev', 'p50', 'p90', 'p99']

/** An event-loop histogram without the timer that records samples. */
const histogram = (): ELDHistogram => createHistogram() as unknown as ELDHistogram

test('no event-loop delay is reported before the first sample', () => {
  const delays = takeDelays(histogram(), undefined)
  expect(delays).toBe(undefined)
  const scrape = parseMetrics(metricsText(PROCESS_METRICS, { ...sampleProcess(), delays }))
  for (const name of DELAYS)
    expect(scrape.get(`nodejs_eventloop_lag_${name}_seconds`)?.samples).toEqual([])
})

test('a scrape reports the new delays, or else the previous ones', () => {
  const measured = createHistogram()
  for (let i = 0; i < 99; i++) measured.record(10_000_000)
  measured.record(2_000_000_000)
  const delays = takeDelays(measured as unknown as ELDHistogram, undefined)
  expect(delays?.max).toBeCloseTo(2, 1)
  expect(delays?.p50).toBeCloseTo(0.01, 3)
  expect(measured.count).toBe(0)
  expect(takeDelays(measured as unknown as ELDHistogram, delays)).toEqual(delays)
})

test('back-to-back scrapes report finite values and no duplicates', () => {
  for (let i = 0; i < 5; i++) {
    const scrape = parseMetrics(metricsText(PROCESS_METRICS, sampleProcess()))
    for (const [name, { samples }] of scrape) {
      for (const { value } of samples) expect(value, name).toBeLessThan(1e12)
    }
    expect(scrape.has('nodejs_eventloop_lag_seconds')).toBe(true)
    expect(scrape.has('nodejs_eventloop_lag_max_seconds')).toBe(true)
  }
})

test('the names, types and labels are the released ones', () => {
  const gauges = (names: string, labels = ''): string[] =>
    names.split(' ').map((name) => `gauge ${name}{${labels}}`)
  const released = [
    ...['user_', 'system_', ''].map((mode) => `counter process_cpu_${mode}seconds_total{}`),
    ...gauges('process_start_time_seconds process_open_fds process_max_fds process_heap_bytes'),
    ...gauges('process_resident_memory_bytes process_virtual_memory_bytes'),
    ...gauges('nodejs_heap_size_total_bytes nodejs_heap_size_used_bytes'),
    ...gauges('nodejs_external_memory_bytes nodejs_eventloop_lag_seconds'),
    ...DELAYS.flatMap((name) => gauges(`nodejs_eventloop_lag_${name}_seconds`)),
    ...['resources', 'handles', 'requests'].flatMap((things) => [
      ...gauges(`nodejs_active_${things}`, 'type'),
      ...gauges(`nodejs_active_${things}_total`)
    ]),
    ...['total', 'used', 'available'].flatMap((size) =>
      gauges(`nodejs_heap_space_size_${size}_bytes`, 'space')
    ),
    ...gauges('nodejs_version_info', 'version,major,minor,patch'),
    'histogram nodejs_gc_duration_seconds{kind}'
  ]
  const found = PROCESS_METRICS.map(({ type, name, labels }) => `${type} ${name}{${labels}}`)
  expect(found.sort()).toEqual(released.sort())
})

test('garbage collections are counted by kind', async () => {
  const before = sampleProcess().collections.minor?.count ?? 0
  const minorAfterAllocating = (): number | undefined => {
    Array.from({ length: 200_000 }, (_, i) => ({ i }))
    return sampleProcess().collections.minor?.count
  }
  await expect.poll(minorAfterAllocating, { timeout: 10_000 }).toBeGreaterThan(before)
})
