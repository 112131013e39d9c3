import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { failure } from '../../base/protocol/errors.ts'
import { quoteValue } from './bad-request.ts'
import { Connections } from './connections.ts'
import { JSON_TYPE } from './exchange.ts'
import { METRICS_TYPE } from './metrics.ts'
import { RequestPipeline } from './pipeline.ts'
import { type AccessCheck, createAccessCheck } from './request-checks.ts'
import { failureResponse, probeResponse } from './response.ts'

/** What the monitor address reports on: one node, or all processes of a machine. */
export interface Monitored {
  /** Why a restart is needed. */
  notLiveReasons(): Promise<readonly string[]>
  notReadyReasons(forWrites: boolean): Promise<readonly string[]>
  metrics(): Promise<string>
}

interface MonitorOptions {
  readonly host: string
  readonly port: number
  readonly hasMetrics: boolean
  /** This listener's share of the file descriptors. */
  readonly socketsMax?: number
}

export interface MonitorServer {
  readonly url: URL
  stop(graceMs: number): Promise<void>
}

/** A string is the text of the metrics, and an object is sent as JSON. */
type Answer = { readonly status: number; readonly body: string | object | undefined }

const CONNECTIONS_MAX = 128
/** Requests have no body, so they fit into one round trip. */
const REQUEST_TIMEOUT_MS = 10_000
const TIMEOUT_CHECK_MS = 2_000
/** The series that name a user, or a queue and thus a part of its keys, need a token. */
const PRIVATE_LABEL = /[{,](queue|user)="/
const NO_METRICS = failure(
  'unknown_route',
  'this node runs with --no-monitor-metrics; get /metrics from its HTTP address'
)

/**
 * Serves the probes and the metrics without TLS and without a token, because the kubelet can
 * present no certificate. It reaches no keys and changes nothing. Rejects if it cannot listen.
 */
export async function startMonitorServer(
  { host, port, hasMetrics, socketsMax = CONNECTIONS_MAX }: MonitorOptions,
  monitored: Monitored
): Promise<MonitorServer> {
  const pipeline = new RequestPipeline({ readsMax: 1 })
  const checkScrape: AccessCheck = hasMetrics
    ? createAccessCheck(host, undefined)
    : () => NO_METRICS
  const timeouts = {
    headersTimeout: REQUEST_TIMEOUT_MS,
    requestTimeout: REQUEST_TIMEOUT_MS,
    connectionsCheckingInterval: TIMEOUT_CHECK_MS
  }
  const server = createServer(timeouts, (request, response) => {
    pipeline.enqueue(request, response, () => {
      void answer(request, monitored, checkScrape).then((result) => send(response, result))
    })
  })
  const connections = new Connections(server, pipeline)
  const url = await connections.listen({ host, port }, Math.min(CONNECTIONS_MAX, socketsMax))
  return { url, stop: (graceMs) => connections.end(graceMs) }
}

async function answer(
  { method, url = '', headers }: IncomingMessage,
  monitored: Monitored,
  checkScrape: AccessCheck
): Promise<Answer> {
  const path = method === 'GET' || method === 'HEAD' ? url.split('?')[0] : undefined
  switch (path) {
    case '/livez':
    case '/healthz':
      return probeResponse('live', await monitored.notLiveReasons())
    case '/readyz':
    case '/readyz/writable':
      return probeResponse('ready', await monitored.notReadyReasons(path !== '/readyz'))
    case '/metrics': {
      const refusal = checkScrape(headers, url)
      if (refusal) return failureResponse(refusal)
      const lines = (await monitored.metrics()).split('\n')
      return { status: 200, body: lines.filter((line) => !PRIVATE_LABEL.test(line)).join('\n') }
    }
    default: {
      const message =
        `no endpoint matches ${method} ${quoteValue(url)}; the monitor address serves only ` +
        'GET /livez, /readyz, /readyz/writable and /metrics'
      return failureResponse(failure('unknown_route', message))
    }
  }
}

function send(response: ServerResponse, { status, body }: Answer): void {
  const isText = typeof body === 'string'
  response.statusCode = status
  response.setHeader('content-type', isText ? METRICS_TYPE : JSON_TYPE)
  response.setHeader('cache-control', 'no-store')
  response.end(isText ? body : JSON.stringify(body))
}
