import { createServer, type RequestListener, type Server } from 'node:http'
import { createServer as createHttpsServer } from 'node:https'
import type { Socket } from 'node:net'
import Fastify, {
  type FastifyError,
  type FastifyInstance,
  type FastifyReply,
  type FastifyRequest
} from 'fastify'
import type { Logger } from '../../base/platform/logger.ts'
import { failure } from '../../base/protocol/errors.ts'
import { SOCKET_PATH } from '../../base/protocol/socket-login.ts'
import type { Certificates } from '../../base/transport/tls/certificates.ts'
import { type Backend, STARTING_BACKEND } from '../backend/backend.ts'
import { type BackendOf, HttpAccess } from './access/http-access.ts'
import type { BrowsingEndpoint } from './api/browsing.ts'
import type { FILE_ENDPOINTS } from './api/files.ts'
import type { InspectionEndpoint } from './api/inspection.ts'
import { openApiDocument } from './api/openapi.ts'
import type { QUEUE_ENDPOINTS } from './api/queues.ts'
import { API, type EndpointName } from './api/table.ts'
import type { Endpoint } from './api/types.ts'
import { BadRequest, quoteValue } from './bad-request.ts'
import { RequestBodies } from './body.ts'
import { Connections, closeGracefully, finalResponse } from './connections.ts'
import { allowOrigins } from './cors.ts'
import { serveDirectly } from './direct/connection.ts'
import { DirectRoutes } from './direct/routes.ts'
import { uploading } from './files/uploading.ts'
import { InspectionLoader } from './inspection/loader.ts'
import { LoadShedder } from './load-shedding.ts'
import { HttpMetrics, ownMetrics, sendMetrics } from './metrics.ts'
import { countUnsent } from './output/response-output.ts'
import { RequestPipeline } from './pipeline.ts'
import { endpointOf, internalPath, internalUrl, requestReader } from './request.ts'
import { checkFraming, originsOf, parserFailure, type TrustedOrigins } from './request-checks.ts'
import { clusterOf, internalFailure, sendBadRequest, sendError } from './response.ts'
import { ClusterRoutes } from './routes/cluster.ts'
import type { FileRoutes } from './routes/files.ts'
import { getKeyHistory } from './routes/key-history.ts'
import { KeyRoutes } from './routes/keys.ts'
import { LockRoutes } from './routes/locks.ts'
import type { QueueRoutes } from './routes/queues.ts'
import { getRedisValue } from './routes/redis.ts'
import { ScanRoutes } from './routes/scans.ts'
import { TransactionRoutes } from './routes/transactions.ts'
import { WatchRoutes } from './routes/watch.ts'
import { shortenToken, TOKEN_LENGTH_MAX } from './session-token.ts'
import { NOT_AN_UPGRADE, SocketUpgrades } from './sockets/upgrades.ts'
import { ensureTrace } from './tracing.ts'
import { CONSOLE_ROUTE, isConsoleRequest, serveConsole } from './ui/console-files.ts'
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

type Handler = (request: FastifyRequest, reply: FastifyReply) => void | Promise<void>

type FileEndpoint = keyof typeof FILE_ENDPOINTS
type QueueEndpoint = keyof typeof QUEUE_ENDPOINTS

type Handlers = Readonly<Record<EndpointName, Handler>>

const CONNECTIONS_MAX = 12_000

/** Rejects if it cannot listen on `address`. */
export async function startHttpServer(options: HttpOptions): Promise<HttpServer> {
  const { address, token, certificates, logger } = options
  let backend = STARTING_BACKEND
  const pipeline = new RequestPipeline({
    onWritten: (response) => countUnsent(backend.output, response, 'http')
  })
  const metrics = new HttpMetrics(logger)
  const origins = options.ui ? new ConsoleOrigins(() => backend, token !== undefined) : undefined
  const trusted = originsOf(options.allowedOrigins ?? [], origins)
  const access = new HttpAccess(() => backend, address.host, token, trusted)
  const backendOf: BackendOf = (request) => access.backendOf(request)
  const onRejected = (endpoint: EndpointName): void =>
    metrics.recordRejection(internalPath(endpoint), 'overloaded')
  const shedder = new LoadShedder({ backend: () => backend, access, onRejected })
  const app = createApp(pipeline, shedder, options)
  const connections = new Connections(app.server, pipeline)
  metrics.attach(app)
  addPipelining(app, pipeline)
  rejectTunnels(app, pipeline)
  shortenSessionTokens(app, () => backend)
  addRequestChecks(app, access, trusted)
  if (origins !== undefined) serveConsole(app, origins, address.host)
  const bodies = new RequestBodies(() => backend.input)
  const { watches, inspection } = addAllRoutes(app, backendOf, { metrics, bodies, logger })
  const routes = new DirectRoutes(access.known.bind(access), logger)
  const parts = { server: app.server, pipeline, connections }
  serveDirectly({ ...parts, routes, bodies, metrics })
  const sockets = new SocketUpgrades({ ...options, ...parts, backend: () => backend })
  const authority = await listen(app, options)
  return {
    url: new URL(`${certificates === undefined ? 'http' : 'https'}://${authority}`),
    serve: (nodeBackend) => {
      backend = nodeBackend
      if (backend.inspection) backend.inspection.traffic.httpErrors = () => metrics.errors()
    },
    metrics: async () => ownMetrics(metrics, backend),
    stop: async (graceMs) => {
      watches.end()
      sockets.end()
      inspection.end()
      backend.onStopping()
      await connections.end(graceMs)
      await app.close()
    }
  }
}

