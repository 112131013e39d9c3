import { createServer, type RequestListener, type Server } from 'node:http'
import type { Socket } from 'node:net'
import process from 'node:process'
import Fastify, {
  type FastifyError,
  type FastifyInstance,
  type FastifyReply,
  type FastifyRequest
} from 'fastify'
import type { Logger } from '../platform/logger.ts'
import { failure } from '../protocol/errors.ts'
import { openApiDocument } from './api/openapi.ts'
import { API, type EndpointName } from './api/table.ts'
import type { Endpoint } from './api/types.ts'
import { type Backend, STARTING_BACKEND } from './backend.ts'
import { RequestBodies } from './body.ts'
import { Connections, closeGracefully, RequestPipeline } from './connections.ts'
import { LoadShedder } from './load-shedding.ts'
import { HttpMetrics, sendMetrics } from './metrics.ts'
import { endpointOf, internalPath, internalUrl, requestReader } from './request.ts'
import {
  type AccessCheck,
  checkFraming,
  createAccessCheck,
  parserFailure
} from './request-checks.ts'
import { clusterOf, sendBadRequest, sendError } from './response.ts'
import { ClusterRoutes } from './routes/cluster.ts'
import { KeyRoutes } from './routes/keys.ts'
import { LockRoutes } from './routes/locks.ts'
import { ScanRoutes } from './routes/scans.ts'
import { TransactionRoutes } from './routes/transactions.ts'
import { WatchRoutes } from './routes/watch.ts'
import { shortenToken, TOKEN_LENGTH_MAX } from './session-token.ts'
import { ensureTrace } from './tracing.ts'
import { BadRequest } from './url-keys.ts'

export interface HttpOptions {
  readonly address: { readonly host: string; readonly port: number }
  /** Callers must send it; undefined: anybody may call. */
  readonly token: string | undefined
  readonly logger: Logger
}

/** The HTTP API of a node, listening. */
export interface HttpServer {
  readonly url: URL
  /** From now on calls go to `calls`; until then they are answered `unavailable`. */
  serve(backend: Backend): void
  /** Takes no new connection, finishes what is inside, hangs up on what is left after `graceMs`. */
  stop(graceMs: number): Promise<void>
}

/** A key of 4 KiB in the path and one in a header, all percent-encoded, and what else there is. */
const HEADER_BYTES_MAX = 40 * 1024
const HEADERS_TIMEOUT_MS = 10_000
/** For a whole request: 1 MiB over a slow line. */
const REQUEST_TIMEOUT_MS = 60_000
/**
 * Longer than any load balancer keeps an idle connection: if the server closes it first, the next
 * request may cross with that and is lost. Google's keeps them for 600 s, those of AWS and nginx
 * for 60. Connections closes them earlier where there are too many.
 */
const KEEP_ALIVE_MS = 620_000
const TIMEOUT_CHECK_MS = 2_000

/** Rejects when the place cannot be listened on. */
export async function startHttpServer({
  address,
  token,
  logger
}: HttpOptions): Promise<HttpServer> {
  let backend = STARTING_BACKEND
  const pipeline = new RequestPipeline()
  const metrics = new HttpMetrics(logger)
  const checkAccess = createAccessCheck(address.host, token)
  const onRejected = (endpoint: EndpointName): void =>
    metrics.recordRejection(internalPath(endpoint), 'overloaded')
  const shedder = new LoadShedder({ backend: () => backend, checkAccess, onRejected })
  const app = createApp(pipeline, shedder, logger)
  const connections = new Connections(app.server, pipeline)
  metrics.attach(app)
  addPipelining(app, pipeline)
  rejectTunnels(app, pipeline)
  shortenSessionTokens(app, () => backend)
  addRequestChecks(app, checkAccess)
  const watches = new WatchRoutes(() => backend)
  addRoutes(
    app,
    createHandlers(() => backend, metrics, watches)
  )
  addErrorHandlers(app, logger)
  app.server.maxConnections = connectionLimit(openFilesMax())
  // Bounded by their bytes. Over a count, some versions drop the rest in silence: a condition, too.
  app.server.maxHeadersCount = 0
  await app.listen({ host: address.host, port: address.port })
  const bound = app.server.address()
  const port = typeof bound === 'object' && bound !== null ? bound.port : address.port
  const host = address.host.includes(':') ? `[${address.host}]` : address.host
  return {
    url: new URL(`http://${host}:${port}`),
    serve: (nodeBackend) => {
      backend = nodeBackend
    },
    stop: async (graceMs) => {
      watches.end()
      backend.onStopping?.()
      await connections.end(graceMs)
      await app.close()
    }
  }
}

