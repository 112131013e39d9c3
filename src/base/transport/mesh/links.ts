import type { Connection, Stream } from '@libp2p/interface'
import { assert } from '../../platform/assert.ts'
import { realClock, realTimers } from '../../platform/system.ts'
import { TaskQueues } from '../../platform/task-queues.ts'
import { Malformed } from '../../protocol/bytes.ts'
import { FRAME_BYTES_MAX } from '../../protocol/limits.ts'
import { HELLO_BYTES_MAX } from '../../protocol/links/handshake.ts'
import type { ListenFailure } from '../errors.ts'
import { type PeerTraffic, TrafficStats } from '../traffic.ts'
import {
  type Channel,
  type DialFailure,
  type Link,
  type PeerId,
  QUEUE_FULL,
  RECEIVING_BYTES_MIN,
  type Transport,
  type TransportHandlers
} from '../transport.ts'
import { type DialBounds, Dialler } from './dialler.ts'
import { runOrCrash } from './frame-stream.ts'
import { dialFailureOf } from './libp2p-errors.ts'
import type { Host } from './libp2p-host.ts'
import { observeInput, tcpConnectionOf } from './libp2p-internals.ts'
import {
  encodeHello,
  encodeRefused,
  GREETING,
  type Greeting,
  type Hello,
  PeerConnection
} from './link-handshake.ts'
import { RENEWAL_PROTOCOL, type RenewalBounds, Renewals } from './link-renewal.ts'

/** The protocol ids include a version, so incompatible peers fail to negotiate a stream. */
export const PROTOCOL = {
  main: '/keymesh/node/1/main',
  bulk: '/keymesh/node/1/bulk',
  client: '/keymesh/client/1'
} as const

/**
 * Limits the clients of this process to eight concurrent dials per address. A handshake takes
 * milliseconds of CPU on both sides, so hundreds at once would time out and delay other requests.
 */
const clientDials = new TaskQueues(8, realClock)

export interface LinkBounds extends RenewalBounds, DialBounds {
  /**
   * The time limit for each of the two steps of an inbound connection: Noise and yamux, then the
   * hello. It is long, because only the dialler knows how long its caller waits.
   */
  readonly acceptTimeoutMs: number
  /** The maximum number of client links. Further clients are refused and try another node. */
  readonly clientsMax: number
  /** The size of the send queue per peer and channel. `send` returns false when it is full. */
  readonly queuedBytesMax: number
  readonly stopTimeoutMs: number
}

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

/** A dial that waits for the handshake of another connection to the same peer. */
interface PendingDial {
  readonly peer: PeerId
  readonly timer: ReturnType<typeof setTimeout>
}

/**
 * Maintains at most one link per peer. Either side may dial at any time, because sometimes only one
 * direction can connect. A dialler sends its hello only while it has no link to the peer. If both
 * sides dial at once, they keep the connection dialled by the lower PeerId: the lower side refuses
 * the incoming hello, and the higher side abandons its own dial. If a hello arrives while a link
 * exists, `Greeting.number` decides. A hello older than the link's own is refused. A newer one
 * means that the peer has lost the link, which is then replaced.
 */
export class Links implements Transport {
  readonly self: PeerId
  readonly #host: Host
  readonly #dialler: Dialler
  readonly #role: Link['role']
  readonly #bounds: LinkBounds
  readonly #traffic = new TrafficStats()
  readonly #instance = crypto.getRandomValues(new Uint8Array(8))
  #greetings = 0
  #handlers: TransportHandlers | undefined
  #stopped = false
  readonly #connections = new Map<Connection, PeerConnection>()
  readonly #links = new Map<PeerId, PeerConnection>()
  /** Outbound connections that are waiting for the peer's hello. */
  readonly #outgoing = new Map<PeerId, PeerConnection>()
  readonly #dialling = new Set<string>()
  readonly #pendingDials = new Map<string, PendingDial>()
  readonly #renewals: Renewals

