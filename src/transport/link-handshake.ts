import type { Connection, Stream } from '@libp2p/interface'
import { ByteReader, ByteWriter, Malformed } from '../protocol/bytes.ts'
import { HELLO_BYTES_MAX } from '../protocol/handshake.ts'
import { hex } from '../protocol/ids.ts'
import { FrameStream, type FrameStreamHandlers } from './frame-stream.ts'
import { batchWindowUpdates, skipUnobservedEvents } from './libp2p-patches.ts'
import { type NonceCounter, nonceCounterOf } from './nonce-counter.ts'
import type { Channel, Link, PeerId } from './transport.ts'

export type Hello = Extract<Greeting, { readonly type: 'hello' }>

/**
 * One connection, from the end of its handshake to its own end. It becomes a link once both sides
 * have said hello. Invariant: when `over`, nothing of it is told to anybody any more.
 */
export class PeerConnection {
  readonly connection: Connection
  readonly peer: PeerId
  /** The address we dialled; undefined: they dialled. */
  readonly dialAddress: string | undefined
  role: Link['role'] = 'node'
  main: FrameStream | undefined
  bulk: FrameStream | undefined
  /** Their hello, once it came. */
  peerHello: Hello | undefined
  /** Dialled, and our hello is on its way. */
  hasSentHello = false
  /** Set while the link is up. */
  link: Link | undefined
  isClosed = false
  /** Opened to take over the link of another connection (see Renewals). */
  isRenewal = false
  /** The connection whose link this one took over, until all its frames have come. */
  previous: PeerConnection | undefined
  /** Its link is moving, or has moved, to another connection. */
  isRenewing = false
  /** The link has moved: we send nothing more by this one. */
  isRetired = false
  /** Streams on which the peer sends nothing more, because the link moves. */
  readonly drained = new Set<Channel>()
  /** Streams that both sides have ended for that reason. */
  readonly finished = new Set<Channel>()
  /** Undefined: they cannot be counted. */
  readonly records: NonceCounter | undefined
  readonly #held: Record<Channel, Uint8Array[]> = { main: [], bulk: [] }
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(connection: Connection, dialAddress: string | undefined) {
    this.connection = connection
    this.peer = connection.remotePeer.toString()
    this.dialAddress = dialAddress
    this.records = nonceCounterOf(connection)
  }

  /** Whether a frame must wait: earlier ones are still to come by the previous connection. */
  mustWait(channel: Channel): boolean {
    return this.previous !== undefined && !this.previous.drained.has(channel)
  }

  /** Keeps a frame back, and lets the peer send only what fits the window. */
  hold(frame: Uint8Array, channel: Channel): void {
    if (this.#held[channel].length === 0) this[channel]?.pause()
    this.#held[channel].push(frame)
  }

  /** What was kept back, in order. */
  release(channel: Channel): readonly Uint8Array[] {
    return this.#held[channel].splice(0)
  }

  resume(channel: Channel): void {
    this[channel]?.resume()
  }

  /** Calls `late` unless `settled`, or `expect` again, comes in time. */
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
    queuedBytesMax: number
  ): FrameStream {
    batchWindowUpdates(stream)
    skipUnobservedEvents(stream)
    const frames = new FrameStream(stream, handlers, {
      bytesMax: GREETING_BYTES_MAX,
      queuedBytesMax
    })
    if (channel === 'main') this.main = frames
    else this.bulk = frames
    return frames
  }

  get queuedBytes(): number {
    const own = (this.main?.queuedBytes ?? 0) + (this.bulk?.queuedBytes ?? 0)
    return own + (this.previous?.queuedBytes ?? 0)
  }

  /** Everything a link needs is here: their hello, and for a node its second stream. */
  get isReady(): boolean {
    return this.peerHello !== undefined && (this.role === 'client' || this.bulk !== undefined)
  }

  /** Lets what was sent go out, as far as it gets in `timeoutMs`, and ends the connection. */
  async close(timeoutMs: number): Promise<void> {
    this.isClosed = true
    this.stopTimer()
    const signal = AbortSignal.timeout(timeoutMs)
    const ends = [this.main?.finish(signal), this.bulk?.finish(signal)]
    // Whatever keeps it from ending in order: the abort below ends it.
    await Promise.allSettled(ends)
    await Promise.allSettled([this.connection.close({ signal })])
    this.connection.abort(new Error('closed'))
  }
}

/** Around the hello of the node above. */
export const GREETING_BYTES_MAX = HELLO_BYTES_MAX + 32
const INSTANCE_BYTES = 8
const TYPE = { hello: 1, refused: 2 } as const

/**
 * The first frame of each side on a main stream. `number` counts the greetings of one `instance`
 * (one transport, from its open to its stop): two greetings of one peer can so be put in order,
 * whatever connections they came by.
 */
export type Greeting =
  | {
      readonly type: 'hello'
      readonly instance: string
      readonly number: number
      readonly hello: Uint8Array
    }
  /** The peer goes on with another connection between the two of us. */
  | { readonly type: 'refused' }

/** Layout: type u8 · instance 8 bytes · number varint · hello, to the end. */
export function encodeHello(instance: Uint8Array, number: number, hello: Uint8Array): Uint8Array {
  return new ByteWriter(hello.length + 32)
    .u8(TYPE.hello)
    .raw(instance)
    .varint(number)
    .raw(hello)
    .finish()
}

export const encodeRefused = (): Uint8Array => Uint8Array.of(TYPE.refused)

/** Throws Malformed. */
export function decodeGreeting(bytes: Uint8Array): Greeting {
  const reader = new ByteReader(bytes)
  const type = reader.u8()
  if (type === TYPE.refused) {
    reader.end()
    return { type: 'refused' }
  }
  if (type !== TYPE.hello) throw new Malformed(`unknown greeting ${type}`)
  const instance = hex(reader.raw(INSTANCE_BYTES))
  const number = reader.varint()
  const hello = reader.raw(reader.remaining)
  if (hello.length > HELLO_BYTES_MAX) throw new Malformed('hello too long')
  return { type: 'hello', instance, number, hello }
}
