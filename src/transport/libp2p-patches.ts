import { noise } from '@chainsafe/libp2p-noise'
import { tcp } from '@libp2p/tcp'

export type Method = (...args: never[]) => unknown
export type NoiseFactory = ReturnType<typeof noise>
type TcpFactory = ReturnType<typeof tcp>

/** What of the library had the expected shape. A test asserts that all of it still has. */
export interface PatchCounts {
  /** Sockets whose writes are gathered. */
  sockets: number
  /** Connections whose noise decoder was replaced. */
  decoders: number
  /** Streams that give back their window in halves. */
  windows: number
  /** Layers of them that make no event nobody listens for. */
  events: number
}

/** What could be tuned in all transports of this process. */
export const patchCounts: PatchCounts = { sockets: 0, decoders: 0, windows: 0, events: 0 }

/**
 * libp2p's tcp with one `writev` per turn in place of a write per buffer: noise writes the two
 * length bytes and the record separately, yamux adds a header of its own (36 % of the time at
 * depth 1 was write system calls). Where the library no longer looks as expected, it is used as it
 * is.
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
 * noise whose frame decoder does not end every chunk with a thrown and caught RangeError, stack
 * trace included (half of the CPU left at depth 1 once writes are corked).
 */
export function patchedNoise(
  init: Parameters<typeof noise>[0],
  patchCounts: PatchCounts
): NoiseFactory {
  return (components) => {
    const encrypter = noise(init)(components)
    const inbound = encrypter.secureInbound.bind(encrypter)
    const outbound = encrypter.secureOutbound.bind(encrypter)
    encrypter.secureInbound = async (...args) => patchDecoder(await inbound(...args), patchCounts)
    encrypter.secureOutbound = async (...args) => patchDecoder(await outbound(...args), patchCounts)
    return encrypter
  }
}

/** The parts of uint8arraylist's Uint8ArrayList that the decoder lives on. */
interface ByteList {
  readonly byteLength: number
  append(bytes: unknown): void
  get(index: number): number
  sublist(start: number, end: number): ByteList
  consume(bytes: number): void
}

function patchDecoder<T extends { readonly connection: unknown }>(
  secured: T,
  patchCounts: PatchCounts
): T {
  const { connection } = secured
  skipUnobservedEvents(connection)
  skipUnobservedEvents((connection as Record<string, unknown>).stream)
  const decoder = (secured.connection as Record<string, unknown>).decoder
  if (boundMethod(decoder, 'decode') === undefined) return secured
  const internals = decoder as Record<string, unknown>
  const { buffer, maxBufferSize } = internals
  const complete = ['append', 'get', 'sublist', 'consume'].every(
    (name) => boundMethod(buffer, name) !== undefined
  )
  if (!complete || typeof maxBufferSize !== 'number') return secured
  const list = buffer as ByteList
  internals.decode = (bytes: unknown) => splitRecords(list, bytes, maxBufferSize)
  patchCounts.decoders++
  return secured
}

/** The whole noise records at the head of `list` once `bytes` are added: u16 length, ciphertext. */
function* splitRecords(list: ByteList, bytes: unknown, bytesMax: number): Generator<ByteList> {
  list.append(bytes)
  if (list.byteLength > bytesMax) throw new Error('too much data in one noise record')
  while (list.byteLength >= 2) {
    const length = list.get(0) * 256 + list.get(1)
    if (list.byteLength < length + 2) return
    const record = list.sublist(2, length + 2)
    list.consume(length + 2)
    if (length > 0) yield record
  }
}

/** yamux's StreamState of a stream that both sides have opened. */
const ESTABLISHED = 3

/**
 * Makes a yamux stream tell its peer of room for more once half of the window is used, as the
 * protocol's first implementation does, not after each message: every update is a record, a write
 * and a wake-up at the other end of its own, as many as the messages themselves.
 */
export function batchWindowUpdates(stream: unknown): void {
  const update = boundMethod(stream, 'sendWindowUpdate')
  const internals = stream as Record<string, unknown>
  const numbers = [internals.recvWindow, internals.recvWindowCapacity, internals.state]
  if (update === undefined || !numbers.every((value) => typeof value === 'number')) return
  internals.sendWindowUpdate = () => {
    const { state, recvWindow, recvWindowCapacity } = internals
    const isOverHalfFree = (recvWindowCapacity as number) * 2 > (recvWindow as number)
    if (state !== ESTABLISHED || !isOverHalfFree) update()
  }
  patchCounts.windows++
}

/**
 * Keeps a message stream from dispatching an event for which nobody listens: libp2p tells three
 * layers after each message that their queues are empty.
 */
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

/** `name` of `object`, bound to it, if it is a method. */
export function boundMethod(object: unknown, name: string): Method | undefined {
  const member = (object as Readonly<Record<string, unknown>> | undefined | null)?.[name]
  return typeof member === 'function' ? (member as Method).bind(object) : undefined
}
