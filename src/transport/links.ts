import type { Connection, Stream } from '@libp2p/interface'
import { assert } from '../platform/assert.ts'
import { Malformed } from '../protocol/bytes.ts'
import { HELLO_BYTES_MAX } from '../protocol/handshake.ts'
import { FRAME_BYTES_MAX } from '../protocol/limits.ts'
import type { ListenFailure } from './errors.ts'
import { runOrCrash } from './frame-stream.ts'
import { dialFailureOf } from './libp2p-errors.ts'
import type { Host } from './libp2p-host.ts'
import {
  decodeGreeting,
  encodeHello,
  encodeRefused,
  type Greeting,
  type Hello,
  PeerConnection
} from './link-handshake.ts'
import { RENEWAL_PROTOCOL, Renewals } from './link-renewal.ts'
import { type PeerTraffic, TrafficStats } from './traffic.ts'
import type {
  Channel,
  DialFailure,
  Link,
  PeerId,
  Transport,
  TransportHandlers
} from './transport.ts'

/** The version is in the name: peers that share none do not link. */
export const PROTOCOL = {
  main: '/keymesh/node/1/main',
  bulk: '/keymesh/node/1/bulk',
  client: '/keymesh/client/1'
} as const

export interface LinkBounds {
  /** From the connection to the hello of the peer. */
  readonly helloTimeoutMs: number
  readonly dialTimeoutMs: number
  /** Links with clients at a time: further ones are refused, and go elsewhere. */
  readonly clientsMax: number
  /**
   * Bytes sent and not yet taken by the network, per peer and channel; above it `send` is false.
   */
  readonly queuedBytesMax: number
  /** How long a closing link may take to send what it still has. */
  readonly closeTimeoutMs: number
  readonly stopTimeoutMs: number
  /** See RenewalBounds. */
  readonly renewAfterRecords: number
}

/** What a stream that a peer opens is for. */
interface StreamKind {
  readonly role: Link['role']
  readonly channel: Channel
  readonly renewal: boolean
}

const STREAM_KINDS: readonly (readonly [protocol: string, purpose: StreamKind])[] = [
  [PROTOCOL.main, { role: 'node', channel: 'main', renewal: false }],
  [PROTOCOL.bulk, { role: 'node', channel: 'bulk', renewal: false }],
  [PROTOCOL.client, { role: 'client', channel: 'main', renewal: false }],
  [RENEWAL_PROTOCOL.main, { role: 'node', channel: 'main', renewal: true }],
  [RENEWAL_PROTOCOL.bulk, { role: 'node', channel: 'bulk', renewal: true }],
  [RENEWAL_PROTOCOL.client, { role: 'client', channel: 'main', renewal: true }]
]

/** A dial that found the peer busy linking with us by another connection. */
interface PendingDial {
  readonly peer: PeerId
  readonly timer: ReturnType<typeof setTimeout>
}

/**
 * At most one link per peer, over connections that either side may open at any time.
 *
 * A dialler says hello only while it has no link with that peer. Where two dials cross, both sides
 * keep the connection that the lower PeerId dialled: the lower one refuses a hello while its own
 * is on its way, the higher one drops its own. A hello that meets a standing link is later than it
 * (see Greeting.number), then the peer has lost that link and the new one takes its place; or it
 * crossed with it, and is refused.
 */
export class Links implements Transport {
  readonly self: PeerId
  readonly #host: Host
  readonly #role: Link['role']
  readonly #bounds: LinkBounds
  readonly #traffic = new TrafficStats()
  readonly #instance = crypto.getRandomValues(new Uint8Array(8))
  #greetings = 0
  #handlers: TransportHandlers | undefined
  #stopped = false
  readonly #connections = new Map<Connection, PeerConnection>()
  readonly #links = new Map<PeerId, PeerConnection>()
  /** Our own dial to a peer, from its connection to its hello. */
  readonly #outgoing = new Map<PeerId, PeerConnection>()
  /** Addresses whose dial has not ended. */
  readonly #dialling = new Set<string>()
  readonly #pendingDials = new Map<string, PendingDial>()
  readonly #renewals: Renewals

