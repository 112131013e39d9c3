import { type Connection, type Stream, StreamMessageEvent } from '@libp2p/interface'
import { putU32, u32At } from '../protocol/bytes.ts'
import { transientSlab } from '../protocol/slab.ts'
import {
  DATA_BYTES_MAX,
  ESTABLISHED,
  HEADER_BYTES,
  patchCounts,
  TAG_BYTES,
  warnOfSkippedPatch
} from './libp2p-patches.ts'

// This relies on internals of libp2p, so keep it only while it saves CPU time. To measure that,
// remove the call of `useFastPath` and run `npm run bench -- compare HEAD`.

/** The state that libp2p keeps for a TCP connection, a Noise connection and a yamux stream. */
interface Layer {
  readonly readStatus: string
  readonly writeStatus: string
  readonly readBuffer: { readonly byteLength: number }
  readonly writeBuffer: { readonly byteLength: number }
  readonly writableNeedsDrain: boolean
  onData(data: Uint8Array): void
}

interface Socket {
  readonly writableLength: number
  readonly writableHighWaterMark: number
  write(bytes: Uint8Array): boolean
}

interface Decoding {
  readonly decoder: { readonly buffer: { readonly byteLength: number } }
}

interface NoiseLayer extends Layer, Decoding {
  readonly stream: Layer & { readonly socket: Socket }
  readonly handshake: {
    encrypt(plaintext: Uint8Array): Uint8Array
    decrypt(ciphertext: Uint8Array, destination: Uint8Array): Uint8Array
  }
  readonly metrics: Readonly<Record<'encryptedPackets' | 'decryptedPackets', { increment(): void }>>
}

interface Muxer extends Decoding {
  readonly maConn: NoiseLayer
}

interface YamuxStream extends Layer, Pick<Stream, 'send' | 'dispatchEvent' | 'addEventListener'> {
  readonly streamId: number
  readonly state: number
  sendWindowCapacity: number
  recvWindowCapacity: number
  sendWindowUpdate(): void
}

const LAYER_FIELDS = 'readStatus writeStatus readBuffer writeBuffer writableNeedsDrain onData'
/**
 * The libp2p internals that must exist. Maps the path of each object to its required fields, as
 * declared in the interfaces above.
 */
const INTERNALS = {
  stream: `${LAYER_FIELDS} streamId state sendWindowCapacity recvWindowCapacity sendWindowUpdate`,
  muxer: 'decoder.buffer',
  'muxer.maConn': `${LAYER_FIELDS} decoder.buffer handshake.encrypt handshake.decrypt metrics`,
  'muxer.maConn.stream': `${LAYER_FIELDS} socket.write`
}

/** The length prefix of a Noise record. */
const LENGTH_BYTES = 2
/** The first four bytes of the header of a data frame without flags. */
const PLAIN_DATA = 0

const fastPaths = new WeakMap<Connection, FastPath>()

/**
 * Moves the data of `stream` directly to and from the socket whenever possible. The stream must
 * already have its `message` listener. Only warns if the internals of libp2p have changed.
 */
export function useFastPath(connection: Connection, stream: Stream): void {
  const internals = { stream, muxer: fieldAt(connection, 'muxer') }
  for (const [path, fields] of Object.entries(INTERNALS)) {
    const object = fieldAt(internals, path)
    const missing = fields.split(' ').find((field) => fieldAt(object, field) === undefined)
    if (missing !== undefined) return warnOfSkippedPatch(`${path}.${missing}`)
  }
  const fastPath = fastPaths.get(connection) ?? new FastPath(internals.muxer as Muxer)
  fastPaths.set(connection, fastPath)
  fastPath.add(stream as unknown as YamuxStream)
  patchCounts.fastPaths++
}

/**
 * libp2p passes every message through the buffer lists and events of three layers, which costs more
 * than encrypting it. This class handles the common case in one step: one yamux data frame in one
 * Noise record, while no layer has anything buffered. Everything else goes through libp2p. The
 * bytes on the wire are the same either way.
 */
class FastPath {
  readonly #muxer: Muxer
  readonly #noise: NoiseLayer
  readonly #tcp: NoiseLayer['stream']
  readonly #write: Socket['write']
  readonly #streams = new Map<number, YamuxStream>()

