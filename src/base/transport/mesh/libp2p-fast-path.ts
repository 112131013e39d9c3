import type { Connection, Stream } from '@libp2p/interface'
import { allocateUninitialized, canFree, free } from '../../platform/large-buffers.ts'
import { putU32, u32At } from '../../protocol/bytes.ts'
import {
  asYamuxStream,
  DATA_BYTES_MAX,
  ESTABLISHED,
  HEADER_BYTES,
  type Layer,
  LENGTH_BYTES,
  type Muxer,
  muxerOf,
  type NoiseLayer,
  TAG_BYTES,
  type TcpLayer,
  type YamuxStream
} from './libp2p-internals.ts'
import { recordOf } from './openssl-ciphers.ts'

// This relies on internals of libp2p, so keep it only while it saves CPU time. To measure that,
// remove the call of `useFastPath` and run `npm run bench -- compare HEAD`.

interface Receiver {
  /** If `owned` is given, `data` is a view of it, and nothing else refers to it. */
  receive(data: Uint8Array, owned?: Uint8Array): void
}

/** Sends the first `length` bytes of OUTGOING_DATA, or returns false if libp2p must send them. */
export type DirectSend = (length: number) => boolean

/** The first four bytes of the header of a data frame without flags. */
const PLAIN_DATA = 0

const OUTGOING_FRAME = new Uint8Array(HEADER_BYTES + DATA_BYTES_MAX)
/**
 * All streams of the process share this buffer. A stream owns it from filling it until its
 * DirectSend returns, and nothing may keep a view of it.
 */
export const OUTGOING_DATA: Uint8Array = OUTGOING_FRAME.subarray(HEADER_BYTES)

const fastPaths = new WeakMap<Connection, FastPath>()

/**
 * Moves the data of `stream` directly to and from the socket whenever possible. The `message`
 * listener that gets the other data must exist already.
 */
export function useFastPath(
  connection: Connection,
  stream: Stream,
  receiver: Receiver
): DirectSend {
  const fastPath = fastPaths.get(connection) ?? new FastPath(muxerOf(connection))
  fastPaths.set(connection, fastPath)
  return fastPath.add(asYamuxStream(stream), receiver)
}

/**
 * libp2p passes every message through the buffer lists and events of three layers, which costs more
 * than encrypting it. This class handles the common case in one step: one yamux data frame in one
 * Noise record, while no layer has anything buffered. Everything else goes through libp2p. The
 * bytes on the wire are the same either way.
 *
 * It also knows when a large buffer has been used for the last time, and frees it.
 */
class FastPath {
  readonly #muxer: Muxer
  readonly #noise: NoiseLayer
  readonly #tcp: TcpLayer
  readonly #streams = new Map<number, readonly [YamuxStream, Receiver]>()
  /** The space for a record that began in an earlier chunk, and how much of it has arrived. */
  #partial: Uint8Array | undefined
  #partialBytes = 0

