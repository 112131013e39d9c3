import type { Socket } from 'node:net'
import type { noise } from '@chainsafe/libp2p-noise'
import type { Connection, MultiaddrConnection, Stream } from '@libp2p/interface'
import type { Cancel } from '../../platform/clock.ts'

/*
 * The private members of libp2p that KeyMesh uses. The build bundles the versions of
 * package-lock.json, and libp2p-internals.test.ts checks that those have these members.
 */

/** The state that libp2p keeps for a TCP connection, a Noise connection and a yamux stream. */
export interface Layer {
  readonly readStatus: string
  readonly writeStatus: string
  readonly readBuffer: { readonly byteLength: number }
  readonly writeBuffer: { readonly byteLength: number }
  readonly writableNeedsDrain: boolean
  onData(data: Uint8Array): void
}

export interface TcpLayer extends Layer {
  readonly socket: Socket
}

interface Decoding {
  readonly decoder: { readonly buffer: { readonly byteLength: number } }
}

type NoiseMetric = 'encryptedPackets' | 'decryptedPackets' | 'decryptErrors'

export interface NoiseLayer extends Layer, Decoding {
  readonly stream: TcpLayer
  readonly handshake: {
    encrypt(plaintext: Uint8Array): Uint8Array
    decrypt(ciphertext: Uint8Array, destination?: Uint8Array): Uint8Array
  }
  metrics: Readonly<Record<NoiseMetric, { increment(): void }>>
}

export interface Muxer extends Decoding {
  readonly maConn: NoiseLayer
  _newStream(...args: unknown[]): object
}

export interface YamuxStream extends Layer, Pick<Stream, 'addEventListener'> {
  readonly streamId: number
  readonly state: number
  readonly paused: boolean
  readonly maxStreamWindowSize: number
  sendWindowCapacity: number
  recvWindow: number
  recvWindowCapacity: number
  /** The latest round trip in ms, or -1 before the first. */
  getRTT(): number
  sendFrame(header: Record<'type' | 'flag' | 'streamID' | 'length', number>): void
  sendWindowUpdate(): void
}

export type NoiseFactory = ReturnType<typeof noise>

/** A Uint8Array or a Uint8ArrayList. */
interface Bytes {
  readonly byteLength: number
  subarray(): Uint8Array
}

/** `decrypt` throws if the record is not authentic. It may put its result into `destination`. */
export type Cipher = Record<
  'encrypt' | 'decrypt',
  (input: Bytes, nonce: Uint8Array, data: Uint8Array, key: Uint8Array, destination?: Bytes) => Bytes
>

interface Extensions {
  streamMuxers: string[]
}

type PerformHandshake = (...args: unknown[]) => Promise<{ payload: { extensions?: Extensions } }>

interface Encrypter {
  readonly crypto: Cipher
  readonly extensions: Extensions
  performHandshakeInitiator: PerformHandshake
  performHandshakeResponder: PerformHandshake
}

export const YAMUX_PROTOCOL = '/yamux/1.0.0'
/** A Noise record is a u16 length, the ciphertext and an authentication tag. */
export const LENGTH_BYTES = 2
export const TAG_BYTES = 16
/** A yamux header is version u8, type u8, flags u16, stream id u32 and length u32. */
export const HEADER_BYTES = 12
/** The most data of a stream that fits into one Noise record. */
export const DATA_BYTES_MAX = 0xffff - TAG_BYTES - HEADER_BYTES
/** yamux's StreamState of a stream that both sides have opened. */
export const ESTABLISHED = 3

export const asEncrypter = (noise: object): Encrypter => noise as Encrypter

export const asTcpLayer = (tcp: object): TcpLayer => tcp as TcpLayer

export const asYamuxStream = (stream: object): YamuxStream => stream as YamuxStream

export const muxerOf = (connection: object): Muxer => (connection as { muxer: Muxer }).muxer

export const tcpConnectionOf = (connection: Connection): MultiaddrConnection =>
  (connection as Connection & { maConn: MultiaddrConnection }).maConn

/** Calls `onSecured` after each Noise handshake, with the TCP and the encrypted connection. */
export function withHandshakeHook(
  factory: NoiseFactory,
  onSecured: (tcp: object, encrypted: NoiseLayer) => void
): NoiseFactory {
  return (components) => {
    const encrypter = factory(components)
    for (const name of ['secureInbound', 'secureOutbound'] as const) {
      const secure = encrypter[name].bind(encrypter)
      encrypter[name] = async (tcp, options) => {
        const secured = await secure(tcp, options)
        onSecured(tcp, secured.connection as unknown as NoiseLayer)
        return secured
      }
    }
    return encrypter
  }
}

/** Reports the size of each piece that the socket reads, before any layer has buffered it. */
export function observeInput(tcp: MultiaddrConnection, onInput: (bytes: number) => void): Cancel {
  const { socket } = asTcpLayer(tcp)
  const listener = ({ length }: Uint8Array): void => onInput(length)
  socket.prependListener('data', listener)
  return () => void socket.removeListener('data', listener)
}
