import { randomUUID } from 'node:crypto'
import type { Socket } from 'node:net'
import type { WebSocket } from 'ws'
import { ABORT_MESSAGES, type InputBudget } from '../../../base/platform/input-budget.ts'
import { turnEnd } from '../../../base/platform/system.ts'
import { concatBytes } from '../../../base/protocol/bytes.ts'
import { FRAME_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { SOCKET_LOGIN_BYTES_MAX } from '../../../base/protocol/links/socket-login.ts'
import { DRAINED_BYTES, RECEIVING_BYTES_MIN } from '../../../base/transport/transport.ts'
import type { ClientSocket, SocketEvents } from '../../../core/server/access/socket-clients.ts'
import { MessageFilter } from './message-filter.ts'

/** Large messages are sent in fragments, so that a slow reader is seen to make progress. */
const FRAGMENT_BYTES = 64 * 1024
/** Keeps proxies from closing an idle socket; many do so after a minute. */
const PING_MS = 25_000
const CLOSE_MS = 500
const GOING_AWAY = 1001
const TRY_AGAIN_LATER = 1013

/** Adapts an accepted WebSocket to the node. */
export class NodeSocket implements ClientSocket {
  readonly id = randomUUID()
  readonly address: string
  readonly admitsAnonymous: boolean
  queuedBytes = 0
  readonly #webSocket: WebSocket
  readonly #socket: Socket
  /** The unsent messages. The first one may be the rest of a message. */
  #queue: Uint8Array[] = []
  #events: SocketEvents | undefined
  #isFlushDue = false
  #isLoggedIn = false
  #isAlive = true

  constructor(webSocket: WebSocket, socket: Socket, admitsAnonymous: boolean) {
    this.#webSocket = webSocket
    this.#socket = socket
    this.address = socket.remoteAddress ?? ''
    this.admitsAnonymous = admitsAnonymous
  }

  start(events: SocketEvents, input: InputBudget): void {
    const webSocket = this.#webSocket
    this.#events = events
    const filter = this.#limitInput(input)
    let receivedBytes = 0
    this.#socket.prependListener('data', ({ length }: Buffer) => {
      this.#isAlive = true
      receivedBytes += length
      if (length >= RECEIVING_BYTES_MIN) events.receiving()
      if (!this.#isLoggedIn && receivedBytes > SOCKET_LOGIN_BYTES_MAX)
        this.#abort('the login is too large')
    })
    webSocket.on('message', (data, isBinary) => {
      if (!isBinary) this.#abort('the client sent text')
      else if (filter.isTruncated) events.skipped(data as Buffer)
      // The copy keeps a small frame from retaining the whole chunk that it arrived in.
      else events.message(new Uint8Array(data as Buffer))
    })
    // The library answers each ping, even if the client does not read.
    webSocket.on('ping', () => {
      if (webSocket.bufferedAmount > 2 * DRAINED_BYTES) this.#abort('the client does not read')
    })
    const pings = setInterval(() => this.#ping(), PING_MS)
    webSocket.on('error', ({ message }) => events.closed(message))
    webSocket.on('close', () => {
      clearInterval(pings)
      events.closed('the WebSocket closed')
    })
  }

  onLogin(): void {
    this.#isLoggedIn = true
  }

  send(parts: readonly Uint8Array[]): void {
    const message = concatBytes(parts)
    this.#queue.push(message)
    this.queuedBytes += message.length
    this.#scheduleFlush()
  }

  close(): void {
    const webSocket = this.#webSocket
    this.#flush()
    this.#queue = []
    if (webSocket.readyState === webSocket.CLOSED) return
    webSocket.close(GOING_AWAY)
    const timer = setTimeout(() => webSocket.terminate(), CLOSE_MS)
    webSocket.on('close', () => clearTimeout(timer))
  }

  /**
   * Counts the incomplete message against the input budget. As on a libp2p link, a request that
   * does not fit is rejected, because pausing the socket would delay its lock renewals.
   */
  #limitInput(budget: InputBudget): MessageFilter {
    const socket = this.#socket
    // The library cannot skip a message, so the filter takes the place of its listener.
    const parse = socket.listeners('data').at(-1) as (bytes: Buffer) => void
    const claim = budget.open({
      kind: 'websocket',
      progress: () => filter.receivedBytes,
      abort: (reason) => this.#closeWith(ABORT_MESSAGES[reason])
    })
    const admit = (bytes: number): boolean => {
      // The library closes the socket when it reads such a length.
      if (bytes > FRAME_BYTES_MAX) return true
      if (!this.#isLoggedIn) return bytes <= SOCKET_LOGIN_BYTES_MAX
      return budget.resizeOrReject(claim, bytes)
    }
    const filter: MessageFilter = new MessageFilter({ admit, parse: parse.bind(socket) })
    const push = (chunk: Buffer): void => filter.push(chunk)
    const release = (): void => budget.release(claim)
    socket.off('data', parse).on('data', push)
    this.#webSocket.on('message', release).on('close', release)
    this.#webSocket.on('error', () => socket.off('data', push))
    return filter
  }

  /** `reason` is sent to the client, and may have up to 123 bytes. */
  #closeWith(reason: string): void {
    this.#webSocket.close(TRY_AGAIN_LATER, reason)
    this.#events?.closed(reason)
  }

  #abort(reason: string): void {
    this.#webSocket.terminate()
    this.#events?.closed(reason)
  }

  #ping(): void {
    if (this.#isAlive) this.#webSocket.ping()
    else this.#abort('silent')
    this.#isAlive = false
  }

  #scheduleFlush(): void {
    if (this.#isFlushDue) return
    this.#isFlushDue = true
    turnEnd.last(() => {
      this.#isFlushDue = false
      this.#flush()
    })
  }

  /** Passes messages to the socket in one write, until it has enough to stay busy. */
  #flush(): void {
    const webSocket = this.#webSocket
    const queue = this.#queue
    if (webSocket.readyState !== webSocket.OPEN) return
    let sent = 0
    this.#socket.cork()
    while (sent < queue.length && this.#socket.writableLength < DRAINED_BYTES) {
      const message = queue[sent] as Uint8Array
      const fragment = message.subarray(0, FRAGMENT_BYTES)
      const fin = fragment.length === message.length
      if (fin) sent++
      else queue[sent] = message.subarray(FRAGMENT_BYTES)
      // A failed write also closes the socket.
      webSocket.send(fragment, { fin }, () => this.#onWritten(fragment.length))
    }
    this.#socket.uncork()
    queue.splice(0, sent)
  }

  #onWritten(bytes: number): void {
    const wasFull = this.queuedBytes >= DRAINED_BYTES
    this.queuedBytes -= bytes
    // A pong can arrive late behind a backlog, but the client is evidently reading.
    this.#isAlive ||= wasFull
    if (this.#queue.length > 0) this.#scheduleFlush()
    if (wasFull && this.queuedBytes < DRAINED_BYTES) this.#events?.drained()
  }
}
