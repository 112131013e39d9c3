import { createServer, type RequestListener, type Server } from 'node:http'
import { createServer as createHttpsServer } from 'node:https'
import type { Socket } from 'node:net'
import type { Logger } from '../../base/platform/logger.ts'
import { failure } from '../../base/protocol/errors.ts'
import type { Certificates } from '../../base/transport/tls/certificates.ts'
import { type Backend, STARTING_BACKEND } from '../backend/backend.ts'
import { HttpAccess } from './access/http-access.ts'
import { BROWSING_API } from './api/browsing.ts'
import { INSPECTION_API } from './api/inspection.ts'
import { openApiDocument } from './api/openapi.ts'
import { QUEUE_ENDPOINTS } from './api/queues.ts'
import { API, type EndpointName } from './api/table.ts'
import { Connections, closeGracefully, finalResponse } from './connections.ts'
import { serveDirectly } from './direct/connection.ts'
import { DirectRoutes } from './direct/routes.ts'
import { type EndpointCall, handlersOf, type Routes } from './endpoint-call.ts'
import { type Handler, JSON_TYPE } from './exchange.ts'
import { uploading } from './files/uploading.ts'
import { HttpMetrics, METRICS_TYPE, ownMetrics } from './metrics.ts'
import { countUnsent } from './output/response-output.ts'
import { RequestPipeline } from './pipeline.ts'
import { originsOf, parserFailure } from './request-checks.ts'
import { type Handlers, requestListener } from './request-listener.ts'
import { probeResponse, send } from './response.ts'
import { CLUSTER_ROUTES, seeds } from './routes/cluster.ts'
import { keyHistory } from './routes/key-history.ts'
import { KEY_ROUTES } from './routes/keys.ts'
import { LOCK_ROUTES } from './routes/locks.ts'
import { redisValue } from './routes/redis.ts'
import { ScanRoutes } from './routes/scans.ts'
import { TRANSACTION_ROUTES } from './routes/transactions.ts'
import { WatchRoutes } from './routes/watch.ts'
import { SocketUpgrades } from './sockets/upgrades.ts'
import { serveConsole } from './ui/console-files.ts'
import { ConsoleOrigins } from './ui/console-origins.ts'

interface HttpOptions {
  /** With `--processes`, all processes listen on the same socket unless `exclusive` is set. */
  readonly address: { readonly host: string; readonly port: number; readonly exclusive?: boolean }
  readonly token: string | readonly string[] | undefined
  readonly certificates?: Certificates | undefined
  /** Whether to serve the console. */
  readonly ui?: boolean
  /** The origins of web pages that may call the node. */
  readonly allowedOrigins?: readonly string[]
  /** This listener's share of the file descriptors. */
  readonly socketsMax?: number
  readonly logger: Logger
}

export interface HttpServer {
  readonly url: URL
  /** Until this is called, requests fail with `unavailable`. */
  serve(backend: Backend): void
  readonly metrics: () => Promise<string>
  /** Stops listening and gives requests in progress up to `graceMs` to finish. */
  stop(graceMs: number): Promise<void>
}

/** Fits two percent-encoded 4 KiB keys, one in the path and one in a header, plus other headers. */
const HEADER_BYTES_MAX = 40 * 1024
/** Fixed, because it limits clients about which nothing is known yet. */
const HEADERS_TIMEOUT_MS = 10_000
/** Allows for a 1 MiB body on a slow network. */
const REQUEST_TIMEOUT_MS = 60_000
/**
 * The idle timeout of a connection. It exceeds that of load balancers (Google 600 s, AWS and nginx
 * 60 s): if the server closed first, a request could race with the close and be lost.
 */
const KEEP_ALIVE_MS = 620_000
const TIMEOUT_CHECK_MS = 2_000

const CONNECTIONS_MAX = 12_000

/** Rejects if it cannot listen on `address`. */
export async function startHttpServer(options: HttpOptions): Promise<HttpServer> {
  const { address, token, certificates, logger, socketsMax = CONNECTIONS_MAX } = options
  let backend = STARTING_BACKEND
  const pipeline = new RequestPipeline({
    onWritten: (response) => countUnsent(backend.output, response, 'http')
  })
  const metrics = new HttpMetrics()
  const origins = options.ui ? new ConsoleOrigins(() => backend, token !== undefined) : undefined
  const trusted = originsOf(options.allowedOrigins ?? [], origins)
  const access = new HttpAccess(() => backend, address.host, token, trusted)
  const { handlers, endStreams } = createRoutes(metrics, logger)
  const ui = origins && serveConsole(origins, address.host)
  const checks = { pipeline, metrics, trusted, access, logger }
  const server = openServer(certificates, requestListener({ ...checks, handlers, ui }))
  answerMalformed(server, pipeline, logger)
  const connections = new Connections(server, pipeline)
  metrics.connections = connections
  const routes = new DirectRoutes(access.known.bind(access), logger)
  const parts = { server, pipeline, connections }
  serveDirectly({ ...parts, routes, metrics })
  const sockets = new SocketUpgrades({ ...options, ...parts, backend: () => backend })
  return {
    url: await connections.listen(address, Math.min(CONNECTIONS_MAX, socketsMax)),
    serve: (nodeBackend) => {
      backend = nodeBackend
      if (backend.inspection) backend.inspection.traffic.httpErrors = () => metrics.errors()
    },
    metrics: () => ownMetrics(metrics, backend),
    stop: async (graceMs) => {
      endStreams()
      sockets.end()
      backend.onStopping()
      await connections.end(graceMs)
    }
  }
}

