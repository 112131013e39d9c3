import { expect, test } from 'vitest'
import {
  counter,
  gauge,
  Histogram,
  labelled,
  type Metric,
  timing
} from '../../../../src/base/platform/metrics.ts'
import { metricsText } from '../../../../src/interfaces/http/metrics.ts'
import { parseMetrics, total } from '../../../support/http/metrics-parser.ts'

const format = (...metrics: readonly Metric<undefined>[]): string => metricsText(metrics, undefined)

test('counters and gauges are rendered in the Prometheus text format', () => {
  const text = format(
    counter('a_total', 'Things done.', () => 3),
    gauge('b', 'How it\nis with a \\.', () => -0.5)
  )
  expect(text).toBe(
    '# HELP a_total Things done.\n# TYPE a_total counter\na_total 3\n' +
      '# HELP b How it\\nis with a \\\\.\n# TYPE b gauge\nb -0.5\n'
  )
})

test('a metric without a value has only HELP and TYPE lines', () => {
  const text = format(gauge('a', 'Not known.', () => undefined))
  expect(text).toBe('# HELP a Not known.\n# TYPE a gauge\n')
  expect(parseMetrics(text).get('a')?.samples).toEqual([])
})

test('label values are escaped', () => {
  const odd = 'a"b\\c\nd,e}'
  const metric = labelled.gauge<undefined>('a', 'Odd.', ['x', 'y'], () => [
    { labels: [odd, ''], value: 1e21 }
  ])
  const [sample] = parseMetrics(format(metric)).get('a')?.samples ?? []
  expect(sample).toEqual({ name: 'a', labels: { x: odd, y: '' }, value: 1e21 })
})

test('a histogram in ms is rendered in seconds with cumulative buckets', () => {
  const histogram = new Histogram([1, 10])
  for (const ms of [0.5, 1, 10, 11, 2_000]) histogram.observe(ms)
  const text = format(timing('a_seconds', 'How long.', () => histogram))
  expect(text.split('\n').slice(2, -1)).toEqual([
    'a_seconds_bucket{le="0.001"} 2',
    'a_seconds_bucket{le="0.01"} 3',
    'a_seconds_bucket{le="+Inf"} 5',
    'a_seconds_sum 2.0225',
    'a_seconds_count 5'
  ])
  expect(total(parseMetrics(text), 'a_seconds_count')).toBe(5)
})

test('non-finite values are rendered as NaN, +Inf and -Inf', () => {
  const text = format(
    gauge('a', 'A.', () => Number.NaN),
    gauge('b', 'B.', () => Number.POSITIVE_INFINITY),
    gauge('c', 'C.', () => Number.NEGATIVE_INFINITY)
  )
  expect(text).toContain('\na NaN\n')
  expect(text).toContain('\nb +Inf\n')
  expect(text).toContain('\nc -Inf\n')
})

test('the test parser rejects invalid text', () => {
  const head = '# HELP a A.\n# TYPE a gauge\n'
  const wrong = [
    'a 1',
    'a 1\n',
    `${head}b 1\n`,
    `${head}a 1\na 1\n`,
    `${head}a{x="1",} 1\n`,
    `${head}a{x="1} 1\n`,
    `${head}a one\n`,
    `${head}${head}`,
    '# HELP a A.\n# TYPE a histogram\na_bucket{le="1"} 2\na_bucket{le="+Inf"} 1\n',
    '# HELP a A.\n# TYPE a histogram\na_bucket{le="+Inf"} 1\na_sum 1\na_count 2\n'
  ]
  for (const text of wrong) expect(() => parseMetrics(text), text).toThrow()
})