  constructor(host: Host, role: Link['role'], bounds: LinkBounds) {
    this.self = host.self
    this.#host = host
    this.#role = role
    this.#bounds = bounds
    this.#renewals = new Renewals({
      host,
      bounds,
      links: this.#links,
      greeting: () => encodeHello(this.#instance, ++this.#greetings, new Uint8Array(0)),
      register: (next) => {
        const isNew = !this.#connections.has(next.connection)
        if (isNew) this.#register(next)
        return isNew
      },
      attach: (next, stream, channel) => this.#attach(next, stream, channel),
      refuse: (next) => this.#refuse(next),
      fail: (conn, reason) => this.#fail(conn, reason, 'unreachable'),
      replace: (old, next) => this.#assignLink(next, old.link),
      onFrame: (next, frame, channel) => this.#onFrame(next, frame, channel),
      close: (peer, reason) => this.close(peer, reason)
    })
  }

  /** Lets peers in. Their hellos are answered from `start` on. */
  async listen(): Promise<void> {
    this.#host.onInbound((connection) => {
      this.#register(new PeerConnection(connection, undefined))
    })
    for (const [protocol, kind] of STREAM_KINDS) {
      await this.#host.handle(protocol, (stream, connection) => {
        this.#accept(stream, connection, kind)
      })
    }
  }

  addresses(): readonly string[] {
    return this.#role === 'client' ? [] : this.#host.addresses()
  }

  get listenFailures(): readonly ListenFailure[] {
    return this.#host.failures
  }

  start(handlers: TransportHandlers): void {
    assert(this.#handlers === undefined, 'a transport starts once')
    this.#handlers = handlers
    queueMicrotask(() => {
      for (const conn of [...this.#connections.values()]) this.#answerHello(conn)
    })
  }

  dial(address: string): void {
    const peer = peerIdIn(address)
    if (this.#stopped || this.#dialling.has(address)) return
    if (peer !== undefined && this.#links.has(peer)) return
    this.#dialling.add(address)
    if (peer === this.self) queueMicrotask(() => this.#reportDialFailure(address, 'self'))
    else void this.#dial(address)
  }

  send(peer: PeerId, parts: readonly Uint8Array[], channel: Channel = 'main'): boolean {
    const link = this.#links.get(peer)
    const stream = channel === 'main' ? link?.main : link?.bulk
    return stream?.send(parts) ?? false
  }

  fill(peer: PeerId): number {
    return this.#links.get(peer)?.main?.fill ?? 0
  }

  traffic(): readonly PeerTraffic[] {
    return this.#traffic.snapshot(this.#links.values())
  }

  close(peer: PeerId, reason: string): void {
    const conn = this.#links.get(peer)
    if (conn === undefined) return
    this.#links.delete(peer)
    if (conn.previous !== undefined) this.#closeGracefully(conn.previous)
    this.#closeGracefully(conn)
    queueMicrotask(() => this.#notify((handlers) => handlers.down(peer, reason)))
  }

  stop(done: () => void): void {
    this.#stopped = true
    for (const { timer } of this.#pendingDials.values()) clearTimeout(timer)
    const open = [...this.#connections.values()]
    const closed = Promise.all(open.map((it) => it.close(this.#bounds.closeTimeoutMs)))
    const stopped = closed.then(() => this.#host.stop())
    let ended = false
    const end = (): void => {
      clearTimeout(stopTimer)
      if (!ended) done()
      ended = true
    }
    // What does not end in order by then is left to the end of the process, and so is its reason.
    const stopTimer = setTimeout(end, this.#bounds.stopTimeoutMs)
    stopped.then(end, end)
  }

  async #dial(address: string): Promise<void> {
    let connection: Connection
    try {
      const signal = AbortSignal.timeout(this.#bounds.dialTimeoutMs)
      connection = await this.#host.connect(address, signal)
    } catch (error) {
      // libp2p joins dials to one peer: this one may have ended with the connection of another.
      const expected = peerIdIn(address)
      if (expected !== undefined && this.#isLinking(expected))
        this.#awaitOtherConnection(address, expected)
      else this.#reportDialFailure(address, dialFailureOf(error))
      return
    }
    const peer = connection.remotePeer.toString()
    // Two dials to one peer by two addresses may end in one connection.
    const known = this.#connections.has(connection)
    if (this.#stopped || known || this.#isLinking(peer)) {
      if (!known) connection.abort(new Error('one connection is enough'))
      this.#awaitOtherConnection(address, peer)
      return
    }
    await this.#sendHello(new PeerConnection(connection, address))
  }

  #isLinking(peer: PeerId): boolean {
    return this.#links.has(peer) || this.#outgoing.has(peer)
  }

  /** Opens the streams of a connection we dialled and says hello. */
  async #sendHello(conn: PeerConnection): Promise<void> {
    const { connection, peer } = conn
    this.#outgoing.set(peer, conn)
    this.#register(conn)
    const signal = AbortSignal.timeout(this.#bounds.helloTimeoutMs)
    const protocols = this.#role === 'client' ? [PROTOCOL.client] : [PROTOCOL.main, PROTOCOL.bulk]
    let streams: Stream[]
    try {
      streams = await Promise.all(protocols.map((it) => connection.newStream(it, { signal })))
    } catch (error) {
      this.#fail(conn, 'no stream', dialFailureOf(error))
      return
    }
    if (conn.isClosed) return
    if (this.#links.has(peer)) {
      this.#abandonDial(conn)
      return
    }
    const hello = this.#buildHello()
    if (hello === undefined) return
    for (const [i, stream] of streams.entries()) {
      this.#attach(conn, stream, i === 0 ? 'main' : 'bulk')
    }
    conn.hasSentHello = true
    conn.main?.send([hello])
  }

  /** A new connection: it must become a link in time. */
  #register(conn: PeerConnection): void {
    const { connection } = conn
    this.#connections.set(connection, conn)
    connection.addEventListener('close', () => {
      this.#connections.delete(connection)
      this.#fail(conn, 'connection closed', 'unreachable')
    })
    conn.startTimer(this.#bounds.helloTimeoutMs, () => {
      this.#fail(conn, 'no hello in time', 'timed-out')
    })
  }

  /** A peer opened a stream. */
  #accept(stream: Stream, connection: Connection, kind: StreamKind): void {
    const { role, channel, renewal } = kind
    const conn = this.#connections.get(connection)
    const expected =
      conn !== undefined &&
      !conn.isClosed &&
      conn.dialAddress === undefined &&
      conn.link === undefined &&
      conn[channel] === undefined &&
      ((role === conn.role && renewal === conn.isRenewal) || (conn.main ?? conn.bulk) === undefined)
    if (!expected) {
      stream.abort(new Error('a stream too many'))
      return
    }
    conn.role = role
    conn.isRenewal = renewal
    this.#attach(conn, stream, channel)
    this.#answerHello(conn)
  }

  #attach(conn: PeerConnection, stream: Stream, channel: Channel): void {
    const handlers = {
      traffic: this.#traffic.countersFor(conn.peer, conn.role),
      onFrame: (frame: Uint8Array) => this.#onFrame(conn, frame, channel),
      onRemoteEnd: () => this.#renewals.onRemoteEnd(conn, channel),
      onEnd: (reason: string, complete: boolean) => {
        if (complete && conn.isRetired) this.#renewals.onStreamEnd(conn, channel)
        else this.#fail(conn, reason, 'unreachable')
      }
    }
    conn.attach(stream, channel, handlers, this.#bounds.queuedBytesMax)
  }

  #onFrame(conn: PeerConnection, frame: Uint8Array, channel: Channel): void {
    if (conn.isClosed) return
    if (conn.link !== undefined) {
      if (conn.mustWait(channel)) conn.hold(frame, channel)
      else this.#notify((handlers) => handlers.frame(conn.peer, frame, channel))
      return
    }
    let greeting: Greeting
    try {
      if (channel !== 'main' || conn.peerHello !== undefined) {
        throw new Malformed('a frame before the hellos')
      }
      greeting = decodeGreeting(frame)
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      this.#fail(conn, error.message, 'incompatible')
      return
    }
    if (greeting.type === 'refused') {
      if (conn.isRenewal) this.#fail(conn, 'no renewal now', 'unreachable')
      else this.#abandonDial(conn)
      return
    }
    conn.peerHello = greeting
    if (conn.dialAddress === undefined) this.#answerHello(conn)
    else if (conn.isRenewal) this.#renewals.onAccepted(conn)
    else if (this.#links.has(conn.peer)) this.#abandonDial(conn)
    else this.#establish(conn, greeting)
  }

  /** Decides about a peer that dialled us, once it has said all it has to say. */
  #answerHello(conn: PeerConnection): void {
    const { peer, peerHello } = conn
    const isNotReady = conn.isClosed || conn.link !== undefined || !conn.isReady
    if (this.#handlers === undefined || isNotReady || peerHello === undefined) return
    if (conn.dialAddress !== undefined) return
    if (conn.isRenewal) {
      this.#renewals.onRequest(conn, peerHello)
      return
    }
    const existing = this.#links.get(peer)
    const isNew = conn.role === 'client' && existing === undefined
    if (isNew && this.#countClients() >= this.#bounds.clientsMax) {
      this.#fail(conn, 'too many clients', 'unreachable')
      return
    }
    const outgoing = this.#outgoing.get(peer)
    if (
      (existing?.peerHello?.instance === peerHello.instance &&
        peerHello.number < existing.peerHello.number) ||
      (outgoing?.hasSentHello === true && this.self < peer)
    ) {
      this.#refuse(conn)
      return
    }
    if (outgoing !== undefined) this.#abandonDial(outgoing)
    if (existing !== undefined) this.#fail(existing, 'replaced by a newer link', 'unreachable')
    const hello = this.#buildHello(peerHello.hello)
    if (hello === undefined) return
    conn.main?.send([hello])
    this.#establish(conn, peerHello)
  }

  #refuse(conn: PeerConnection): void {
    conn.main?.send([encodeRefused()])
    this.#closeGracefully(conn)
  }

  #countClients(): number {
    let count = 0
    for (const { role } of this.#links.values()) if (role === 'client') count++
    return count
  }

  #establish(conn: PeerConnection, peerHello: Hello): void {
    const { peer, role, dialAddress: address } = conn
    conn.stopTimer()
    if (this.#outgoing.get(peer) === conn) this.#outgoing.delete(peer)
    if (address !== undefined) this.#dialling.delete(address)
    const link: Link = { peer, role, hello: peerHello.hello, address }
    this.#assignLink(conn, link)
    this.#renewals.watch(conn)
    for (const [pendingAddress, { peer: expected, timer }] of [...this.#pendingDials]) {
      if (expected !== peer) continue
      clearTimeout(timer)
      this.#pendingDials.delete(pendingAddress)
      this.#reportAnswered(pendingAddress, peer)
    }
    this.#notify((handlers) => handlers.up(link))
  }

  /** Frames of `link` go by `conversation` from now on. */
  #assignLink(conn: PeerConnection, link: Link | undefined): void {
    if (conn.main !== undefined) conn.main.frameBytesMax = FRAME_BYTES_MAX
    if (conn.bulk !== undefined) conn.bulk.frameBytesMax = FRAME_BYTES_MAX
    conn.link = link
    this.#links.set(conn.peer, conn)
  }

  /** The end of a conversation that nobody asked for. */
  #fail(conn: PeerConnection, reason: string, failure: DialFailure): void {
    const { peer, dialAddress, link } = conn
    if (conn.isClosed) return
    this.#abort(conn, reason)
    if (link !== undefined) {
      // Frames may be missing from either connection of a link that was moving.
      const current = this.#links.get(peer)
      this.#links.delete(peer)
      if (current !== undefined) this.#abort(current, reason)
      if (current?.previous !== undefined) this.#abort(current.previous, reason)
      this.#notify((handlers) => handlers.down(peer, reason))
    } else if (conn.isRenewal) this.#renewals.onFailed(conn)
    else if (dialAddress !== undefined) this.#reportDialFailure(dialAddress, failure)
  }

  #abort(conn: PeerConnection, reason: string): void {
    if (conn.isClosed) return
    conn.isClosed = true
    conn.stopTimer()
    if (this.#outgoing.get(conn.peer) === conn) {
      this.#outgoing.delete(conn.peer)
    }
    conn.connection.abort(new Error(reason))
  }

  /** Our own dial gives way to another connection with the same peer. */
  #abandonDial(conn: PeerConnection): void {
    const { peer, dialAddress } = conn
    if (conn.isClosed) return
    if (this.#outgoing.get(peer) === conn) this.#outgoing.delete(peer)
    this.#closeGracefully(conn)
    if (dialAddress !== undefined) this.#awaitOtherConnection(dialAddress, peer)
  }

  /**
   * Another connection to `peer` is about to be a link: unless it fails, the dial has succeeded.
   */
  #awaitOtherConnection(address: string, peer: PeerId): void {
    if (this.#stopped || this.#links.has(peer)) {
      this.#reportAnswered(address, peer)
      return
    }
    const timer = setTimeout(() => {
      this.#pendingDials.delete(address)
      this.#reportDialFailure(address, 'unreachable')
    }, this.#bounds.helloTimeoutMs)
    this.#pendingDials.set(address, { peer, timer })
  }

  #closeGracefully(conn: PeerConnection): void {
    conn.isClosed = true
    void conn.close(this.#bounds.closeTimeoutMs)
  }

  /** In a turn of its own: the link to `peer` may be about to be reported as up. */
  #reportAnswered(address: string, peer: PeerId): void {
    this.#dialling.delete(address)
    queueMicrotask(() => this.#notify((handlers) => handlers.answered?.(address, peer)))
  }

  #reportDialFailure(address: string, failure: DialFailure): void {
    this.#dialling.delete(address)
    this.#notify((handlers) => handlers.dialFailed(address, failure))
  }

  #buildHello(peerHello?: Uint8Array): Uint8Array | undefined {
    let bytes: Uint8Array | undefined
    this.#notify((handlers) => {
      const hello = handlers.hello(peerHello)
      assert(hello.length <= HELLO_BYTES_MAX, `hello of ${hello.length} bytes`)
      bytes = encodeHello(this.#instance, ++this.#greetings, hello)
    })
    return bytes
  }

  #notify(run: (handlers: TransportHandlers) => void): void {
    const handlers = this.#handlers
    if (handlers !== undefined && !this.#stopped) runOrCrash(() => run(handlers))
  }
}

const peerIdIn = (address: string): PeerId | undefined => /\/p2p\/([^/]+)$/.exec(address)?.[1]