  constructor(host: Host, role: Link['role'], bounds: LinkBounds) {
    this.self = host.self
    this.#host = host
    this.#dialler = new Dialler(host, realTimers, bounds, role === 'client')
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

  /** Accepts inbound connections. Their hellos are answered only after `start`. */
  async listen(acceptsNodes = true): Promise<void> {
    this.#host.onInbound((connection) => {
      this.#register(new PeerConnection(connection, undefined))
    })
    for (const [protocol, kind] of STREAM_KINDS) {
      if (kind.role === 'node' && !acceptsNodes) continue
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
    assert(this.#handlers === undefined, 'the transport was started twice')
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
    else if (this.#role === 'client') void clientDials.run(address, () => this.#dial(address))
    else void this.#dial(address)
  }

  send(
    peer: PeerId,
    parts: readonly Uint8Array[],
    channel: Channel = 'main',
    onCopied?: () => void
  ): boolean {
    const link = this.#links.get(peer)
    const stream = channel === 'main' ? link?.main : link?.bulk
    if (stream === undefined) return false
    const isQueued = stream.send(parts, onCopied)
    if (!isQueued && this.#role === 'node') this.close(peer, QUEUE_FULL)
    return isQueued
  }

  queuedBytes(peer: PeerId, channel: Channel): number {
    return this.#links.get(peer)?.[channel]?.queuedBytes ?? 0
  }

  fill(peer: PeerId): number {
    return this.#links.get(peer)?.main?.fill ?? 0
  }

  hasHandshakeOlderThan(ms: number): boolean {
    return this.#host.handshakes.hasOlderThan(ms)
  }

  get clientsMax(): number {
    return this.#bounds.clientsMax
  }

  hostOf(peer: PeerId): string | undefined {
    const parts = this.#links.get(peer)?.connection.remoteAddr.getComponents()
    return parts?.find(({ name }) => name === 'ip4' || name === 'ip6')?.value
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
    // Errors and connections left after the timeout are ignored; process exit cleans them up.
    const stopTimer = setTimeout(end, this.#bounds.stopTimeoutMs)
    stopped.then(end, end)
  }

  async #dial(address: string): Promise<void> {
    if (this.#stopped) return
    let connection: Connection
    try {
      connection = await this.#dialler.connect(address)
    } catch (error) {
      // If a link to the peer is already being set up, wait for it. libp2p merges concurrent dials
      // to a peer, so another dial may have received the connection.
      const expected = peerIdIn(address)
      if (expected !== undefined && this.#isLinking(expected))
        this.#awaitOtherConnection(address, expected)
      else this.#reportDialFailure(address, dialFailureOf(error))
      return
    }
    const peer = connection.remotePeer.toString()
    // Dials to two addresses of the same peer may return the same connection.
    const known = this.#connections.has(connection)
    if (this.#stopped || known || this.#isLinking(peer)) {
      if (!known) connection.abort(new Error('duplicate connection to the peer'))
      this.#awaitOtherConnection(address, peer)
      return
    }
    await this.#sendHello(new PeerConnection(connection, address))
  }

  #isLinking(peer: PeerId): boolean {
    return this.#links.has(peer) || this.#outgoing.has(peer)
  }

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
      this.#fail(conn, 'could not open a stream', dialFailureOf(error))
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

  #register(conn: PeerConnection): void {
    const { connection } = conn
    this.#connections.set(connection, conn)
    connection.addEventListener('close', () => {
      this.#connections.delete(connection)
      // The drain timer of a renewed connection would keep the process alive after `stop`.
      conn.stopTimer()
      this.#fail(conn, 'connection closed', 'unreachable')
    })
    const { acceptTimeoutMs, helloTimeoutMs } = this.#bounds
    conn.startTimer(conn.dialAddress === undefined ? acceptTimeoutMs : helloTimeoutMs, () => {
      this.#fail(conn, 'timed out waiting for the hello of the peer', 'timed-out')
    })
  }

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
      stream.abort(new Error('the peer opened an unexpected stream'))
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
      onDrained: () => {
        if (this.#links.get(conn.peer) === conn) this.#notify((it) => it.drained?.(conn.peer))
      },
      onRemoteEnd: () => this.#renewals.onRemoteEnd(conn, channel),
      onEnd: (reason: string, complete: boolean) => {
        if (complete && conn.isRetired) this.#renewals.onStreamEnd(conn, channel)
        else this.#fail(conn, reason, 'unreachable')
      }
    }
    const { queuedBytesMax } = this.#bounds
    conn.attach(stream, channel, handlers, { queuedBytesMax, isFromNode: conn.role === 'node' })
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
        throw new Malformed('a frame arrived before the handshake was complete')
      }
      greeting = GREETING.decode(frame)
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      this.#fail(conn, error.message, 'incompatible')
      return
    }
    if (greeting.type === 'refused') {
      if (conn.isRenewal) this.#fail(conn, 'the peer refused the renewal', 'unreachable')
      else this.#abandonDial(conn)
      return
    }
    conn.peerHello = greeting
    if (conn.dialAddress === undefined) this.#answerHello(conn)
    else if (conn.isRenewal) this.#renewals.onAccepted(conn)
    else if (this.#links.has(conn.peer)) this.#abandonDial(conn)
    else this.#establish(conn, greeting)
  }

  /** Accepts or refuses an inbound connection, once its hello and streams have arrived. */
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

  /** Makes `conn` carry `link`, and lifts the frame size limit of the handshake. */
  #assignLink(conn: PeerConnection, link: Link | undefined): void {
    if (conn.main !== undefined) conn.main.frameBytesMax = FRAME_BYTES_MAX
    if (conn.bulk !== undefined) conn.bulk.frameBytesMax = FRAME_BYTES_MAX
    if (conn.main !== undefined && conn.role === 'client')
      conn.main.gate = this.#handlers?.gate?.(conn.peer)
    conn.link = link
    this.#links.set(conn.peer, conn)
    this.#host.handshakes.onLinked(conn.connection)
    observeInput(tcpConnectionOf(conn.connection), (bytes) => {
      if (bytes >= RECEIVING_BYTES_MIN && !conn.isClosed)
        this.#notify((handlers) => handlers.receiving?.(conn.peer))
    })
  }