  constructor(muxer: Muxer) {
    this.#muxer = muxer
    this.#noise = muxer.maConn
    this.#tcp = muxer.maConn.stream
    const onData = this.#tcp.onData.bind(this.#tcp)
    this.#tcp.onData = (chunk) => {
      const consumed = this.#receive(chunk)
      if (consumed < chunk.length) onData(chunk.subarray(consumed))
      else free(chunk)
    }
  }

  add(stream: YamuxStream, receiver: Receiver): DirectSend {
    this.#streams.set(stream.streamId, [stream, receiver])
    stream.addEventListener('close', () => this.#streams.delete(stream.streamId))
    return (length) => {
      if (!this.#canSend(stream, length)) return false
      this.#send(stream, length)
      return true
    }
  }

  /**
   * Whether the data can bypass libp2p. Data that would exhaust the send window, or finds the
   * socket full, cannot, because it needs flow control.
   */
  #canSend(stream: YamuxStream, length: number): boolean {
    const { writableLength, writableHighWaterMark } = this.#tcp.socket
    return (
      stream.state === ESTABLISHED &&
      length < stream.sendWindowCapacity &&
      writableLength < writableHighWaterMark &&
      isWritable(stream) &&
      isWritable(this.#noise) &&
      isWritable(this.#tcp)
    )
  }

  #send(stream: YamuxStream, length: number): void {
    const frame = OUTGOING_FRAME.subarray(0, HEADER_BYTES + length)
    putU32(frame, 0, PLAIN_DATA)
    putU32(frame, 4, stream.streamId)
    putU32(frame, 8, length)
    const record = recordOf(this.#noise.handshake.encrypt(frame))
    this.#noise.metrics.encryptedPackets.increment()
    stream.sendWindowCapacity -= length
    this.#tcp.socket.write(record)
    // The socket keeps the record unless the kernel has taken all of it.
    if (this.#tcp.socket.writableLength === 0) free(record)
  }

  /**
   * Handles the records at the start of `chunk` and returns their size. It keeps no view of a chunk
   * that `canFree`. Throws if a record is not authentic, which aborts the connection; see
   * `containSocket`.
   */
  #receive(chunk: Uint8Array): number {
    const { buffer, byteOffset } = chunk
    const mayKeepViews = !canFree(chunk)
    let offset = this.#partial === undefined ? 0 : this.#continue(this.#partial, chunk)
    while (offset + LENGTH_BYTES <= chunk.length) {
      if (!isReadable(this.#tcp) || this.#noise.decoder.buffer.byteLength > 0) break
      const length = ((chunk[offset] as number) << 8) | (chunk[offset + 1] as number)
      if (length <= TAG_BYTES) break
      const start = offset + LENGTH_BYTES
      if (start + length > chunk.length) {
        this.#partial = allocateUninitialized(length)
        return start + this.#continue(this.#partial, chunk.subarray(start))
      }
      const sealed = new Uint8Array(buffer, byteOffset + start, length)
      this.#open(sealed, mayKeepViews ? sealed.subarray(0, length - TAG_BYTES) : undefined)
      offset = start + length
    }
    return offset
  }

  /** Adds the start of `chunk` to the partial record, and returns how many bytes that has taken. */
  #continue(sealed: Uint8Array, chunk: Uint8Array): number {
    const taken = chunk.subarray(0, sealed.length - this.#partialBytes)
    sealed.set(taken, this.#partialBytes)
    this.#partialBytes += taken.length
    if (this.#partialBytes === sealed.length) {
      this.#partial = undefined
      this.#partialBytes = 0
      this.#open(sealed, undefined)
      free(sealed)
    }
    return taken.length
  }

  /** The plaintext is in `destination` or in a new buffer, as the cipher chooses. */
  #open(sealed: Uint8Array, destination: Uint8Array | undefined): void {
    const plaintext = this.#noise.handshake.decrypt(sealed, destination)
    this.#noise.metrics.decryptedPackets.increment()
    if (!this.#deliver(plaintext)) this.#noise.onData(plaintext)
  }

  /**
   * Passes the data in `frame` to its stream. Returns false instead, unless `frame` is exactly one
   * yamux data frame that the stream can take now.
   */
  #deliver(frame: Uint8Array): boolean {
    const length = frame.length - HEADER_BYTES
    if (!isReadable(this.#noise) || this.#muxer.decoder.buffer.byteLength > 0) return false
    if (length <= 0 || u32At(frame, 0) !== PLAIN_DATA || u32At(frame, 8) !== length) return false
    const target = this.#streams.get(u32At(frame, 4))
    if (target === undefined) return false
    const [stream, receiver] = target
    if (!isReadable(stream) || length > stream.recvWindowCapacity) return false
    stream.recvWindowCapacity -= length
    const data = new Uint8Array(frame.buffer, frame.byteOffset + HEADER_BYTES, length)
    receiver.receive(data, canFree(frame) ? frame : undefined)
    stream.sendWindowUpdate()
    return true
  }
}

function isReadable({ readStatus, readBuffer }: Layer): boolean {
  return readStatus === 'readable' && readBuffer.byteLength === 0
}

function isWritable({ writeStatus, writeBuffer, writableNeedsDrain }: Layer): boolean {
  return writeStatus === 'writable' && !writableNeedsDrain && writeBuffer.byteLength === 0
}