  constructor(muxer: Muxer) {
    this.#muxer = muxer
    this.#noise = muxer.maConn
    this.#tcp = muxer.maConn.stream
    const { socket } = this.#tcp
    // Bypass the corked `write` that `corkedTcp` installs, because each record is written in one
    // piece.
    this.#write = (Object.getPrototypeOf(socket) as Socket).write.bind(socket)
    const onData = this.#tcp.onData.bind(this.#tcp)
    this.#tcp.onData = (chunk) => {
      const consumed = this.#receive(chunk)
      if (consumed < chunk.length) onData(chunk.subarray(consumed))
    }
  }

  add(stream: YamuxStream): void {
    this.#streams.set(stream.streamId, stream)
    stream.addEventListener('close', () => this.#streams.delete(stream.streamId))
    const send = stream.send.bind(stream)
    stream.send = (data) => {
      if (!(data instanceof Uint8Array && this.#canSend(stream, data.length))) return send(data)
      this.#send(stream, data)
      return true
    }
  }

  /**
   * Whether the data can bypass libp2p. Data that would exhaust the send window or fill the socket
   * cannot, because it needs flow control.
   */
  #canSend(stream: YamuxStream, length: number): boolean {
    const { writableLength, writableHighWaterMark } = this.#tcp.socket
    return (
      stream.state === ESTABLISHED &&
      length <= DATA_BYTES_MAX &&
      length < stream.sendWindowCapacity &&
      writableLength + LENGTH_BYTES + HEADER_BYTES + length + TAG_BYTES < writableHighWaterMark &&
      isWritable(stream) &&
      isWritable(this.#noise) &&
      isWritable(this.#tcp)
    )
  }

  #send(stream: YamuxStream, data: Uint8Array): void {
    const record = transientSlab.allocate(LENGTH_BYTES + HEADER_BYTES + data.length + TAG_BYTES)
    const frame = record.subarray(LENGTH_BYTES, record.length - TAG_BYTES)
    putU32(frame, 0, PLAIN_DATA)
    putU32(frame, 4, stream.streamId)
    putU32(frame, 8, data.length)
    frame.set(data, HEADER_BYTES)
    const sealed = this.#noise.handshake.encrypt(frame)
    record[0] = sealed.length >>> 8
    record[1] = sealed.length
    record.set(sealed, LENGTH_BYTES)
    this.#noise.metrics.encryptedPackets.increment()
    stream.sendWindowCapacity -= data.length
    this.#write(record)
  }

  /**
   * Handles the complete records at the start of `chunk` and returns their size. Throws if a record
   * is not authentic, which aborts the connection; see `containSocket`.
   */
  #receive(chunk: Uint8Array): number {
    const noise = this.#noise
    const { buffer, byteOffset } = chunk
    let offset = 0
    while (offset + LENGTH_BYTES <= chunk.length) {
      if (!isReadable(this.#tcp) || noise.decoder.buffer.byteLength > 0) break
      const length = ((chunk[offset] as number) << 8) | (chunk[offset + 1] as number)
      const start = offset + LENGTH_BYTES
      if (length <= TAG_BYTES || start + length > chunk.length) break
      const sealed = new Uint8Array(buffer, byteOffset + start, length)
      const plaintext = noise.handshake.decrypt(sealed, sealed.subarray(0, length - TAG_BYTES))
      noise.metrics.decryptedPackets.increment()
      if (!this.#deliver(plaintext)) noise.onData(plaintext)
      offset = start + length
    }
    return offset
  }

  /**
   * Passes the data in `frame` to its stream. Returns false instead, unless `frame` is exactly one
   * yamux data frame that the stream can take now.
   */
  #deliver(frame: Uint8Array): boolean {
    const length = frame.length - HEADER_BYTES
    if (!isReadable(this.#noise) || this.#muxer.decoder.buffer.byteLength > 0) return false
    if (length <= 0 || u32At(frame, 0) !== PLAIN_DATA || u32At(frame, 8) !== length) return false
    const stream = this.#streams.get(u32At(frame, 4))
    if (stream === undefined || !isReadable(stream)) return false
    if (length > stream.recvWindowCapacity) return false
    stream.recvWindowCapacity -= length
    const data = new Uint8Array(frame.buffer, frame.byteOffset + HEADER_BYTES, length)
    stream.dispatchEvent(new StreamMessageEvent(data))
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

function fieldAt(object: unknown, path: string): unknown {
  let field = object
  for (const name of path.split('.')) field = (field as Record<string, unknown> | undefined)?.[name]
  return field
}