  #fail(conn: PeerConnection, reason: string, failure: DialFailure): void {
    const { peer, dialAddress, link } = conn
    if (conn.isClosed) return
    this.#abort(conn, reason)
    if (link !== undefined) {
      // End the whole link. During a renewal it has two connections, and a failure of either may
      // lose frames.
      const current = this.#links.get(peer)
      this.#links.delete(peer)
      if (current !== undefined) this.#abort(current, reason)
      if (current?.previous !== undefined) this.#abort(current.previous, reason)
      this.#notify((handlers) => handlers.down(peer, reason))
    } else if (conn.isRenewal) this.#renewals.onFailed(conn)
    else if (dialAddress !== undefined) {
      // The node cannot say why: released clients take any new greeting for an incompatible node.
      const isRefused = failure === 'unreachable' && this.#role === 'client' && conn.hasSentHello
      this.#reportDialFailure(dialAddress, isRefused ? 'too-many-clients' : failure)
    }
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

  /** Closes an outbound connection in favour of another connection to the same peer. */
  #abandonDial(conn: PeerConnection): void {
    const { peer, dialAddress } = conn
    if (conn.isClosed) return
    if (this.#outgoing.get(peer) === conn) this.#outgoing.delete(peer)
    this.#closeGracefully(conn)
    if (dialAddress !== undefined) this.#awaitOtherConnection(dialAddress, peer)
  }

  /** Reports the dial as successful if another connection to `peer` completes its handshake. */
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

  /** Calls the `answered` handler in a microtask, so that the `up` handler runs first. */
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
      assert(
        hello.length <= HELLO_BYTES_MAX,
        `the hello has ${hello.length} bytes; the maximum is ${HELLO_BYTES_MAX}`
      )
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
