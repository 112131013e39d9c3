import { expect, test } from 'vitest'
import { processMetrics } from '../../../../src/interfaces/http/process-metrics.ts'
import { parseMetrics, total } from '../../../support/http/metrics-parser.ts'

const DELAYS = ['min', 'max', 'mean', 'stddev', 'p50', 'p90', 'p99']

const scrape = async () => parseMetrics(await processMetrics())

test('the first scrape, and those right after another, report real delays', async () => {
  const atOnce = await Promise.all([scrape(), scrape()])
  for (const metrics of [...atOnce, await scrape()]) {
    for (const name of DELAYS)
      expect(total(metrics, `nodejs_eventloop_lag_${name}_seconds`), name).toBeLessThan(60)
  }
})

test('the names, types and labels are the released ones', async () => {
  const gauges = (names: string, labels = ''): string[] =>
    names.split(' ').map((name) => `gauge ${name}{${labels}}`)
  const released = [
    ...['user_', 'system_', ''].map((mode) => `counter process_cpu_${mode}seconds_total{}`),
    ...gauges('process_start_time_seconds process_open_fds process_max_fds process_heap_bytes'),
    ...gauges('process_resident_memory_bytes process_virtual_memory_bytes'),
    ...gauges('nodejs_heap_size_total_bytes nodejs_heap_size_used_bytes'),
    ...gauges('nodejs_external_memory_bytes nodejs_eventloop_lag_seconds'),
    ...DELAYS.flatMap((name) => gauges(`nodejs_eventloop_lag_${name}_seconds`)),
    ...gauges('nodejs_active_resources nodejs_active_handles', 'type'),
    expect.stringMatching(/^gauge nodejs_active_requests\{/),
    ...['resources', 'handles', 'requests'].flatMap((things) =>
      gauges(`nodejs_active_${things}_total`)
    ),
    ...['total', 'used', 'available'].flatMap((size) =>
      gauges(`nodejs_heap_space_size_${size}_bytes`, 'space')
    ),
    ...gauges('nodejs_version_info', 'version,major,minor,patch'),
    'histogram nodejs_gc_duration_seconds{kind}'
  ]
  // A metric shows its labels only in a sample, so cause a collection.
  const found = async (): Promise<string[]> => {
    Array.from({ length: 200_000 }, (_, i) => ({ i }))
    return [...(await scrape())].map(([name, { type, samples }]) => {
      const labels = Object.keys(samples.at(-1)?.labels ?? {})
      return `${type} ${name}{${labels}}`
    })
  }
  await expect.poll(found, { timeout: 10_000 }).toEqual(expect.arrayContaining(released))
})