function addAllRoutes(
  app: FastifyInstance,
  backendOf: BackendOf,
  { metrics, bodies, logger }: { metrics: HttpMetrics; bodies: RequestBodies; logger: Logger }
) {
  const watches = new WatchRoutes(backendOf)
  const inspection = new InspectionLoader({ backend: backendOf, bodies, logger })
  addRoutes(app, { ...createKeyHandlers(backendOf, bodies, inspection), ...inspection.handlers })
  addRoutes(app, createHandlers(backendOf, metrics, watches, bodies))
  addRoutes(app, createFileHandlers(backendOf, logger))
  addRoutes(app, createQueueHandlers(backendOf, bodies))
  addErrorHandlers(app, logger)
  return { watches, inspection }
}

/** Starts listening, and resolves to `host:port` for use in a URL. */
async function listen(app: FastifyInstance, options: HttpOptions): Promise<string> {
  const { address, socketsMax = CONNECTIONS_MAX } = options
  app.server.maxConnections = Math.min(CONNECTIONS_MAX, socketsMax)
  // Disable the limit on the number of headers. Some Node.js versions silently drop the excess
  // headers, which could include a condition such as If-Match.
  app.server.maxHeadersCount = 0
  await app.listen({ ...address })
  const bound = app.server.address()
  const port = typeof bound === 'object' && bound !== null ? bound.port : address.port
  return `${address.host.includes(':') ? `[${address.host}]` : address.host}:${port}`
}

function createApp(
  pipeline: RequestPipeline,
  shedder: LoadShedder,
  { certificates, ui, logger }: HttpOptions
): FastifyInstance {
  return Fastify({
    serverFactory: (handler) =>
      openServer(certificates, (request, response) => {
        if (shedder.tryReject(request, response)) pipeline.markAnswered(request, response)
        else handler(request, response)
      }),
    rewriteUrl: (request) =>
      ui && isConsoleRequest(request) ? CONSOLE_ROUTE : internalUrl(request),
    // Requests are validated by our own schemas, so keep Fastify from loading its compilers.
    schemaController: {
      compilersFactory: { buildValidator: noCompiler, buildSerializer: noCompiler }
    },
    forceCloseConnections: 'idle',
    // Keep serving requests while closing. Fastify would otherwise send a 503 that is not in our
    // error format.
    return503OnClosing: false,
    clientErrorHandler: (error, socket) => {
      if (error.code === 'ERR_HTTP_REQUEST_TIMEOUT' && mayBeLate(socket, pipeline)) return
      logger.log('debug', 'cannot parse HTTP request', { reason: error.code ?? error.message })
      if (error.code === 'ECONNRESET') socket.destroy()
      // No request has arrived, so close silently. The client would mistake an error for the
      // response to its first request.
      else if (socket.bytesRead === 0) closeGracefully(socket)
      else
        pipeline.end(socket, (needsResponse) =>
          closeGracefully(
            socket,
            needsResponse ? parserFailure(error, HEADER_BYTES_MAX) : undefined
          )
        )
    }
  })
}

/** Whether a request may be late: it uploads a file, or the node has stopped reading it. */
function mayBeLate(socket: Socket, pipeline: RequestPipeline): boolean {
  return uploading.has(socket) || pipeline.isBacklogged(socket)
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
  if (certificates === undefined) return createServer(options, listener)
  return certificates.attach(
    createHttpsServer({ ...options, ...certificates.serverOptions, allowHalfOpen: true }, listener),
    finalResponse(failure('invalid_argument', 'this address requires TLS; use https://'))
  )
}

