import { noise } from '@chainsafe/libp2p-noise'
import type { Connection, MultiaddrConnection, Stream } from '@libp2p/interface'
import { tcp } from '@libp2p/tcp'
import type { Cancel } from '../../platform/clock.ts'
import type { TcpFactory } from './libp2p-tcp.ts'

export type Method = (...args: never[]) => unknown
export type NoiseFactory = ReturnType<typeof noise>

/**
 * Counts how often each patch was applied. The patches make libp2p faster. The build bundles the
 * versions of package-lock.json, for which they were written. With other versions, a patch whose
 * internals are missing is skipped with a warning.
 */
interface PatchCounts {
  sockets: number
  decoders: number
  windows: number
  windowLimits: number
  /** Streams and connections that were patched to dispatch an event only if it has a listener. */
  events: number
  fastPaths: number
}

/** Shared by all transports of the process. */
export const patchCounts: PatchCounts = {
  sockets: 0,
  decoders: 0,
  windows: 0,
  windowLimits: 0,
  events: 0,
  fastPaths: 0
}

/**
 * Corks sockets so that all writes of a tick share one system call. Noise writes each record and
 * its length separately, which takes 36% of the CPU time when messages are sent one at a time.
 */
export function corkedTcp(init: Parameters<typeof tcp>[0], patchCounts: PatchCounts): TcpFactory {
  return (components) => {
    const transport = tcp(init)(components)
    const internals = transport as unknown as Record<string, unknown>
    const connect = boundMethod(internals, '_connect')
    if (connect !== undefined) {
      internals._connect = async (...args: never[]): Promise<unknown> => {
        const socket = await connect(...args)
        cork(socket, patchCounts)
        return socket
      }
    }
    const createListener = transport.createListener.bind(transport)
    transport.createListener = (options) => {
      const listener = createListener(options)
      const server = (listener as unknown as Record<string, unknown>).server
      const prepend = boundMethod(server, 'prependListener') as
        | ((event: string, listener: (socket: unknown) => void) => void)
        | undefined
      prepend?.('connection', (socket) => cork(socket, patchCounts))
      return listener
    }
    return transport
  }
}

function cork(socket: unknown, patchCounts: PatchCounts): void {
  const write = boundMethod(socket, 'write')
  const corkOnce = boundMethod(socket, 'cork')
  const uncork = boundMethod(socket, 'uncork')
  if (write === undefined || corkOnce === undefined || uncork === undefined) return
  let corked = false
  const release = (): void => {
    corked = false
    uncork()
  }
  const internals = socket as Record<string, unknown>
  internals.write = (...args: never[]): unknown => {
    if (!corked) {
      corked = true
      corkOnce()
      process.nextTick(release)
    }
    return write(...args)
  }
  patchCounts.sockets++
}

/**
 * Replaces the Noise record decoder, which throws and catches a RangeError at the end of every
 * chunk. Those exceptions take half of the CPU time when messages are sent one at a time.
 */
export function patchedNoise(
  init: Parameters<typeof noise>[0],
  patchCounts: PatchCounts
): NoiseFactory {
  return withHandshakeHook(noise(init), (_, connection) => patchDecoder(connection, patchCounts))
}

/** Calls `onSecured` after each Noise handshake, with the TCP and the encrypted connection. */
export function withHandshakeHook(
  factory: NoiseFactory,
  onSecured: (underlying: object, connection: object) => void
): NoiseFactory {
  return (components) => {
    const encrypter = factory(components)
    for (const name of ['secureInbound', 'secureOutbound'] as const) {
      const secure = encrypter[name].bind(encrypter)
      encrypter[name] = async (underlying, options) => {
        const secured = await secure(underlying, options)
        onSecured(underlying, secured.connection)
        return secured
      }
    }
    return encrypter
  }
}

interface ByteList {
  readonly byteLength: number
  append(bytes: unknown): void
  get(index: number): number
  sublist(start: number, end: number): ByteList
  consume(bytes: number): void
}

function patchDecoder(connection: object, patchCounts: PatchCounts): void {
  skipUnobservedEvents(connection)
  skipUnobservedEvents((connection as Record<string, unknown>).stream)
  const decoder = (connection as Record<string, unknown>).decoder
  if (boundMethod(decoder, 'decode') === undefined) return
  const internals = decoder as Record<string, unknown>
  const { buffer, maxBufferSize } = internals
  const complete = ['append', 'get', 'sublist', 'consume'].every(
    (name) => boundMethod(buffer, name) !== undefined
  )
  if (!complete) return
  if (typeof maxBufferSize !== 'number') return warnOfSkippedPatch('maxBufferSize')
  const list = buffer as ByteList
  internals.decode = (bytes: unknown) => splitRecords(list, bytes, maxBufferSize)
  patchCounts.decoders++
}

/** Appends `bytes` to `list` and yields the complete Noise records (u16 length, ciphertext). */
function* splitRecords(list: ByteList, bytes: unknown, bytesMax: number): Generator<ByteList> {
  list.append(bytes)
  if (list.byteLength > bytesMax)
    throw new Error(
      `the Noise decoder has buffered ${list.byteLength} bytes; the maximum is ${bytesMax}`
    )
  while (list.byteLength >= 2) {
    const length = list.get(0) * 256 + list.get(1)
    if (list.byteLength < length + 2) return
    const record = list.sublist(2, length + 2)
    list.consume(length + 2)
    if (length > 0) yield record
  }
}

