import { type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from 'node:http'
import { Server as Listener, type Socket } from 'node:net'
import type { Failure } from '../protocol/errors.ts'
import { errorResponseOf } from './response.ts'

/** At shutdown, connected clients get this long to send one more request. */
const DRAIN_MS = 250
/**
 * Lingering close: closing a socket with unread data sends a TCP reset, which can discard our last
 * response. So the socket stays open until the client has been silent for this long. Some clients
 * read the response only after they have sent the whole rejected body.
 */
const LINGER_MS = 500
const LINGER_MS_MAX = 10_000

/** Above this share of `maxConnections`, each new connection evicts an idle one. */
const EVICTION_THRESHOLD = 7 / 8

/** The default listen backlog of Node.js. */
const BACKLOG = 511

/** Sends `failed`, if given, directly on the socket, then starts a lingering close. */
export function closeGracefully(socket: Socket, failed?: Failure): void {
  if (!socket.writable) {
    socket.destroy()
    return
  }
  let { bytesRead } = socket
  let lingeredMs = 0
  const timer = setInterval(() => {
    lingeredMs += LINGER_MS
    const isSilent = socket.bytesRead === bytesRead
    bytesRead = socket.bytesRead
    if (isSilent || lingeredMs >= LINGER_MS_MAX) socket.destroy()
  }, LINGER_MS)
  socket.on('close', () => clearInterval(timer))
  // Discard further input.
  socket.resume()
  if (failed === undefined) socket.end()
  else socket.end(finalResponse(failed))
}

function finalResponse(failed: Failure): string {
  const { status, body } = errorResponseOf(failed)
  const text = JSON.stringify(body)
  return (
    `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n` +
    'content-type: application/json; charset=utf-8\r\ncache-control: no-store\r\n' +
    `content-length: ${Buffer.byteLength(text)}\r\nconnection: close\r\n\r\n${text}`
  )
}

/** Tracks the open connections, evicts idle ones, and drains them at shutdown. */
export class Connections {
  readonly #server: Server
  readonly #pipeline: RequestPipeline
  /** Ordered from least to most recently used. */
  readonly #open = new Set<Socket>()
  #acceptedCount = 0

  constructor(server: Server, pipeline: RequestPipeline) {
    this.#server = server
    this.#pipeline = pipeline
    // Without this untyped option, Node.js treats a half-closed connection as disconnected.
    Object.assign(server, { httpAllowHalfOpen: true })
    server.on('connection', (socket) => {
      watchHalfClosed(socket, pipeline)
      this.#acceptedCount++
      this.#open.add(socket)
      if (this.#open.size > server.maxConnections * EVICTION_THRESHOLD) this.#evictIdle()
      // Node.js calls `destroySoon` after the last response, even if the client is still sending.
      const close = socket.destroySoon.bind(socket)
      socket.destroySoon = () =>
        pipeline.isLastRequestComplete(socket) ? close() : closeGracefully(socket)
      socket.on('close', () => this.#open.delete(socket))
    })
    server.on('request', ({ socket }) => this.#markUsed(socket))
  }

  /**
   * Stops listening, serves one more request per connection with `Connection: close`, and closes
   * idle connections. Connections that remain after `graceMs` are destroyed.
   */
  async end(graceMs: number): Promise<void> {
    await this.#acceptBacklog()
    // `http.Server.close` would also close connections that have not sent a request yet.
    const closed = new Promise((resolve) => Listener.prototype.close.call(this.#server, resolve))
    const timer = setTimeout(() => this.#destroyAll(), graceMs)
    this.#server.prependListener('request', (_request, response) => {
      response.setHeader('connection', 'close')
    })
    await new Promise((resolve) => setTimeout(resolve, Math.min(DRAIN_MS, graceMs)))
    this.#closeIdle()
    // Requests that were already running get keep-alive responses, so check again.
    const idleTimer = setInterval(() => this.#closeIdle(), DRAIN_MS)
    await closed
    clearInterval(idleTimer)
    clearTimeout(timer)
  }

  #markUsed(socket: Socket): void {
    if (this.#open.delete(socket)) this.#open.add(socket)
  }

  /** Closes the least recently used idle connection, if there is one. */
  #evictIdle(): void {
    let remaining = this.#open.size
    for (const socket of this.#open) {
      if (remaining-- === 0) return
      if (socket.writable && this.#pipeline.isIdle(socket)) {
        closeGracefully(socket)
        return
      }
      // Move a busy connection to the end, so that later evictions do not scan it again.
      this.#markUsed(socket)
    }
  }

  #closeIdle(): void {
    for (const socket of this.#open) {
      if (socket.writable && this.#pipeline.isIdle(socket)) closeGracefully(socket)
    }
  }

  /**
   * Node.js accepts one connection per event-loop turn. Connections that are still in the kernel's
   * backlog when the listener closes are reset.
   */
  async #acceptBacklog(): Promise<void> {
    for (let turns = 0, previous = -1; turns < BACKLOG && this.#acceptedCount > previous; turns++) {
      previous = this.#acceptedCount
      // The first immediate may run before the poll phase; the second runs after it.
      await nextTurn()
      await nextTurn()
    }
  }

  #destroyAll(): void {
    for (const socket of this.#open) socket.destroy()
  }
}

const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** The maximum number of queued requests per connection. */
export const QUEUED_MAX = 1_024

interface Exchange {
  readonly request: IncomingMessage
  readonly response: ServerResponse
}

interface QueuedExchange extends Exchange {
  readonly run: () => void
}

interface ConnectionQueue {
  readonly active: Set<ServerResponse>
  reads: number
  /** A write never runs together with another request. */
  write: IncomingMessage | undefined
  readonly waiting: QueuedExchange[]
  /** The most recently received request. */
  last: Exchange | undefined
  /** Set once no more requests can be parsed; runs after the last response. */
  onDrained: (() => void) | undefined
}

/**
 * Orders the pipelined requests of each connection (RFC 9112, 9.3.2). A write waits for all earlier
 * requests and blocks all later ones; adjacent reads run concurrently. Otherwise a later request
 * could overtake a write whose body is still being read.
 */
export class RequestPipeline {
  readonly #queues = new WeakMap<Socket, ConnectionQueue>()

  /**
   * Calls `run` as soon as `request` may start, unless the client disconnects first. Returns false
   * if the queue is full.
   */
  enqueue(request: IncomingMessage, response: ServerResponse, run: () => void): boolean {
    const queue = this.#queueOf(request.socket)
    const exchange = { request, response, run }
    queue.last = exchange
    // A request whose response can no longer be sent must not run.
    if (!request.socket.writable) return true
    if (queue.waiting.length === 0 && canStart(queue, request)) start(queue, exchange)
    else if (queue.waiting.length < QUEUED_MAX) queue.waiting.push(exchange)
    else return false
    return true
  }

  /**
   * Handles unparsable input on `socket`. Calls `run` once, after the responses to all complete
   * requests: the client would mistake an earlier error for one of those responses. `needsResponse`
   * is true if the malformed request has no response yet.
   */
  end(socket: Socket, run: (needsResponse: boolean) => void): void {
    const queue = this.#queueOf(socket)
    if (queue.onDrained !== undefined) return
    queue.onDrained = () => run(!wasAnsweredEarly(queue.last))
    if (queue.waiting.at(-1)?.request.complete === false) queue.waiting.pop()
    // The running write is the malformed request, so waiting for it would never end.
    if (queue.write?.complete === false) notifyDrained(queue)
    else startQueued(queue)
  }

  /** Records a request that was answered without `enqueue`. */
  markAnswered(request: IncomingMessage, response: ServerResponse): void {
    this.#queueOf(request.socket).last = { request, response }
  }

  active(socket: Socket): Iterable<ServerResponse> {
    return this.#queues.get(socket)?.active ?? []
  }

  isIdle(socket: Socket): boolean {
    const queue = this.#queues.get(socket)
    return queue === undefined || (queue.reads === 0 && queue.write === undefined)
  }

  isLastRequestComplete(socket: Socket): boolean {
    return this.#queues.get(socket)?.last?.request.complete ?? true
  }

  #queueOf(socket: Socket): ConnectionQueue {
    const previous = this.#queues.get(socket)
    if (previous !== undefined) return previous
    const queue: ConnectionQueue = {
      active: new Set(),
      reads: 0,
      write: undefined,
      waiting: [],
      last: undefined,
      onDrained: undefined
    }
    this.#queues.set(socket, queue)
    return queue
  }
}

/** A request can be answered from its headers alone, before its body turns out malformed. */
function wasAnsweredEarly(exchange: Exchange | undefined): boolean {
  return exchange?.request.complete === false && exchange.response.writableEnded
}

function start(queue: ConnectionQueue, { request, response, run }: QueuedExchange): void {
  const reads = isRead(request)
  if (reads) queue.reads++
  else queue.write = request
  queue.active.add(response)
  // 'close' fires once, after the response is sent or the client disconnects.
  response.on('close', () => {
    queue.active.delete(response)
    if (reads) queue.reads--
    else queue.write = undefined
    startQueued(queue)
  })
  run()
}

function startQueued(queue: ConnectionQueue): void {
  for (let next = queue.waiting[0]; next !== undefined; next = queue.waiting[0]) {
    // Requests whose responses can no longer be sent must not run.
    if (!next.request.socket.writable) queue.waiting.length = 0
    else if (!canStart(queue, next.request)) return
    else {
      queue.waiting.shift()
      start(queue, next)
    }
  }
  if (queue.reads === 0 && queue.write === undefined) notifyDrained(queue)
}

function notifyDrained(queue: ConnectionQueue): void {
  const { onDrained } = queue
  if (onDrained === undefined) return
  queue.onDrained = () => {}
  onDrained()
}

function canStart(queue: ConnectionQueue, request: IncomingMessage): boolean {
  return queue.write === undefined && (queue.reads === 0 || isRead(request))
}

function isRead({ method }: IncomingMessage): boolean {
  return method === 'GET' || method === 'HEAD'
}

// A client may half-close the connection after its last request and still wait for responses (RFC
// 9112, 9.6). A client that has exited looks the same until a write causes a TCP reset. So long
// requests are probed with interim responses, which HTTP/1.1 clients ignore (RFC 9110, 15.2).

/** The delay before a half-closed connection is probed. Most responses are sent sooner. */
const FIRST_PROBE_MS = 250
const PROBE_INTERVAL_MS_MAX = 30_000
/** How long to wait for a TCP reset after a probe. */
const RESET_WAIT_MS = 200

const PROBE = Symbol('probe')

type ProbedResponse = ServerResponse & { [PROBE]?: () => void }

/**
 * Calls `probe`, which must write to the socket, as soon as the client half-closes. Lock waits and
 * watches use this because they hold resources for as long as the client seems connected.
 */
export function probeOnHalfClose(response: ServerResponse, probe: () => void): void {
  ;(response as ProbedResponse)[PROBE] = probe
  if (isHalfClosed(response)) probe()
}

/** Sends 102 Processing, which causes a TCP reset if the client has exited. */
export function sendInterim(response: ServerResponse): void {
  if (response.headersSent || response.socket === null) return
  if (response.req.httpVersion !== '1.0') response.writeProcessing()
}

/** Calls `callback` once a probe has had time to detect that a half-closed client is gone. */
export function afterProbe(response: ServerResponse, callback: () => void): void {
  if (!isHalfClosed(response) || response.destroyed) {
    callback()
    return
  }
  sendInterim(response)
  setTimeout(callback, RESET_WAIT_MS)
}

function isHalfClosed({ req }: ServerResponse): boolean {
  return req.socket.readableEnded
}

export function watchHalfClosed(socket: Socket, pipeline: RequestPipeline): void {
  socket.on('end', () => {
    for (const response of pipeline.active(socket)) (response as ProbedResponse)[PROBE]?.()
    let waitMs = FIRST_PROBE_MS
    let timer: NodeJS.Timeout
    const probeAll = (): void => {
      for (const response of pipeline.active(socket)) {
        const probe = (response as ProbedResponse)[PROBE]
        if (probe === undefined) sendInterim(response)
        else probe()
      }
      waitMs = Math.min(waitMs * 2, PROBE_INTERVAL_MS_MAX)
      timer = setTimeout(probeAll, waitMs)
    }
    timer = setTimeout(probeAll, waitMs)
    socket.on('close', () => clearTimeout(timer))
  })
}
