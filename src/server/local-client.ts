import type { Clock, Timers } from '../platform/clock.ts'
import type { Random } from '../platform/random.ts'
import { concatBytes } from '../protocol/bytes.ts'
import { encodeHello, type Hello } from '../protocol/handshake.ts'
import { RequestRouter } from '../routing/driver.ts'
import type { Link, PeerId, Transport, TransportHandlers } from '../transport/transport.ts'

/**
 * Large requests are forwarded only while the link's queue is at most this full, because they delay
 * Raft messages. At ten times this value, late heartbeats cause elections.
 */
const FORWARD_FILL_MAX = 1 / 16
/** Smaller frames are always forwarded. */
const LARGE_BYTES = 16 * 1024

/** Whether a request can be queued for `peer` without delaying Raft messages. */
export function mayForward(
  transport: Pick<Transport, 'fill'>,
  peer: PeerId,
  parts: readonly Uint8Array[]
): boolean {
  let length = 0
  for (const part of parts) length += part.length
  return length < LARGE_BYTES || transport.fill(peer) <= FORWARD_FILL_MAX
}

/**
 * The transport of the node's local client. Frames for this node go to its request handler, and
 * other frames use the node's existing links.
 */
export class LocalTransport implements Transport {
  readonly self: PeerId
  readonly #outer: Transport
  readonly #timers: Timers
  readonly #onLocalFrame: (frame: Uint8Array) => void
  #handlers: TransportHandlers | undefined
  #toSelf: Uint8Array[] = []
  #fromSelf: Uint8Array[] = []
  #isScheduled = false

  constructor(outer: Transport, timers: Timers, onLocalFrame: (frame: Uint8Array) => void) {
    this.self = outer.self
    this.#outer = outer
    this.#timers = timers
    this.#onLocalFrame = onLocalFrame
  }

  addresses(): readonly string[] {
    return []
  }

  start(handlers: TransportHandlers): void {
    this.#handlers = handlers
  }

  dial(): void {}

  send(peer: PeerId, parts: readonly Uint8Array[]): boolean {
    if (peer !== this.self) {
      return mayForward(this.#outer, peer, parts) && this.#outer.send(peer, parts)
    }
    this.#toSelf.push(concatBytes(parts))
    this.#schedule()
    return true
  }

  fill(peer: PeerId): number {
    return peer === this.self ? 0 : this.#outer.fill(peer)
  }

  close(): void {}

  stop(done: () => void): void {
    this.#handlers = undefined
    this.#timers.soon(done)
  }

  selfUp(hello: Hello): void {
    const own = {
      peer: this.self,
      role: 'node',
      hello: encodeHello(hello),
      address: undefined
    } as const
    this.#handlers?.up(own)
  }

  up(link: Link): void {
    this.#handlers?.up(link)
  }

  down(peer: PeerId, reason: string): void {
    this.#handlers?.down(peer, reason)
  }

  frame(peer: PeerId, frame: Uint8Array): void {
    this.#handlers?.frame(peer, frame, 'main')
  }

  reply(parts: readonly Uint8Array[]): void {
    this.#fromSelf.push(concatBytes(parts))
    this.#schedule()
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#timers.soon(() => {
      this.#isScheduled = false
      const requests = this.#toSelf
      const replies = this.#fromSelf
      this.#toSelf = []
      this.#fromSelf = []
      for (const frame of requests) this.#onLocalFrame(frame)
      for (const frame of replies) this.frame(this.self, frame)
    })
  }
}

/**
 * The limit on calls in flight for the HTTP API and the node itself. Calls of `createNode().kv` are
 * queued instead, as in any client.
 */
const CALLS_MAX = 10_000

/** Returns a `call` function whose callbacks are suppressed once the node is closed. */
export function callsUntilClosed(
  isClosed: () => boolean,
  localClient: () => RequestRouter
): RequestRouter['call'] {
  return (operation, options, done) =>
    localClient().call(operation, options, (outcome) => {
      if (!isClosed()) done(outcome)
    })
}

export function openLocalClient(
  transport: LocalTransport,
  platform: { readonly clock: Clock; readonly timers: Timers; readonly random: Random }
): RequestRouter {
  const random = platform.random.fork('gateway')
  const { self } = transport
  const options = { seeds: [], unqueuedMax: CALLS_MAX, transport, random, self }
  return new RequestRouter({ ...platform, ...options })
}
