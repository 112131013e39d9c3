import type { Connection, Stream } from '@libp2p/interface'
import {
  checked,
  converted,
  raw,
  rest,
  type ValueOf,
  varint
} from '../../protocol/encoding/layout.ts'
import { union, variant } from '../../protocol/encoding/union.ts'
import { hex } from '../../protocol/ids.ts'
import { HELLO_BYTES_MAX } from '../../protocol/links/handshake.ts'
import type { Channel, Link, PeerId } from '../transport.ts'
import { FrameStream, type FrameStreamHandlers } from './frame-stream.ts'
import { useFastPath } from './libp2p-fast-path.ts'
import { asYamuxStream } from './libp2p-internals.ts'
import { type NonceCounter, nonceCounterOf } from './nonce-counter.ts'
import { fitWindowToLink, limitFrameSize } from './yamux-window.ts'

export type Hello = Extract<Greeting, { readonly type: 'hello' }>

/** The maximum size of a stream's first frame: the largest hello payload plus its header. */
const GREETING_BYTES_MAX = HELLO_BYTES_MAX + 32
const INSTANCE_BYTES = 8

/**
 * The first frame that each side sends on a main stream. `instance` is a random id of the sending
 * transport. `number` increases with each greeting, so the receiver knows which one is newer.
 */
export type Greeting = ValueOf<typeof GREETING>
export const GREETING = union(
  'type',
  {
    hello: variant(1, {
      instance: converted(raw(INSTANCE_BYTES), hex, (digits) => Buffer.from(digits, 'hex')),
      number: varint,
      hello: checked(
        rest,
        ({ length }) =>
          length > HELLO_BYTES_MAX &&
          `the hello has ${length} bytes; the maximum is ${HELLO_BYTES_MAX}`
      )
    }),
    /** The peer rejects this connection in favour of another one between the same processes. */
    refused: variant(2)
  },
  (type) => `unknown greeting type ${type}`
)

interface StreamOptions {
  readonly queuedBytesMax: number
  /** Whether the peer is a node, whose large frames must not delay its urgent ones. */
  readonly isFromNode: boolean
}

/**
 * An encrypted connection to a peer, which becomes a link when both sides have sent a hello. Once
 * `isClosed` is set, its frames and events are ignored.
 */
export class PeerConnection {
  readonly connection: Connection
  readonly peer: PeerId
  /** Undefined for an inbound connection. */
  readonly dialAddress: string | undefined
  role: Link['role'] = 'node'
  main: FrameStream | undefined
  bulk: FrameStream | undefined
  peerHello: Hello | undefined
  /** Set only on outbound connections. */
  hasSentHello = false
  /** Set while the link is up. */
  link: Link | undefined
  isClosed = false
  /** Opened to take over the link of another connection (see Renewals). */
  isRenewal = false
  /** The connection being replaced. Cleared once its remaining frames have arrived. */
  previous: PeerConnection | undefined
  /** The link is moving, or has moved, to another connection. */
  isRenewing = false
  /** The link now uses another connection, and no new frames are sent on this one. */
  isRetired = false
  /**
   * Channels on which the peer has finished sending, because the link is moving to another
   * connection.
   */
  readonly drained = new Set<Channel>()
  /**
   * Channels whose stream both sides have closed because the link is moving to another connection.
   */
  readonly finished = new Set<Channel>()
  /** Counts the connection's Noise records. */
  readonly records: NonceCounter
  readonly #held: Record<Channel, Uint8Array[]> = { main: [], bulk: [] }
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(connection: Connection, dialAddress: string | undefined) {
    this.connection = connection
    this.peer = connection.remotePeer.toString()
    this.dialAddress = dialAddress
    this.records = nonceCounterOf(connection)
  }

  /** Whether earlier frames of the channel may still arrive on the previous connection. */
  mustWait(channel: Channel): boolean {
    return this.previous !== undefined && !this.previous.drained.has(channel)
  }

  /** Buffers a frame and pauses the stream, so that flow control bounds the buffer. */
  hold(frame: Uint8Array, channel: Channel): void {
    if (this.#held[channel].length === 0) this[channel]?.pause()
    this.#held[channel].push(frame)
  }

  release(channel: Channel): readonly Uint8Array[] {
    return this.#held[channel].splice(0)
  }

  resume(channel: Channel): void {
    this[channel]?.resume()
  }

  /** Replaces any running timer. */
  startTimer(timeoutMs: number, onTimeout: () => void): void {
    clearTimeout(this.#timer)
    this.#timer = setTimeout(onTimeout, timeoutMs)
  }

  stopTimer(): void {
    clearTimeout(this.#timer)
  }

  attach(
    stream: Stream,
    channel: Channel,
    handlers: FrameStreamHandlers,
    { queuedBytesMax, isFromNode }: StreamOptions
  ): FrameStream {
    fitWindowToLink(asYamuxStream(stream), isFromNode)
    limitFrameSize(stream)
    const frames = new FrameStream(stream, handlers, {
      bytesMax: GREETING_BYTES_MAX,
      queuedBytesMax
    })
    frames.directSend = useFastPath(this.connection, stream, frames)
    if (channel === 'main') this.main = frames
    else this.bulk = frames
    return frames
  }

  get queuedBytes(): number {
    const own = (this.main?.queuedBytes ?? 0) + (this.bulk?.queuedBytes ?? 0)
    return own + (this.previous?.queuedBytes ?? 0)
  }

  /** Whether the peer's hello and, for a node, the bulk stream have arrived. */
  get isReady(): boolean {
    return this.peerHello !== undefined && (this.role === 'client' || this.bulk !== undefined)
  }

  /** Flushes queued frames for up to `timeoutMs`, then closes the connection. */
  async close(timeoutMs: number): Promise<void> {
    this.isClosed = true
    this.stopTimer()
    const signal = AbortSignal.timeout(timeoutMs)
    const ends = [this.main?.finish(signal), this.bulk?.finish(signal)]
    // Errors are ignored, because the abort below ends the connection in any case.
    await Promise.allSettled(ends)
    await Promise.allSettled([this.connection.close({ signal })])
    this.connection.abort(new Error('closed'))
  }
}

export const encodeHello = (instance: Uint8Array, number: number, hello: Uint8Array): Uint8Array =>
  GREETING.encode({ type: 'hello', instance: hex(instance), number, hello })

export const encodeRefused = (): Uint8Array => GREETING.encode({ type: 'refused' })