/** The routes of inspection, browsing, files and queues are imported on their first request. */
function createRoutes(metrics: HttpMetrics, logger: Logger) {
  const watches = new WatchRoutes()
  const scans = new ScanRoutes()
  const stopping = new AbortController()
  const inspection = lazily(
    async () =>
      new (await import('./inspection/routes.ts')).InspectionRoutes(logger, stopping.signal)
  )
  const browsing = async () => (await import('./browsing/routes.ts')).BROWSING_ROUTES
  const queues = lazily(async () => new (await import('./routes/queues.ts')).QueueRoutes())
  const files = lazily(async () => new (await import('./routes/files.ts')).FileRoutes(logger))
  const file: Handler = async (request, reply) => (await files()).handle(request, reply)
  const document = Buffer.from(JSON.stringify(openApiDocument(API)))
  const live: Handler = (_request, reply) => send(reply, probeResponse('live', []))
  const ready: Handler = ({ backend, endpoint }, reply) =>
    send(reply, probeResponse('ready', backend().notReadyReasons(endpoint === 'readyzWritable')))
  const handlers: Handlers = {
    ...handlersOf({
      ...KEY_ROUTES,
      ...TRANSACTION_ROUTES,
      ...LOCK_ROUTES,
      ...CLUSTER_ROUTES,
      ...loadedRoutes(INSPECTION_API, inspection),
      ...loadedRoutes(BROWSING_API, browsing),
      ...loadedRoutes(QUEUE_ENDPOINTS, queues),
      scan: (call) =>
        call.query.delimiter === undefined
          ? scans.read(call)
          : inspection().then((routes) => routes.list(call)),
      count: (call) => scans.count(call),
      deleteRange: (call) => scans.delete(call),
      watch: (call) => watches.watch(call),
      changes: (call) => watches.changes(call),
      keyHistory,
      redisValue,
      openapi: ({ reply }) => reply.type(JSON_TYPE).send(document)
    }),
    // Files stream their bodies, and the remaining endpoints ignore the query.
    getFile: file,
    putFile: file,
    deleteFile: file,
    seeds,
    metrics: async (request, reply) => {
      const backend = request.backend()
      reply
        .type(METRICS_TYPE)
        .send(await (backend.machineMetrics?.() ?? ownMetrics(metrics, backend)))
    },
    livez: live,
    healthz: live,
    readyz: ready,
    readyzWritable: ready
  }
  const endStreams = (): void => {
    watches.end()
    stopping.abort()
  }
  return { handlers, endStreams }
}

function lazily<T>(load: () => Promise<T>): () => Promise<T> {
  let loading: Promise<T> | undefined
  return () => (loading ??= load())
}

function loadedRoutes<Name extends EndpointName>(
  endpoints: Record<Name, unknown>,
  load: () => Promise<Routes<NoInfer<Name>>>
): Routes<Name> {
  const route = async (call: EndpointCall<Name>) => (await load())[call.endpoint](call)
  return Object.fromEntries(Object.keys(endpoints).map((name) => [name, route])) as Record<
    Name,
    typeof route
  >
}

/** Gives what Node.js would answer by itself, or not at all, the error format of the API. */
function answerMalformed(server: Server, pipeline: RequestPipeline, logger: Logger): void {
  server.on('clientError', (error: NodeJS.ErrnoException, socket: Socket) => {
    if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT' && mayBeLate(socket, pipeline)) return
    logger.log('debug', 'cannot parse HTTP request', { reason: error.code ?? error.message })
    if (error.code === 'ECONNRESET') socket.destroy()
    // No request has arrived, so close silently. The client would mistake an error for the
    // response to its first request.
    else if (socket.bytesRead === 0) closeGracefully(socket)
    else
      pipeline
        .of(socket)
        .end((needsResponse) =>
          closeGracefully(
            socket,
            needsResponse ? parserFailure(error, HEADER_BYTES_MAX) : undefined
          )
        )
  })
  server.on('connect', (_request, socket: Socket) => {
    // Handle errors here, because Node.js has removed its own listeners from this socket.
    socket.on('error', () => socket.destroy())
    const refusal = failure('unknown_route', 'CONNECT is not supported; this node is not a proxy')
    pipeline.of(socket).end(() => closeGracefully(socket, refusal))
  })
  // `checkFraming` answers unknown Expect values. Node.js itself answers 100-continue.
  server.on('checkExpectation', (request, response) => server.emit('request', request, response))
}

/** Whether a request may be late: it uploads a file, or the node has stopped reading it. */
function mayBeLate(socket: Socket, pipeline: RequestPipeline): boolean {
  return uploading.has(socket) || pipeline.of(socket).isBacklogged
}

export function openServer(
  certificates: Certificates | undefined,
  listener: RequestListener
): Server {
  const options = {
    maxHeaderSize: HEADER_BYTES_MAX,
    headersTimeout: HEADERS_TIMEOUT_MS,
    requestTimeout: REQUEST_TIMEOUT_MS,
    keepAliveTimeout: KEEP_ALIVE_MS,
    connectionsCheckingInterval: TIMEOUT_CHECK_MS,
    // `checkFraming` checks the Host header and responds in our error format.
    requireHostHeader: false
  }
  const server =
    certificates?.attach(
      createHttpsServer(
        { ...options, ...certificates.serverOptions, allowHalfOpen: true },
        listener
      ),
      finalResponse(failure('invalid_argument', 'this address requires TLS; use https://'))
    ) ?? createServer(options, listener)
  // Disable the limit on the number of headers. Some Node.js versions silently drop the excess
  // headers, which could include a condition such as If-Match.
  server.maxHeadersCount = 0
  return server
}
