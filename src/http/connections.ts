import { type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from 'node:http'
import { Server as Listener, type Socket } from 'node:net'
import type { Failure } from '../protocol/errors.ts'
import { errorResponseOf } from './response.ts'

/** Long enough for every caller who is at work to come once more. */
const DRAIN_MS = 250
/**
 * For a caller to read our last word: where bytes of his wait unread, a closed socket answers with
 * a reset, which takes the word away from him. Who does not hang up either by then is cut off,
 * unless he is still sending what we refused: he may not look up before he is done.
 */
const LINGER_MS = 500
const LINGER_MS_MAX = 10_000

/** Of the most connections that a server takes; above it idle ones make way for new ones. */
const EVICTION_THRESHOLD = 7 / 8

/** As many as wait to be let in, with Node.js. */
const BACKLOG = 511

/** Says why without Fastify, if the caller still listens and is owed a word, and hangs up. */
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
  // Whatever still comes is dropped.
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

/** The connections of a server, and how they end. */
export class Connections {
  readonly #server: Server
  readonly #pipeline: RequestPipeline
  /** The one whose last request came longest ago is first. */
  readonly #open = new Set<Socket>()
  /** How many there were. */
  #acceptedCount = 0

  constructor(server: Server, pipeline: RequestPipeline) {
    this.#server = server
    this.#pipeline = pipeline
    // Not among the types. Else Node.js takes every caller who closes its sending side for gone.
    Object.assign(server, { httpAllowHalfOpen: true })
    server.on('connection', (socket) => {
      watchHalfClosed(socket, pipeline)
      this.#acceptedCount++
      this.#open.add(socket)
      if (this.#open.size > server.maxConnections * EVICTION_THRESHOLD) this.#evictIdle()
      // So Node.js closes after a last answer, at once, also under a caller who is still sending.
      const close = socket.destroySoon.bind(socket)
      socket.destroySoon = () =>
        pipeline.isLastRequestComplete(socket) ? close() : closeGracefully(socket)
      socket.on('close', () => this.#open.delete(socket))
    })
    server.on('request', ({ socket }) => this.#markUsed(socket))
  }

  /**
   * Takes no new connection; whoever is connected is served once more, told with the answer that it
   * was the last, and in the end hung up on. What is left after `graceMs` is cut off.
   */
  async end(graceMs: number): Promise<void> {
    await this.#acceptBacklog()
    // Not the method of the HTTP server: it would cut off whoever has not begun a request yet.
    const closed = new Promise((resolve) => Listener.prototype.close.call(this.#server, resolve))
    const timer = setTimeout(() => this.#destroyAll(), graceMs)
    this.#server.prependListener('request', (_request, response) => {
      response.setHeader('connection', 'close')
    })
    await new Promise((resolve) => setTimeout(resolve, Math.min(DRAIN_MS, graceMs)))
    this.#closeIdle()
    // Who was at work then was told that the connection lives on, and may keep it.
    const idleTimer = setInterval(() => this.#closeIdle(), DRAIN_MS)
    await closed
    clearInterval(idleTimer)
    clearTimeout(timer)
  }

  #markUsed(socket: Socket): void {
    if (this.#open.delete(socket)) this.#open.add(socket)
  }

  /** Closes the connection that has been idle for longest, if any is. */
  #evictIdle(): void {
    let remaining = this.#open.size
    for (const socket of this.#open) {
      if (remaining-- === 0) return
      if (socket.writable && this.#pipeline.isIdle(socket)) {
        closeGracefully(socket)
        return
      }
      // Else all that come later would look at it first.
      this.#markUsed(socket)
    }
  }

  #closeIdle(): void {
    for (const socket of this.#open) {
      if (socket.writable && this.#pipeline.isIdle(socket)) closeGracefully(socket)
    }
  }

  /**
   * The kernel has connected callers of whom Node.js takes one each turn of the event loop; when it
   * listens no more, the rest is reset.
   */
  async #acceptBacklog(): Promise<void> {
    for (let turns = 0, previous = -1; turns < BACKLOG && this.#acceptedCount > previous; turns++) {
      previous = this.#acceptedCount
      // The first comes before this turn has looked at the network, the second after.
      await nextTurn()
      await nextTurn()
    }
  }

  #destroyAll(): void {
    for (const socket of this.#open) socket.destroy()
  }
}

const nextTurn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** Requests of one connection that wait for earlier ones. A caller who sends more is refused. */
const QUEUED_MAX = 1_024

interface Exchange {
  readonly request: IncomingMessage
  readonly response: ServerResponse
}

interface QueuedExchange extends Exchange {
  readonly run: () => void
}

/** What one connection has under way. */
interface ConnectionQueue {
  /** Requests that have begun and are not answered. */
  readonly active: Set<ServerResponse>
  reads: number
  /** At most one, and then no reads. */
  write: IncomingMessage | undefined
  readonly waiting: QueuedExchange[]
  /** Whose head came last. */
  last: Exchange | undefined
  /** Set when nothing more can be understood: what is left to do after the last answer. */
  onDrained: (() => void) | undefined
}

/**
 * Pipelined requests of one connection, in the order they came (RFC 9112 §9.3.2): a change waits
 * for the answers to all before it, and all after it wait for its answer. Reads next to each other
 * run together. Without this a change whose body is still read is overtaken by what follows it.
 */
export class RequestPipeline {
  readonly #queues = new WeakMap<Socket, ConnectionQueue>()

  /**
   * Calls `run` when it is the turn of `request`, at once if nothing is before it; never if the
   * caller hangs up first. False: too many are waiting already.
   */
  enqueue(request: IncomingMessage, response: ServerResponse, run: () => void): boolean {
    const queue = this.#queueOf(request.socket)
    const exchange = { request, response, run }
    queue.last = exchange
    // We hung up already: no answer can leave any more, so it shall not be done.
    if (!request.socket.writable) return true
    if (queue.waiting.length === 0 && canStart(queue, request)) start(queue, exchange)
    else if (queue.waiting.length < QUEUED_MAX) queue.waiting.push(exchange)
    else return false
    return true
  }

  /**
   * What comes on `socket` cannot be understood any more. Calls `run` once, after the answers to
   * all requests that came whole: written before, it would be taken for the answer to one of them.
   * `owed`: the request that broke off, or what stands in the place of one, has no answer yet.
   */
  end(socket: Socket, run: (needsResponse: boolean) => void): void {
    const queue = this.#queueOf(socket)
    if (queue.onDrained !== undefined) return
    queue.onDrained = () => run(!wasAnsweredEarly(queue.last))
    if (queue.waiting.at(-1)?.request.complete === false) queue.waiting.pop()
    // It is the one that broke off: nobody else will answer it.
    if (queue.write?.complete === false) notifyDrained(queue)
    else startQueued(queue)
  }

  /** `request` has its answer without having entered. */
  markAnswered(request: IncomingMessage, response: ServerResponse): void {
    this.#queueOf(request.socket).last = { request, response }
  }

  /** The answers to requests of `socket` that are under way. */
  active(socket: Socket): Iterable<ServerResponse> {
    return this.#queues.get(socket)?.active ?? []
  }

  /** Whether no request of `socket` is under way. */
  isIdle(socket: Socket): boolean {
    const queue = this.#queues.get(socket)
    return queue === undefined || (queue.reads === 0 && queue.write === undefined)
  }

  /** Whether all of the request that came last on `socket` is here. */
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

/** Some requests are judged by their head: they can break off after their answer. */
function wasAnsweredEarly(exchange: Exchange | undefined): boolean {
  return exchange?.request.complete === false && exchange.response.writableEnded
}

function start(queue: ConnectionQueue, { request, response, run }: QueuedExchange): void {
  const reads = isRead(request)
  if (reads) queue.reads++
  else queue.write = request
  queue.active.add(response)
  // Told once, after the answer left or the caller hung up.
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
    // No answer can leave any more: what has not begun surely did nothing, and shall not.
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

// A caller may close its sending side after its last request, and still waits for the answers (RFC
// 9112, 9.6). One that has ended looks the same, until something is written to it: then its system
// resets the connection. So whoever waits for long after such an end gets an interim answer, which
// every client of HTTP/1.1 passes over (RFC 9110, 15.2).

/** Most answers are out by then, and nobody needs an interim one. */
const FIRST_PROBE_MS = 250
const PROBE_INTERVAL_MS_MAX = 30_000
/** For the reset to arrive, after an interim answer. */
const RESET_WAIT_MS = 200

const PROBE = Symbol('probe')

type ProbedResponse = ServerResponse & { [PROBE]?: () => void }

/**
 * Until `response` is sent something is kept for its caller that others wait for, or that has no
 * end of its own: `probe` is called as soon as the caller closes its sending side, and must write.
 */
export function probeOnHalfClose(response: ServerResponse, probe: () => void): void {
  ;(response as ProbedResponse)[PROBE] = probe
  if (isHalfClosed(response)) probe()
}

/** Has the caller's system say whether the caller is still there. */
export function sendInterim(response: ServerResponse): void {
  if (response.headersSent || response.socket === null) return
  if (response.req.httpVersion !== '1.0') response.writeProcessing()
}

/** Calls `then` when it is known whether a caller who closed its sending side is there. */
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

/** To be called when `socket` has connected. */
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
