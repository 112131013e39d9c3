import type { StreamMuxerFactory } from '@libp2p/interface'
import { boundMethod, type Method, type NoiseFactory } from './libp2p-patches.ts'

/** Ends one connection at its socket. Never throws, and may be called again. */
type AbortConnection = (error: Error) => void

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
  const abort = boundMethod(connection, 'abort')
  const abortConnection = (error: Error): void => {
    try {
      abort?.(error as never)
    } catch {
      // Its socket is being closed already.
    }
  }
  aborters.set(connection, abortConnection)
  containEmitter((connection as Readonly<Record<string, unknown>>).socket, abortConnection)
  containStream(connection, abortConnection)
}

/** How the connection ends that an object is a layer of. */
const aborters = new WeakMap<object, AbortConnection>()

/** A socket that a listener cannot take concerns nobody else. */
export function containListener(listener: object): void {
  containEmitter((listener as Readonly<Record<string, unknown>>).server, () => undefined)
}

export function containedNoise(factory: NoiseFactory): NoiseFactory {
  return (components) => {
    const encrypter = factory(components)
    const inbound = encrypter.secureInbound.bind(encrypter)
    const outbound = encrypter.secureOutbound.bind(encrypter)
    encrypter.secureInbound = async (underlying, options) =>
      containSecured(underlying, await inbound(underlying, options))
    encrypter.secureOutbound = async (underlying, options) =>
      containSecured(underlying, await outbound(underlying, options))
    return encrypter
  }
}

function containSecured<T extends { readonly connection: object }>(
  underlying: object,
  secured: T
): T {
  const abortConnection = aborters.get(underlying)
  if (abortConnection === undefined) return secured
  aborters.set(secured.connection, abortConnection)
  containStream(secured.connection, abortConnection)
  return secured
}

/** Yamux, whose streams are contained before anybody else has them. */
export function containedMuxer<F extends StreamMuxerFactory>(factory: () => F): () => F {
  return () => {
    const muxers = factory()
    const create = muxers.createStreamMuxer.bind(muxers)
    muxers.createStreamMuxer = (underlying) => {
      const muxer = create(underlying)
      const abortConnection = aborters.get(underlying)
      if (abortConnection !== undefined) containMuxer(muxer, abortConnection)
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
function limitFrameSize(muxer: object): void {
  const internals = muxer as Record<string, unknown>
  const onData = boundMethod(muxer, 'onData')
  const decoder = internals.decoder as
    | { readonly buffer?: { readonly byteLength: number } }
    | undefined
  if (onData === undefined || decoder?.buffer === undefined) return
  const { buffer } = decoder
  internals.onData = (...args: never[]): void => {
    onData(...args)
    if (buffer.byteLength > MUXER_FRAME_BYTES_MAX) throw new Error('a frame beyond every window')
  }
}

function containMuxer(muxer: object, abortConnection: AbortConnection): void {
  limitFrameSize(muxer)
  containListeners(muxer, abortConnection)
  // `send` is the way down of all that yamux says by itself: updates of windows, pings, farewells.
  containCalls(muxer, ['send', 'abort', 'onTransportClosed'], abortConnection)
  const newStream = boundMethod(muxer, '_newStream')
  if (newStream === undefined) return
  const internals = muxer as Record<string, unknown>
  internals._newStream = (...args: never[]): unknown => {
    const stream = newStream(...args) as object
    containStream(stream, abortConnection)
    containCalls(stream, ['sendWindowUpdate'], abortConnection)
    return stream
  }
}

function containStream(stream: object, abortConnection: AbortConnection): void {
  containListeners(stream, abortConnection)
  containCalls(stream, ['abort', 'dispatchReadBuffer'], abortConnection)
}

/** Methods that are called from timers and microtasks. They return undefined after an exception. */
function containCalls(
  object: object,
  names: readonly string[],
  abortConnection: AbortConnection
): void {
  const internals = object as Record<string, unknown>
  for (const name of names) {
    const call = boundMethod(object, name)
    if (call !== undefined) internals[name] = contained(call, abortConnection)
  }
}

/** Whatever listens to an EventEmitter of Node.js, the listeners it has included. */
function containEmitter(emitter: unknown, abortConnection: AbortConnection): void {
  const emit = boundMethod(emitter, 'emit')
  if (emit !== undefined)
    (emitter as Record<string, unknown>).emit = contained(emit, abortConnection)
}

/** Whatever listens to an EventTarget from now on. */
function containListeners(target: object, abortConnection: AbortConnection): void {
  const add = boundMethod(target, 'addEventListener')
  const remove = boundMethod(target, 'removeEventListener')
  if (add === undefined || remove === undefined) return
  const wrappers = new WeakMap<object, Method>()
  const internals = target as Record<string, unknown>
  internals.addEventListener = (...[type, listener, ...rest]: unknown[]) => {
    if (typeof listener !== 'function') return add(...([type, listener, ...rest] as never[]))
    const wrapper = wrappers.get(listener) ?? contained(listener as Method, abortConnection)
    wrappers.set(listener, wrapper)
    return add(...([type, wrapper, ...rest] as never[]))
  }
  internals.removeEventListener = (...[type, listener, ...rest]: unknown[]) => {
    const wrapper = typeof listener === 'function' ? wrappers.get(listener) : undefined
    return remove(...([type, wrapper ?? listener, ...rest] as never[]))
  }
}

function contained(run: Method, abortConnection: AbortConnection): Method {
  const fail = (error: unknown): void => {
    abortConnection(error instanceof Error ? error : new Error(String(error)))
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