function noCompiler(): never {
  throw new Error('routes must not have a Fastify schema')
}

function addPipelining(app: FastifyInstance, pipeline: RequestPipeline): void {
  app.addHook('onRequest', (request, reply, next) => {
    // Prevents heuristic caching (RFC 9111, 4.2.2).
    reply.header('cache-control', 'no-store')
    pipeline.enqueue(request.raw, reply.raw, next)
  })
}

/** Shortens long session tokens on arrival: echoing them could exceed a proxy's header limit. */
function shortenSessionTokens(app: FastifyInstance, backend: () => Backend): void {
  app.addHook('onRequest', ({ raw: { headers } }, _reply, next) => {
    const token = headers['keymesh-session']?.toString() ?? ''
    if (token.length > TOKEN_LENGTH_MAX) {
      headers['keymesh-session'] = shortenToken(token, clusterOf(backend()))
    }
    next()
  })
}

/** Answers CONNECT with an error. By default, Node.js closes the connection without a response. */
function rejectTunnels(app: FastifyInstance, pipeline: RequestPipeline): void {
  app.server.on('connect', (_request, socket: Socket) => {
    // Handle errors here, because Node.js has removed its own listeners from this socket.
    socket.on('error', () => socket.destroy())
    pipeline.end(socket, () => {
      closeGracefully(
        socket,
        failure('unknown_route', 'CONNECT is not supported; this node is not a proxy')
      )
    })
  })
}

function addRequestChecks(app: FastifyInstance, access: HttpAccess, trusted: TrustedOrigins): void {
  allowOrigins(app, trusted)
  app.addHook('onRequest', (request, reply, next) => {
    const name = endpointOf(request)
    const endpoint: Endpoint | undefined = name && API[name]
    const failed = checkFraming(request.raw)
    if (failed !== undefined) sendError(reply, failed)
    else if (endpoint?.anonymous || request.url === CONSOLE_ROUTE) next()
    else access.admit(request, reply, next)
  })
  // Pass unknown Expect values on to `checkFraming`, which responds in our error format.
  app.server.on('checkExpectation', (request, response) => {
    app.server.emit('request', request, response)
  })
  // Keep Fastify from parsing bodies: routes read raw bytes, whatever the Content-Type.
  for (const method of ['PUT', 'POST', 'DELETE', 'PATCH', 'QUERY']) {
    app.addHttpMethod(method, { hasBody: false, overrideExisting: true })
  }
}

function addRoutes<N extends EndpointName>(
  app: FastifyInstance,
  handlers: Pick<Handlers, N>
): void {
  for (const name of Object.keys(handlers) as N[]) {
    const { method, head }: Endpoint = API[name]
    const url = internalPath(name)
    app.route({ method, url, exposeHeadRoute: head === true, handler: handlers[name] })
  }
}

function createKeyHandlers(
  backend: BackendOf,
  bodies: RequestBodies,
  inspection: InspectionLoader
) {
  const keys = new KeyRoutes(backend, bodies)
  const scans = new ScanRoutes(backend, (reply) => inspection.handle('scan', reply))
  return {
    get: (request, reply) => keys.get(request, reply),
    put: (request, reply) => keys.write('put', request, reply),
    delete: (request, reply) => keys.write('delete', request, reply),
    increment: (request, reply) => keys.write('increment', request, reply),
    touch: (request, reply) => keys.write('touch', request, reply),
    scan: (request, reply) => scans.read(request, reply),
    count: (request, reply) => scans.count(request, reply),
    deleteRange: (request, reply) => scans.delete(request, reply)
  } satisfies Partial<Handlers>
}

function createHandlers(
  backend: BackendOf,
  metrics: HttpMetrics,
  watches: WatchRoutes,
  bodies: RequestBodies
): Omit<
  Handlers,
  FileEndpoint | QueueEndpoint | InspectionEndpoint | keyof ReturnType<typeof createKeyHandlers>
