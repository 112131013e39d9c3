import type { Cancel, Timers } from '../platform/clock.ts'
import { concatBytes, NO_BYTES, utf8Text } from '../protocol/bytes.ts'
import { readHello } from '../protocol/links/handshake.ts'
import { decodeVerdict, SOCKET_LOGIN, SOCKET_PATH } from '../protocol/links/socket-login.ts'
import type { DialFailure, Link, PeerId, Transport, TransportHandlers } from './transport.ts'

/** While this much is unsent, `send` returns false. */
const QUEUED_BYTES_MAX = 4 * 1024 * 1024

export interface WebSocketOptions {
  /** Returns the token to send to `address`. */
  readonly token: ((address: string) => string) | undefined
  readonly timers: Timers
  /** The time limit for opening a socket and logging in. */
  readonly dialTimeoutMs: number
}

interface Connection {
  readonly address: string
  readonly socket: WebSocket
  readonly stopTimer: Cancel
  /** Set when the node has accepted the login. */
  peer: PeerId | undefined
}

/**
 * Links a client to one node at a time, through the node's HTTP port. It uses only the standard
 * WebSocket class, so it runs in browsers. protocol/socket-login.ts describes the messages.
 */
export class WebSocketTransport
  implements Pick<Transport, 'start' | 'dial' | 'send' | 'close' | 'stop'>
{
  readonly #options: WebSocketOptions
  /** By address: either the dials in progress, or only the link. */
  readonly #connections = new Map<string, Connection>()
  readonly #probes = new Map<string, WebSocketTransport>()
  #link: Connection | undefined
  #handlers: TransportHandlers | undefined

  constructor(options: WebSocketOptions) {
    this.#options = options
  }

  start(handlers: TransportHandlers): void {
    this.#handlers = handlers
  }

  /** `address` is a `ws:` or `wss:` URL. Does nothing while there is a link. */
  dial(address: string): void {
    if (this.#link !== undefined || this.#connections.has(address)) return
    const { timers, token, dialTimeoutMs } = this.#options
    const socket = openSocket(address)
    if (socket === undefined) {
      timers.soon(() => this.#handlers?.dialFailed(address, 'no-socket'))
      return
    }
    const stopTimer = timers.after(dialTimeoutMs, () => this.#onEnd(connection, 'timed-out'))
    const connection: Connection = { address, socket, stopTimer, peer: undefined }
    this.#connections.set(address, connection)
    let failure: DialFailure = 'no-socket'
    socket.binaryType = 'arraybuffer'
    socket.addEventListener('open', () => {
      failure = 'unreachable'
      if (!this.#isCurrent(connection)) return
      socket.send(
        SOCKET_LOGIN.encode({
          token: token?.(address) ?? '',
          hello: this.#handlers?.hello() ?? NO_BYTES
        })
      )
    })
    socket.addEventListener('message', ({ data }) => {
      if (!this.#isCurrent(connection)) return
      const bytes = typeof data === 'string' ? NO_BYTES : new Uint8Array(data as ArrayBuffer)
      if (connection.peer === undefined) this.#onVerdict(connection, bytes)
      else this.#handlers?.frame(connection.peer, bytes, 'main')
    })
    // Some runtimes report a failed handshake only as an error.
    for (const event of ['close', 'error'])
      socket.addEventListener(event, () => this.#onEnd(connection, failure))
  }

  /** Reads a node's hello on a socket of its own. Does nothing while `address` is being probed. */
  probe(address: string, done: (link?: Link) => void): void {
    if (this.#handlers === undefined || this.#probes.has(address)) return
    const probe = new WebSocketTransport(this.#options)
    const end = (link?: Link): void => {
      this.#probes.delete(address)
      probe.stop(() => {})
      done(link)
    }
    this.#probes.set(address, probe)
    probe.start({ ...this.#handlers, up: end, dialFailed: () => end() })
    probe.dial(address)
  }

  send(peer: PeerId, parts: readonly Uint8Array[]): boolean {
    if (this.#link?.peer !== peer) return false
    const { socket } = this.#link
    if (socket.readyState !== WebSocket.OPEN || socket.bufferedAmount > QUEUED_BYTES_MAX)
      return false
    socket.send(concatBytes(parts))
    return true
  }

  close(peer: PeerId, reason: string): void {
    if (this.#link?.peer !== peer) return
    this.#drop(this.#link)
    this.#options.timers.soon(() => this.#handlers?.down(peer, reason))
  }

  stop(done: () => void): void {
    this.#handlers = undefined
    for (const probe of this.#probes.values()) probe.stop(() => {})
    for (const connection of this.#connections.values()) this.#drop(connection)
    this.#options.timers.soon(done)
  }

  #isCurrent(connection: Connection): boolean {
    return this.#connections.get(connection.address) === connection
  }

  #onVerdict(connection: Connection, message: Uint8Array): void {
    const { verdict = 'not-keymesh', hello } = decodeVerdict(message)
    const peer = verdict === 'accepted' ? readHello(hello)?.nodeId : undefined
    if (!peer) {
      const reason = (verdict === 'wrong-token' && utf8Text(hello)) || undefined
      this.#onEnd(connection, verdict === 'accepted' ? 'not-keymesh' : verdict, reason)
      return
    }
    for (const other of this.#connections.values()) if (other !== connection) this.#drop(other)
    connection.stopTimer()
    connection.peer = peer
    this.#link = connection
    this.#handlers?.up({ peer, role: 'node', hello, address: connection.address })
  }

  #onEnd(connection: Connection, failure: DialFailure, reason?: string): void {
    if (!this.#isCurrent(connection)) return
    this.#drop(connection)
    const { peer, address } = connection
    if (peer === undefined) this.#handlers?.dialFailed(address, failure, reason)
    else this.#handlers?.down(peer, 'the WebSocket closed')
  }

  #drop(connection: Connection): void {
    this.#connections.delete(connection.address)
    if (connection === this.#link) this.#link = undefined
    connection.stopTimer()
    if (connection.socket.readyState < WebSocket.CLOSING) connection.socket.close(1000)
  }
}

/**
 * Undefined if the runtime forbids the connection, as a browser does for `ws:` in a secure page.
 */
function openSocket(address: string): WebSocket | undefined {
  try {
    return new WebSocket(address.replace(/\/$/, '') + SOCKET_PATH)
  } catch {
    return undefined
  }
}