function createApp(
  pipeline: RequestPipeline,
  shedder: LoadShedder,
  logger: Logger
): FastifyInstance {
  return Fastify({
    serverFactory: (handler) =>
      openServer((request, response) => {
        if (shedder.tryReject(request, response)) pipeline.markAnswered(request, response)
        else handler(request, response)
      }),
    rewriteUrl: internalUrl,
    // Our own schemas read requests; this keeps Fastify from loading validators of its own.
    schemaController: {
      compilersFactory: { buildValidator: noCompiler, buildSerializer: noCompiler }
    },
    forceCloseConnections: 'idle',
    // Fastify's answer would be in another form than ours; the node behind still takes calls then.
    return503OnClosing: false,
    clientErrorHandler: (error, socket) => {
      logger.log('debug', 'not a request', { reason: error.code ?? error.message })
      if (error.code === 'ECONNRESET') socket.destroy()
      // It connected and asked for nothing: an answer would be taken for that to what it may ask.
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

function openServer(listener: RequestListener): Server {
  return createServer(
    {
      maxHeaderSize: HEADER_BYTES_MAX,
      headersTimeout: HEADERS_TIMEOUT_MS,
      requestTimeout: REQUEST_TIMEOUT_MS,
      keepAliveTimeout: KEEP_ALIVE_MS,
      connectionsCheckingInterval: TIMEOUT_CHECK_MS,
      // Node.js would refuse those without one in another form than ours.
      requireHostHeader: false
    },
    listener
  )
}

/** Fastify calls it for routes with a Fastify schema, of which there are none. */
function noCompiler(): never {
  throw new Error('no route has a schema of Fastify')
}

function addPipelining(app: FastifyInstance, pipeline: RequestPipeline): void {
  app.addHook('onRequest', (request, reply, next) => {
    // Else a cache may keep an answer for as long as it thinks right (RFC 9111, 4.2.2).
    reply.header('cache-control', 'no-store')
    if (pipeline.enqueue(request.raw, reply.raw, next)) return
    sendError(reply, failure('overloaded', 'too many requests wait on this connection'))
  })
}

/** Every answer gives the token back, and would be too long for many who read it. */
function shortenSessionTokens(app: FastifyInstance, backend: () => Backend): void {
  app.addHook('onRequest', ({ raw: { headers } }, _reply, next) => {
    const token = headers['keymesh-session']?.toString() ?? ''
    if (token.length > TOKEN_LENGTH_MAX) {
      headers['keymesh-session'] = shortenToken(token, clusterOf(backend()))
    }
    next()
  })
}

/** Node.js leaves who asks for one to whoever listens for it, and hangs up where nobody does. */
function rejectTunnels(app: FastifyInstance, pipeline: RequestPipeline): void {
  app.server.on('connect', (_request, socket: Socket) => {
    // From here on nobody else listens to this socket.
    socket.on('error', () => socket.destroy())
    pipeline.end(socket, () => {
      closeGracefully(socket, failure('unknown_route', 'this node is no proxy: no CONNECT'))
    })
  })
}

function addRequestChecks(app: FastifyInstance, checkAccess: AccessCheck): void {
  app.addHook('onRequest', (request, reply, next) => {
    const name = endpointOf(request)
    const endpoint: Endpoint | undefined = name && API[name]
    const failed =
      checkFraming(request.raw) ??
      (endpoint?.anonymous ? undefined : checkAccess(request.headers, request.originalUrl))
    if (failed === undefined) next()
    else sendError(reply, failed)
  })
  // Node.js would answer it in another form than ours.
  app.server.on('checkExpectation', (request, response) => {
    app.server.emit('request', request, response)
  })
  // Bodies are raw whatever their type says, and read by the routes that take one: to Fastify there
  // are none.
  for (const method of ['PUT', 'POST', 'DELETE', 'PATCH', 'QUERY']) {
    app.addHttpMethod(method, { hasBody: false, overrideExisting: true })
  }
}

type Handler = (request: FastifyRequest, reply: FastifyReply) => void

type Handlers = Readonly<Record<EndpointName, Handler>>

function addRoutes(app: FastifyInstance, handlers: Handlers): void {
  for (const name of Object.keys(handlers) as EndpointName[]) {
    const { method, head }: Endpoint = API[name]
    const url = internalPath(name)
    app.route({ method, url, exposeHeadRoute: head === true, handler: handlers[name] })
  }
}

function createHandlers(
  backend: () => Backend,
  metrics: HttpMetrics,
  watches: WatchRoutes
): Handlers {
  const bodies = new RequestBodies()
  const keys = new KeyRoutes(backend, bodies)
  const locks = new LockRoutes(backend, bodies)
  const transactions = new TransactionRoutes(backend, bodies)
  const scans = new ScanRoutes(backend)
  const cluster = new ClusterRoutes(backend, bodies)
  const readOpenApiRequest = requestReader(API.openapi)
  const document = Buffer.from(JSON.stringify(openApiDocument(API)))
  const live: Handler = (_request, reply) => {
    reply.send({ live: true })
  }
  return {
    get: (request, reply) => keys.get(request, reply),
    put: (request, reply) => keys.put(request, reply),
    delete: (request, reply) => keys.delete(request, reply),
    increment: (request, reply) => keys.increment(request, reply),
    touch: (request, reply) => keys.touch(request, reply),
    scan: (request, reply) => scans.read(request, reply),
    deleteRange: (request, reply) => scans.delete(request, reply),
    watch: (request, reply) => watches.watch(request, reply),
    txn: (request, reply) => transactions.run(request, reply),
    txnState: (request, reply) => transactions.state(request, reply),
    lock: (request, reply) => locks.lock(request, reply),
    keepLock: (request, reply) => locks.renew(request, reply),
    unlock: (request, reply) => locks.unlock(request, reply),
    lockState: (request, reply) => locks.state(request, reply),
    cluster: (request, reply) => cluster.state(request, reply),
    setCluster: (request, reply) => cluster.set(request, reply),
    upgradeCluster: (request, reply) => cluster.upgrade(request, reply),
    drain: (request, reply) => cluster.change('drain', request, reply),
    undrain: (request, reply) => cluster.change('undrain', request, reply),
    removeNode: (request, reply) => cluster.change('remove', request, reply),
    openapi: (request, reply) => {
      readOpenApiRequest(request)
      reply.type('application/json; charset=utf-8').send(document)
    },
    metrics: (_request, reply) => sendMetrics(reply, metrics, backend()),
    livez: live,
    healthz: live,
    readyz: (_request, reply) => {
      const reasons = backend().notReadyReasons()
      if (reasons.length === 0) reply.send({ ready: true })
      else reply.code(503).send({ ready: false, reasons })
    }
  }
}

function addErrorHandlers(app: FastifyInstance, logger: Logger): void {
  app.setNotFoundHandler((request, reply) => {
    const message = `no ${request.method} on this path; /openapi.json lists what there is`
    sendError(reply, failure('unknown_route', message))
  })
  app.setErrorHandler((error: FastifyError, request: FastifyRequest, reply: FastifyReply) => {
    if (error instanceof BadRequest) {
      sendBadRequest(reply, error)
    } else if (error.statusCode !== undefined && error.statusCode < 500) {
      sendError(reply, failure('invalid_argument', error.message))
    } else {
      const trace = ensureTrace(request, reply)
      logger.log('error', 'request failed', { method: request.method, trace, stack: error.stack })
      sendError(
        reply,
        failure('internal', 'this request met a fault of the node; see its log', 'unknown')
      )
    }
  })
}

const CONNECTIONS_MAX = 10_000
/** What LevelDB opens at most, links with nodes and clients, and the log. */
const RESERVED_FILES = 3_500
const FILE_SHARE_MIN = 1 / 4

/**
 * Connections over HTTP that leave the rest of the node its files: a store that cannot open one
 * ends it. `filesMax`: what the system lets this process have open.
 */
export function connectionLimit(filesMax: number): number {
  const remaining = Math.max(filesMax - RESERVED_FILES, Math.floor(filesMax * FILE_SHARE_MIN))
  return Math.min(CONNECTIONS_MAX, remaining)
}

/** Infinity where the system has no such limit, or does not say. */
export function openFilesMax(): number {
  // Else it looks up the names of all peers; the types do not know of it yet.
  const report = Object.assign(process.report, { excludeNetwork: true })
  const { userLimits } = report.getReport() as {
    readonly userLimits?: { readonly open_files?: { readonly soft?: unknown } }
  }
  const soft = userLimits?.open_files?.soft
  return typeof soft === 'number' ? soft : Number.POSITIVE_INFINITY
}