> {
  const locks = new LockRoutes(backend, bodies)
  const transactions = new TransactionRoutes(backend, bodies)
  const cluster = new ClusterRoutes(backend, bodies)
  const readOpenApiRequest = requestReader(API.openapi)
  const document = Buffer.from(JSON.stringify(openApiDocument(API)))
  const live: Handler = (_request, reply) => void reply.send({ live: true })
  return {
    watch: (request, reply) => watches.watch(request, reply),
    changes: (request, reply) => watches.changes(request, reply),
    keyHistory: (request, reply) => getKeyHistory(backend(request), request, reply),
    txn: (request, reply) => transactions.run(request, reply),
    txnState: (request, reply) => transactions.state(request, reply),
    lock: (request, reply) => locks.lock(request, reply),
    keepLock: (request, reply) => locks.renew(request, reply),
    unlock: (request, reply) => locks.unlock(request, reply),
    lockState: (request, reply) => locks.state(request, reply),
    redisValue: (request, reply) => getRedisValue(backend(request), request, reply),
    ...createBrowsingHandlers(backend),
    cluster: (request, reply) => cluster.state(request, reply),
    seeds: (request, reply) => cluster.seeds(request, reply),
    setCluster: (request, reply) => cluster.set(request, reply),
    regroupCluster: (request, reply) => cluster.request('regroupCluster', request, reply),
    upgradeCluster: (request, reply) => cluster.request('upgradeCluster', request, reply),
    drain: (request, reply) => cluster.change('drain', request, reply),
    setWeight: (request, reply) => cluster.setWeight(request, reply),
    undrain: (request, reply) => cluster.change('undrain', request, reply),
    removeNode: (request, reply) => cluster.change('remove', request, reply),
    openapi: (request, reply) => {
      readOpenApiRequest(request)
      reply.type('application/json; charset=utf-8').send(document)
    },
    metrics: (request, reply) => sendMetrics(reply, metrics, backend(request)),
    livez: live,
    healthz: live,
    readyz: (request, reply) => {
      const reasons = backend(request).notReadyReasons()
      if (reasons.length === 0) reply.send({ ready: true })
      else reply.code(503).send({ ready: false, reasons })
    }
  }
}

/** Creates handlers that import the file modules on the first file request. */
function createFileHandlers(backend: BackendOf, logger: Logger): Pick<Handlers, FileEndpoint> {
  let routes: Promise<FileRoutes> | undefined
  const handle: Handler = async (request, reply) => {
    routes ??= import('./routes/files.ts').then(({ FileRoutes }) => new FileRoutes(backend, logger))
    await (await routes).handle(request, reply)
  }
  return { getFile: handle, putFile: handle, deleteFile: handle }
}

/** Creates handlers that import the queue modules on the first request for a queue. */
function createQueueHandlers(
  backend: BackendOf,
  bodies: RequestBodies
): Pick<Handlers, QueueEndpoint> {
  let loaded: Promise<QueueRoutes> | undefined
  const handler =
    (serve: (routes: QueueRoutes, reply: FastifyReply) => void): Handler =>
    async (_request, reply) => {
      loaded ??= import('./routes/queues.ts').then((it) => new it.QueueRoutes(backend, bodies))
      serve(await loaded, reply)
      await reply
    }
  return {
    addJob: handler((routes, reply) => routes.add(reply)),
    countJobs: handler((routes, reply) => routes.count(reply)),
    pendingJobs: handler((routes, reply) => routes.list('pendingJobs', reply)),
    deadLetters: handler((routes, reply) => routes.list('deadLetters', reply)),
    retryJob: handler((routes, reply) => routes.removeDead('retry', reply)),
    discardJob: handler((routes, reply) => routes.removeDead('discard', reply))
  }
}

/** Creates handlers that import the code of tables and Redis on their first request. */
function createBrowsingHandlers(backend: BackendOf): Pick<Handlers, BrowsingEndpoint> {
  const browse =
    (name: BrowsingEndpoint): Handler =>
    async (request, reply) =>
      await (await import('./browsing/routes.ts')).browse(name, backend(request), reply)
  return {
    listRedisKeys: browse('listRedisKeys'),
    listTables: browse('listTables'),
    listRows: browse('listRows'),
    findLayer: browse('findLayer')
  }
}

function addErrorHandlers(app: FastifyInstance, logger: Logger): void {
  app.setNotFoundHandler((request, reply) => {
    const message =
      `no endpoint matches ${request.method} ${quoteValue(request.originalUrl)}; see ` +
      '/openapi.json'
    const isSocket = request.originalUrl.split('?')[0] === SOCKET_PATH
    sendError(reply, isSocket ? NOT_AN_UPGRADE : failure('unknown_route', message))
  })
  app.setErrorHandler((error: FastifyError, request: FastifyRequest, reply: FastifyReply) => {
    if (error instanceof BadRequest) {
      sendBadRequest(reply, error)
    } else if (error.statusCode !== undefined && error.statusCode < 500) {
      sendError(reply, failure('invalid_argument', error.message))
    } else {
      const trace = ensureTrace(request, reply)
      sendError(reply, internalFailure(logger, request.method, trace, error))
    }
  })
}
