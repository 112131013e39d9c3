import { type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from 'node:http'
import { Server as Listener, type Socket } from 'node:net'
import type { Failure } from '../protocol/errors.ts'
import { problemOf } from './response.ts'

/** Long enough for every caller who is at work to come once more. */
const PARTING_MS = 250
/**
 * For a caller to read our last word: where bytes of his wait unread, a closed socket answers with
 * a reset, which takes the word away from him. Who does not hang up either by then is cut off,
 * unless he is still sending what we refused: he may not look up before he is done.
 */
const LINGER_MS = 500
const LINGER_MS_MAX = 10_000

/** Of the most connections that a server takes; above it idle ones make way for new ones. */
const FULL_SHARE = 7 / 8

/** As many as wait to be let in, with Node.js. */
const BACKLOG = 511

/** Says why without Fastify, if the caller still listens and is owed a word, and hangs up. */
export function hangUp(socket: Socket, failed?: Failure): void {
  if (!socket.writable) {
    socket.destroy()
    return
  }
  let { bytesRead } = socket
  let lingeredMs = 0
  const late = setInterval(() => {
    lingeredMs += LINGER_MS
    const isSilent = socket.bytesRead === bytesRead
    bytesRead = socket.bytesRead
    if (isSilent || lingeredMs >= LINGER_MS_MAX) socket.destroy()
  }, LINGER_MS)
  socket.on('close', () => clearInterval(late))
  // Whatever still comes is dropped.
  socket.resume()
  if (failed === undefined) socket.end()
  else socket.end(lastAnswer(failed))
}

function lastAnswer(failed: Failure): string {
  const { status, body } = problemOf(failed)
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
  readonly #order: RequestOrder
  /** The one whose last request came longest ago is first. */
  readonly #open = new Set<Socket>()
  /** How many there were. */
  #met = 0

  constructor(server: Server, order: RequestOrder) {
    this.#server = server
    this.#order = order
    // Not among the types. Else Node.js takes every caller who closes its sending side for gone.
    Object.assign(server, { httpAllowHalfOpen: true })
    server.on('connection', (socket) => {
      watchHalfClosed(socket, order)
      this.#met++
      this.#open.add(socket)
      if (this.#open.size > server.maxConnections * FULL_SHARE) this.#makeWay()
      // So Node.js closes after a last answer, at once, also under a caller who is still sending.
      const close = socket.destroySoon.bind(socket)
      socket.destroySoon = () => (order.isWhole(socket) ? close() : hangUp(socket))
      socket.on('close', () => this.#open.delete(socket))
    })
    server.on('request', ({ socket }) => this.#moveBack(socket))
  }

  /**
   * Takes no new connection; whoever is connected is served once more, told with the answer that it
   * was the last, and in the end hung up on. What is left after `graceMs` is cut off.
   */
  async end(graceMs: number): Promise<void> {
    await this.#letIn()
    // Not the method of the HTTP server: it would cut off whoever has not begun a request yet.
    const ended = new Promise((resolve) => Listener.prototype.close.call(this.#server, resolve))
    const late = setTimeout(() => this.#cutOff(), graceMs)
    this.#server.prependListener('request', (_request, response) => {
      response.setHeader('connection', 'close')
    })
    await new Promise((resolve) => setTimeout(resolve, Math.min(PARTING_MS, graceMs)))
    this.#hangUpIdle()
    // Who was at work then was told that the connection lives on, and may keep it.
    const again = setInterval(() => this.#hangUpIdle(), PARTING_MS)
    await ended
    clearInterval(again)
    clearTimeout(late)
  }

  #moveBack(socket: Socket): void {
    if (this.#open.delete(socket)) this.#open.add(socket)
  }

  /** Closes the connection that has been idle for longest, if any is. */
  #makeWay(): void {
    let left = this.#open.size
    for (const socket of this.#open) {
      if (left-- === 0) return
      if (socket.writable && this.#order.isIdle(socket)) {
        hangUp(socket)
        return
      }
      // Else all that come later would look at it first.
      this.#moveBack(socket)
    }
  }

  #hangUpIdle(): void {
    for (const socket of this.#open) {
      if (socket.writable && this.#order.isIdle(socket)) hangUp(socket)
    }
  }

  /**
   * The kernel has connected callers of whom Node.js takes one each turn of the event loop; when it
   * listens no more, the rest is reset.
   */
  async #letIn(): Promise<void> {
    for (let turns = 0, known = -1; turns < BACKLOG && this.#met > known; turns++) {
      known = this.#met
      // The first comes before this turn has looked at the network, the second after.
      await turn()
      await turn()
    }
  }

  #cutOff(): void {
    for (const socket of this.#open) socket.destroy()
  }
}

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** Requests of one connection that wait for earlier ones. A caller who sends more is refused. */
const WAITING_MAX = 1_024

interface Exchange {
  readonly request: IncomingMessage
  readonly response: ServerResponse
}

interface Waiting extends Exchange {
  readonly run: () => void
}

/** What one connection has under way. */
interface Line {
  /** Requests that have begun and are not answered. */
  readonly active: Set<ServerResponse>
  reads: number
  /** At most one, and then no reads. */
  change: IncomingMessage | undefined
  readonly waiting: Waiting[]
  /** Whose head came last. */
  last: Exchange | undefined
  /** Set when nothing more can be understood: what is left to do after the last answer. */
  ending: (() => void) | undefined
}

/**
 * Pipelined requests of one connection, in the order they came (RFC 9112 §9.3.2): a change waits
 * for the answers to all before it, and all after it wait for its answer. Reads next to each other
 * run together. Without this a change whose body is still read is overtaken by what follows it.
 */
export class RequestOrder {
  readonly #lines = new WeakMap<Socket, Line>()

  /**
   * Calls `run` when it is the turn of `request`, at once if nothing is before it; never if the
   * caller hangs up first. False: too many are waiting already.
   */
  enter(request: IncomingMessage, response: ServerResponse, run: () => void): boolean {
    const line = this.#lineOf(request.socket)
    const one = { request, response, run }
    line.last = one
    // We hung up already: no answer can leave any more, so it shall not be done.
    if (!request.socket.writable) return true
    if (line.waiting.length === 0 && admits(line, request)) begin(line, one)
    else if (line.waiting.length < WAITING_MAX) line.waiting.push(one)
    else return false
    return true
  }

  /**
   * What comes on `socket` cannot be understood any more. Calls `run` once, after the answers to
   * all requests that came whole: written before, it would be taken for the answer to one of them.
   * `owed`: the request that broke off, or what stands in the place of one, has no answer yet.
   */
  end(socket: Socket, run: (owed: boolean) => void): void {
    const line = this.#lineOf(socket)
    if (line.ending !== undefined) return
    line.ending = () => run(!isAnswered(line.last))
    if (line.waiting.at(-1)?.request.complete === false) line.waiting.pop()
    // It is the one that broke off: nobody else will answer it.
    if (line.change?.complete === false) finish(line)
    else proceed(line)
  }

  /** `request` has its answer without having entered. */
  answered(request: IncomingMessage, response: ServerResponse): void {
    this.#lineOf(request.socket).last = { request, response }
  }

  /** The answers to requests of `socket` that are under way. */
  active(socket: Socket): Iterable<ServerResponse> {
    return this.#lines.get(socket)?.active ?? []
  }

  /** Whether no request of `socket` is under way. */
  isIdle(socket: Socket): boolean {
    const line = this.#lines.get(socket)
    return line === undefined || (line.reads === 0 && line.change === undefined)
  }

  /** Whether all of the request that came last on `socket` is here. */
  isWhole(socket: Socket): boolean {
    return this.#lines.get(socket)?.last?.request.complete ?? true
  }

  #lineOf(socket: Socket): Line {
    const known = this.#lines.get(socket)
    if (known !== undefined) return known
    const line: Line = {
      active: new Set(),
      reads: 0,
      change: undefined,
      waiting: [],
      last: undefined,
      ending: undefined
    }
    this.#lines.set(socket, line)
    return line
  }
}

/** Some requests are judged by their head: they can break off after their answer. */
function isAnswered(broken: Exchange | undefined): boolean {
  return broken?.request.complete === false && broken.response.writableEnded
}

function begin(line: Line, { request, response, run }: Waiting): void {
  const reads = isRead(request)
  if (reads) line.reads++
  else line.change = request
  line.active.add(response)
  // Told once, after the answer left or the caller hung up.
  response.on('close', () => {
    line.active.delete(response)
    if (reads) line.reads--
    else line.change = undefined
    proceed(line)
  })
  run()
}

function proceed(line: Line): void {
  for (let next = line.waiting[0]; next !== undefined; next = line.waiting[0]) {
    // No answer can leave any more: what has not begun surely did nothing, and shall not.
    if (!next.request.socket.writable) line.waiting.length = 0
    else if (!admits(line, next.request)) return
    else {
      line.waiting.shift()
      begin(line, next)
    }
  }
  if (line.reads === 0 && line.change === undefined) finish(line)
}

function finish(line: Line): void {
  const { ending } = line
  if (ending === undefined) return
  line.ending = () => {}
  ending()
}

function admits(line: Line, request: IncomingMessage): boolean {
  return line.change === undefined && (line.reads === 0 || isRead(request))
}

function isRead({ method }: IncomingMessage): boolean {
  return method === 'GET' || method === 'HEAD'
}

// A caller may close its sending side after its last request, and still waits for the answers (RFC
// 9112, 9.6). One that has ended looks the same, until something is written to it: then its system
// resets the connection. So whoever waits for long after such an end gets an interim answer, which
// every client of HTTP/1.1 passes over (RFC 9110, 15.2).

/** Most answers are out by then, and nobody needs an interim one. */
const FIRST_MS = 250
const NEXT_MS_MAX = 30_000
/** For the reset to arrive, after an interim answer. */
const RESET_MS = 200

const PROBE = Symbol('probe')

type Probed = ServerResponse & { [PROBE]?: () => void }

/**
 * Until `response` is sent something is kept for its caller that others wait for, or that has no
 * end of its own: `probe` is called as soon as the caller closes its sending side, and must write.
 */
export function probeAtOnce(response: ServerResponse, probe: () => void): void {
  ;(response as Probed)[PROBE] = probe
  if (isHalfClosed(response)) probe()
}

/** Has the caller's system say whether the caller is still there. */
export function sendInterim(response: ServerResponse): void {
  if (response.headersSent || response.socket === null) return
  if (response.req.httpVersion !== '1.0') response.writeProcessing()
}

/** Calls `then` when it is known whether a caller who closed its sending side is there. */
export function afterReset(response: ServerResponse, then: () => void): void {
  if (!isHalfClosed(response) || response.destroyed) {
    then()
    return
  }
  sendInterim(response)
  setTimeout(then, RESET_MS)
}

function isHalfClosed({ req }: ServerResponse): boolean {
  return req.socket.readableEnded
}

/** To be called when `socket` has connected. */
export function watchHalfClosed(socket: Socket, order: RequestOrder): void {
  socket.on('end', () => {
    for (const response of order.active(socket)) (response as Probed)[PROBE]?.()
    let waitMs = FIRST_MS
    let timer: NodeJS.Timeout
    const look = (): void => {
      for (const response of order.active(socket)) {
        const probe = (response as Probed)[PROBE]
        if (probe === undefined) sendInterim(response)
        else probe()
      }
      waitMs = Math.min(waitMs * 2, NEXT_MS_MAX)
      timer = setTimeout(look, waitMs)
    }
    timer = setTimeout(look, waitMs)
    socket.on('close', () => clearTimeout(timer))
  })
}
