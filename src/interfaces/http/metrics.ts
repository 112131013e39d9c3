import {
  counter,
  gauge,
  type Histogram,
  labelled,
  type Metric,
  OperationMetrics
} from '../../base/platform/metrics.ts'
import { realClock } from '../../base/platform/system.ts'
import { CODES, type Code } from '../../base/protocol/errors.ts'
import type { Backend } from '../backend/backend.ts'
import { errorCodesOf } from './api/openapi.ts'
import { API, type EndpointName } from './api/table.ts'
import type { Endpoint } from './api/types.ts'
import type { HttpReply } from './exchange.ts'
import { processMetrics } from './process-metrics.ts'

/** The status that nginx logs when the client disconnects before the response is sent. */
const CLIENT_CLOSED_STATUS = 499

const DATA_ENDPOINTS = (Object.keys(API) as EndpointName[]).filter((name) =>
  /^\/v1\/(kv|txn|locks\/)/.test(API[name].path)
)

export const METRICS_TYPE = 'text/plain; version=0.0.4; charset=utf-8'

export class HttpMetrics {
  /** Request counts by endpoint and by outcome, such as `200` or `404 not_found`. */
  readonly requests = new OperationMetrics()
  inFlight = 0
  direct = 0
  connections: { readonly count: number; readonly upgradedMax: number } | undefined

  constructor() {
    // Start every series at 0; otherwise `rate()` misses its first increase.
    for (const name of Object.keys(API) as EndpointName[]) {
      this.requests.register(name, outcomesOf(API[name]))
    }
    this.requests.register('unknown', [errorOutcome('unknown_route')])
  }

  /** Counts the request under `endpoint` when its response closes. */
  begin(endpoint: string, reply: HttpReply): void {
    const { raw } = reply
    const startedAt = realClock.monotonic()
    this.inFlight++
    raw.on('close', () => {
      const status = raw.writableFinished ? raw.statusCode : undefined
      this.end(endpoint, status, reply.errorCode, startedAt)
    })
  }

  /**
   * Yields the error codes of the endpoints for keys, transactions and locks, with their counts.
   */
  *errors(): Iterable<readonly [code: string, count: number]> {
    for (const name of DATA_ENDPOINTS) {
      for (const [outcome, count] of this.requests.kinds.get(name)?.outcomes ?? []) {
        const code = count > 0 ? outcome.split(' ')[1] : undefined
        if (code !== undefined) yield [code, count]
      }
    }
  }

  /** `status` is undefined if the client has disconnected. */
  end(endpoint: string, status: number | undefined, code: string | undefined, since: number): void {
    this.inFlight--
    const outcome = `${status ?? CLIENT_CLOSED_STATUS}${code === undefined ? '' : ` ${code}`}`
    this.requests.record(endpoint, outcome, realClock.monotonic() - since)
  }
}

const errorOutcome = (code: Code): string => `${CODES[code].status} ${code}`

function outcomesOf(endpoint: Endpoint): readonly string[] {
  return [...Object.keys(endpoint.responses), ...errorCodesOf(endpoint).map(errorOutcome)]
}

export const HTTP_METRICS: readonly Metric<HttpMetrics>[] = [
  labelled.counter(
    'keymesh_http_requests_total',
    'HTTP requests by endpoint, status and error code.',
    ['call', 'status', 'code'],
    ({ requests }) =>
      [...requests.kinds].flatMap(([endpoint, { outcomes }]) =>
        [...outcomes].map(([outcome, value]) => {
          const [status = '', code = ''] = outcome.split(' ')
          return { labels: [endpoint, status, code], value }
        })
      )
  ),
  labelled.timing(
    'keymesh_http_request_duration_seconds',
    'Time from receiving the request headers to sending the response.',
    ['call'],
    ({ requests }) => requests.durations()
  ),
  counter(
    'keymesh_http_direct_requests_total',
    'HTTP requests that took the direct path, which costs less CPU.',
    (metrics) => metrics.direct
  ),
  gauge(
    'keymesh_http_connections',
    'Open HTTP connections, including WebSockets.',
    ({ connections }) => connections?.count
  ),
  gauge(
    'keymesh_http_connections_limit',
    'Beyond this number, idle HTTP connections are closed, and new ones may be refused.',
    ({ connections }) => connections?.upgradedMax
  ),
  gauge('keymesh_http_requests_inside', 'HTTP requests in progress.', (metrics) => metrics.inFlight)
]

export async function ownMetrics(metrics: HttpMetrics, backend: Backend): Promise<string> {
  return backend.metrics() + metricsText(HTTP_METRICS, metrics) + (await processMetrics())
}

export function metricsText<S>(metrics: readonly Metric<S>[], source: S): string {
  let text = ''
  for (const metric of metrics) {
    const { name, help, type, labels, divisor } = metric
    text += `# HELP ${name} ${escapeHelp(help)}\n# TYPE ${name} ${type}\n`
    for (const sample of metric.read(source)) {
      const pairs = labels.map((label, i) => `${label}="${escapeLabel(sample.labels[i] ?? '')}"`)
      text +=
        typeof sample.value === 'number'
          ? sampleLine(name, pairs, sample.value)
          : histogramLines(name, pairs, sample.value, divisor)
    }
  }
  return text
}

function histogramLines(
  name: string,
  pairs: readonly string[],
  { bounds, counts, sum }: Histogram,
  divisor: number
): string {
  let text = ''
  let cumulative = 0
  for (const [i, count] of counts.entries()) {
    cumulative += count
    const bound = bounds[i]
    const le = bound === undefined ? '+Inf' : String(bound / divisor)
    text += sampleLine(`${name}_bucket`, [...pairs, `le="${le}"`], cumulative)
  }
  return (
    text +
    sampleLine(`${name}_sum`, pairs, sum / divisor) +
    sampleLine(`${name}_count`, pairs, cumulative)
  )
}

function sampleLine(name: string, pairs: readonly string[], value: number): string {
  return `${name}${pairs.length === 0 ? '' : `{${pairs.join(',')}}`} ${formatNumber(value)}\n`
}

function formatNumber(value: number): string {
  if (Number.isFinite(value)) return String(value)
  return Number.isNaN(value) ? 'NaN' : value > 0 ? '+Inf' : '-Inf'
}

function escapeLabel(text: string): string {
  return escapeHelp(text).replaceAll('"', '\\"')
}

function escapeHelp(text: string): string {
  return text.replace(/\\/g, '\\\\').replace(/\n/g, '\\n')
}
