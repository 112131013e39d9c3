import type { StreamMuxerFactory } from '@libp2p/interface'
import { type Method, method, type NoiseFactory } from './libp2p-patches.ts'

/** Ends one connection at its socket. Never throws, and may be called again. */
type End = (error: Error) => void

/**
 * What libp2p, noise and yamux do runs in event listeners, timers and microtasks, where Node.js
 * lets an exception end the process. Some do throw: at a record that was damaged on its way, at an
 * invalid frame, at a write to a connection that has just closed, after the last nonce. With these
 * functions any exception there ends its connection, and nothing else.
 *
 * Each layer is contained before the one above it is made: a listener is covered if it is added
 * after the call. Exceptions of our own take another way (see `raise`), and do end the process.
 */
export function containSocket(connection: object): void {
  const abort = method(connection, 'abort')
  const end = (error: Error): void => {
    try {
      abort?.(error as never)
    } catch {
      // Its socket is being closed already.
    }
  }
  ends.set(connection, end)
  containEmitter((connection as Readonly<Record<string, unknown>>).socket, end)
  containStream(connection, end)
}

/** How the connection ends that an object is a layer of. */
const ends = new WeakMap<object, End>()

/** A socket that a listener cannot take concerns nobody else. */
export function containListener(listener: object): void {
  containEmitter((listener as Readonly<Record<string, unknown>>).server, () => undefined)
}

export function containedNoise(factory: NoiseFactory): NoiseFactory {
  return (components) => {
    const encrypter = factory(components)
    const inbound = encrypter.secureInbound.bind(encrypter)
    const outbound = encrypter.secureOutbound.bind(encrypter)
    encrypter.secureInbound = async (below, options) => above(below, await inbound(below, options))
    encrypter.secureOutbound = async (below, options) =>
      above(below, await outbound(below, options))
    return encrypter
  }
}

function above<T extends { readonly connection: object }>(below: object, secured: T): T {
  const end = ends.get(below)
  if (end === undefined) return secured
  ends.set(secured.connection, end)
  containStream(secured.connection, end)
  return secured
}

/** Yamux, whose streams are contained before anybody else has them. */
export function containedMuxer<F extends StreamMuxerFactory>(factory: () => F): () => F {
  return () => {
    const muxers = factory()
    const create = muxers.createStreamMuxer.bind(muxers)
    muxers.createStreamMuxer = (below) => {
      const muxer = create(below)
      const end = ends.get(below)
      if (end !== undefined) containMuxer(muxer, end)
      return muxer
    }
    return muxers
  }
}

/** The largest window, plus a header: what a frame of data may have (see `muxer` of the host). */
export const MUXER_FRAME_BYTES_MAX = 4 * 1024 * 1024 + 12

/**
 * A frame may claim 4 GiB, and yamux gathers all of it before it compares it with the window. An
 * exception here is yamux's to handle, as that of any invalid frame.
 */
function boundFrames(muxer: object): void {
  const inside = muxer as Record<string, unknown>
  const onData = method(muxer, 'onData')
  const decoder = inside.decoder as
    | { readonly buffer?: { readonly byteLength: number } }
    | undefined
  if (onData === undefined || decoder?.buffer === undefined) return
  const { buffer } = decoder
  inside.onData = (...args: never[]): void => {
    onData(...args)
    if (buffer.byteLength > MUXER_FRAME_BYTES_MAX) throw new Error('a frame beyond every window')
  }
}

function containMuxer(muxer: object, end: End): void {
  boundFrames(muxer)
  containListeners(muxer, end)
  // `send` is the way down of all that yamux says by itself: updates of windows, pings, farewells.
  containCalls(muxer, ['send', 'abort', 'onTransportClosed'], end)
  const newStream = method(muxer, '_newStream')
  if (newStream === undefined) return
  const inside = muxer as Record<string, unknown>
  inside._newStream = (...args: never[]): unknown => {
    const stream = newStream(...args) as object
    containStream(stream, end)
    containCalls(stream, ['sendWindowUpdate'], end)
    return stream
  }
}

function containStream(stream: object, end: End): void {
  containListeners(stream, end)
  containCalls(stream, ['abort', 'dispatchReadBuffer'], end)
}

/** Methods that are called from timers and microtasks. They return undefined after an exception. */
function containCalls(object: object, names: readonly string[], end: End): void {
  const inside = object as Record<string, unknown>
  for (const name of names) {
    const call = method(object, name)
    if (call !== undefined) inside[name] = contained(call, end)
  }
}

/** Whatever listens to an EventEmitter of Node.js, the listeners it has included. */
function containEmitter(emitter: unknown, end: End): void {
  const emit = method(emitter, 'emit')
  if (emit !== undefined) (emitter as Record<string, unknown>).emit = contained(emit, end)
}

/** Whatever listens to an EventTarget from now on. */
function containListeners(target: object, end: End): void {
  const add = method(target, 'addEventListener')
  const remove = method(target, 'removeEventListener')
  if (add === undefined || remove === undefined) return
  const known = new WeakMap<object, Method>()
  const inside = target as Record<string, unknown>
  inside.addEventListener = (...[type, listener, ...rest]: unknown[]) => {
    if (typeof listener !== 'function') return add(...([type, listener, ...rest] as never[]))
    const safe = known.get(listener) ?? contained(listener as Method, end)
    known.set(listener, safe)
    return add(...([type, safe, ...rest] as never[]))
  }
  inside.removeEventListener = (...[type, listener, ...rest]: unknown[]) => {
    const safe = typeof listener === 'function' ? known.get(listener) : undefined
    return remove(...([type, safe ?? listener, ...rest] as never[]))
  }
}

function contained(run: Method, end: End): Method {
  const fail = (error: unknown): void => {
    end(error instanceof Error ? error : new Error(String(error)))
  }
  return (...args) => {
    try {
      const result = run(...args)
      if (result instanceof Promise) result.catch(fail)
      return result
    } catch (error) {
      fail(error)
      return undefined
    }
  }
}
