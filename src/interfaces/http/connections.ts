import { once } from 'node:events'
import { type Server, STATUS_CODES } from 'node:http'
import { type AddressInfo, Server as Listener, type ListenOptions, type Socket } from 'node:net'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { Server as TlsServer } from 'node:tls'
import { listenerUrl } from '../../base/platform/listener-url.ts'
import type { Failure } from '../../base/protocol/errors.ts'
import { JSON_TYPE } from './exchange.ts'
import { watchHalfClosed } from './half-close.ts'
import type { RequestPipeline } from './pipeline.ts'
import { failureResponse } from './response.ts'

/** At shutdown, connected clients get this long to send one more request. */
const DRAIN_MS = 250
/**
 * A closing socket stays open until the client has been silent for this long (lingering close).
 * Closing while the client is still sending would cause a TCP reset, and the client could lose the
 * last response.
 */
const LINGER_MS = 500
const LINGER_MS_MAX = 10_000

/** WebSockets may take this share of `maxConnections`. */
const UPGRADED_SHARE_MAX = 7 / 8
/** Above this share of what WebSockets leave, each new connection evicts an idle one. */
const EVICTION_THRESHOLD = 7 / 8

/** The default listen backlog of Node.js. */
const BACKLOG = 511

/** Writes an error response if `failed` is given, and closes once the client stops sending. */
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
  socket.resume()
  if (failed === undefined) socket.end()
  else socket.end(finalResponse(failed))
}

export function finalResponse(failed: Failure): string {
  const { status, body } = failureResponse(failed)
  const text = JSON.stringify(body)
  return (
    `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n` +
    `content-type: ${JSON_TYPE}\r\ncache-control: no-store\r\n` +
    `content-length: ${Buffer.byteLength(text)}\r\nconnection: close\r\n\r\n${text}`
  )
}

export class Connections {
  readonly #server: Server
  readonly #pipeline: RequestPipeline
  /** The HTTP connections, from least to most recently used. */
  readonly #open = new Set<Socket>()
  /** The TCP sockets, including those that have not completed the TLS handshake. */
  readonly #accepted = new Set<Socket>()
  #acceptedCount = 0
  #upgradedCount = 0
  #isEnding = false

  constructor(server: Server, pipeline: RequestPipeline) {
    this.#server = server
    this.#pipeline = pipeline
    // Without this untyped option, Node.js treats a half-closed connection as disconnected.
    Object.assign(server, { httpAllowHalfOpen: true })
    server.on('connection', (socket) => {
      this.#acceptedCount++
      this.#accepted.add(socket)
      socket.on('close', () => this.#accepted.delete(socket))
    })
    server.on(server instanceof TlsServer ? 'secureConnection' : 'connection', (socket: Socket) => {
      watchHalfClosed(socket, pipeline.of(socket))
      this.#open.add(socket)
      const room = server.maxConnections - this.#upgradedCount
      if (this.#open.size > room * EVICTION_THRESHOLD) this.#evictIdle()
      // Node.js closes with `destroySoon`. Delay that close if the client is still sending a body.
      const close = socket.destroySoon.bind(socket)
      socket.destroySoon = () =>
        pipeline.of(socket).isLastRequestComplete ? close() : closeGracefully(socket)
      socket.on('close', () => this.#open.delete(socket))
    })
    server.on('request', ({ socket }) => this.markUsed(socket))
  }

  get isEnding(): boolean {
    return this.#isEnding
  }

  /** Resolves to the server's URL. Rejects if it cannot listen. */
  async listen(address: ListenOptions & { host: string }, connectionsMax: number): Promise<URL> {
    const server = this.#server
    server.maxConnections = connectionsMax
    await once(server.listen({ ...address }), 'listening')
    const { port } = server.address() as AddressInfo
    return listenerUrl(server instanceof TlsServer ? 'https' : 'http', address.host, port)
  }

  /**
   * Stops listening, serves one more request per connection with `Connection: close`, and closes
   * idle connections. Connections that remain after `graceMs` are destroyed.
   */
  async end(graceMs: number): Promise<void> {
    await this.#acceptBacklog()
    // Close only the listener: `http.Server.close` would also drop newly accepted connections.
    const closed = new Promise((resolve) => Listener.prototype.close.call(this.#server, resolve))
    const timer = setTimeout(() => {
      for (const socket of this.#accepted) socket.destroy()
    }, graceMs)
    this.#isEnding = true
    this.#server.prependListener('request', (_request, response) => {
      response.setHeader('connection', 'close')
    })
    await new Promise((resolve) => setTimeout(resolve, Math.min(DRAIN_MS, graceMs)))
    this.#closeIdle()
    // Busy connections become idle when their requests finish, so keep closing idle connections.
    const idleTimer = setInterval(() => this.#closeIdle(), DRAIN_MS)
    await closed
    clearInterval(idleTimer)
    clearTimeout(timer)
    // The listener is closed already. This stops the timer with which Node.js checks time-outs.
    this.#server.close()
  }

  /** Includes WebSockets. */
  get count(): number {
    return this.#accepted.size
  }

  get upgradedMax(): number {
    return Math.floor(this.#server.maxConnections * UPGRADED_SHARE_MAX)
  }

  /** A WebSocket is never evicted, because its client would return at once and evict another. */
  markUpgraded(socket: Socket): void {
    if (!this.#open.delete(socket)) return
    this.#upgradedCount++
    socket.on('close', () => this.#upgradedCount--)
  }

  markUsed(socket: Socket): void {
    if (this.#open.delete(socket)) this.#open.add(socket)
  }

  #evictIdle(): void {
    let remaining = this.#open.size
    for (const socket of this.#open) {
      if (remaining-- === 0) return
      if (socket.writable && this.#pipeline.of(socket).isIdle) {
        closeGracefully(socket)
        return
      }
      // Move a busy connection to the end, so that later evictions do not scan it again.
      this.markUsed(socket)
    }
  }

  #closeIdle(): void {
    for (const socket of this.#open) {
      if (socket.writable && this.#pipeline.of(socket).isIdle) closeGracefully(socket)
    }
  }

  /**
   * Accepts the connections in the kernel's backlog, which closing the listener would reset. This
   * takes several event-loop turns, because Node.js accepts one connection per turn.
   */
  async #acceptBacklog(): Promise<void> {
    for (let turns = 0, previous = -1; turns < BACKLOG && this.#acceptedCount > previous; turns++) {
      previous = this.#acceptedCount
      // Wait twice, to be sure that the event loop has polled for new connections in between.
      await nextTurn()
      await nextTurn()
    }
  }
}