/** A Noise record is a u16 length, the ciphertext and an authentication tag. */
export const TAG_BYTES = 16
/** A yamux header is version u8, type u8, flags u16, stream id u32 and length u32. */
export const HEADER_BYTES = 12
/** The most data of a stream that fits into one Noise record. */
export const DATA_BYTES_MAX = 0xffff - TAG_BYTES - HEADER_BYTES

/** yamux's StreamState of a stream that both sides have opened. */
export const ESTABLISHED = 3

/**
 * Makes a yamux stream send a window update only when a quarter of the window is used. An update
 * after every message doubles the records, writes and wake-ups. With half, a full window would
 * cause only one update per round trip, and never grow.
 */
export function batchWindowUpdates(stream: unknown): void {
  const update = boundMethod(stream, 'sendWindowUpdate')
  const internals = stream as Record<string, unknown>
  const numbers = [internals.recvWindow, internals.recvWindowCapacity, internals.state]
  if (update === undefined) return
  if (!numbers.every((value) => typeof value === 'number')) return warnOfSkippedPatch('recvWindow')
  internals.sendWindowUpdate = () => {
    const { state, recvWindow, recvWindowCapacity } = internals
    const isMostlyFree = (recvWindowCapacity as number) > 0.75 * (recvWindow as number)
    if (state !== ESTABLISHED || !isMostlyFree) update()
  }
  patchCounts.windows++
}

/** yamux doubles a window if two updates are at most this many round trips apart. */
const GROWTH_ROUND_TRIPS = 4
/** With this instead, it ends at two to four times the data that fills the link. */
const WANTED_ROUND_TRIPS = 0.5

/**
 * Lets the window of a stream grow only as far as the link needs. Whatever is in flight delays the
 * frames behind it, such as heartbeats. yamux measures round trips behind that data too, so on a
 * slow link it would raise the window until seconds of data are in flight.
 */
export function limitWindowGrowth(stream: unknown): void {
  const latestMs = boundMethod(stream, 'getRTT') as (() => number) | undefined
  if (latestMs === undefined) return
  let shortestMs = Number.POSITIVE_INFINITY
  ;(stream as Record<string, unknown>).getRTT = (): number => {
    const ms = latestMs()
    if (ms < 0) return ms
    shortestMs = Math.min(shortestMs, ms)
    return Math.max(1, (shortestMs * WANTED_ROUND_TRIPS) / GROWTH_ROUND_TRIPS)
  }
  patchCounts.windowLimits++
}

/**
 * Limits the yamux frames of a stream to one Noise record. yamux would let a frame fill the
 * whole window. The receiver reopens its window only after a complete frame, so the sender would
 * pause for a round trip after each.
 */
export function limitFrameSize(stream: Stream): void {
  if (!('maxMessageSize' in stream)) return warnOfSkippedPatch('maxMessageSize')
  Object.defineProperty(stream, 'maxMessageSize', { get: () => DATA_BYTES_MAX, set: () => {} })
}

export const tcpConnectionOf = (connection: Connection): MultiaddrConnection | undefined =>
  (connection as { readonly maConn?: MultiaddrConnection }).maConn

/** Reports the size of each piece that the socket reads, before any layer has buffered it. */
export function observeInput(
  tcp: MultiaddrConnection | undefined,
  onInput: (bytes: number) => void
): Cancel {
  const socket = (tcp as { readonly socket?: unknown } | undefined)?.socket
  const listener = ({ length }: Uint8Array): void => onInput(length)
  const call = (method: string) => boundMethod(socket, method)?.('data' as never, listener as never)
  call('prependListener')
  return () => void call('removeListener')
}

/** Skips events that have no listeners. libp2p would dispatch three of them per message. */
export function skipUnobservedEvents(stream: unknown): void {
  const dispatch = boundMethod(stream, 'safeDispatchEvent')
  const count = boundMethod(stream, 'listenerCount') as ((type: unknown) => number) | undefined
  if (dispatch === undefined || count === undefined) return
  const internals = stream as Record<string, unknown>
  internals.safeDispatchEvent = (...args: never[]): unknown => {
    return count(args[0]) === 0 ? true : dispatch(...args)
  }
  patchCounts.events++
}

/** Returns a method that a patch needs. If it is missing, warns and returns undefined. */
export function boundMethod(object: unknown, name: string): Method | undefined {
  const member = (object as Readonly<Record<string, unknown>> | undefined | null)?.[name]
  if (typeof member === 'function') return (member as Method).bind(object)
  warnOfSkippedPatch(name)
  return undefined
}

const reportedMembers = new Set<string>()

/** Warns once per process for each missing member. */
export function warnOfSkippedPatch(member: string): void {
  if (reportedMembers.has(member)) return
  reportedMembers.add(member)
  process.emitWarning(
    `KeyMesh skips a patch of libp2p, whose internal "${member}" has changed, so connections may ` +
      'be slower or less robust; build KeyMesh with the versions of its package-lock.json (npm ci)',
    { code: 'KEYMESH_PATCH_SKIPPED' }
  )
}
