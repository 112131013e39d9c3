import type { StreamMuxerFactory } from '@libp2p/interface'
import { isError } from '../../platform/errors.ts'
import {
  boundMethod,
  type Method,
  type NoiseFactory,
  warnOfSkippedPatch,
  withHandshakeHook
} from './libp2p-patches.ts'

/** Aborts a connection at its socket. Idempotent, and never throws. */
type AbortConnection = (error: Error) => void

/**
 * Makes exceptions in a connection abort that connection instead of the process. libp2p, Noise and
 * yamux throw from listeners, timers and microtasks: on a corrupt record, an invalid frame, a write
 * to a closed connection, or nonce exhaustion.
 *
 * Only listeners added later are covered, so each layer must be wrapped before the next one is
 * built on it. Exceptions from KeyMesh code still crash the process; see `runOrCrash`.
 */
export function containSocket(connection: object): void {
  const abort = boundMethod(connection, 'abort')
  const abortConnection = (error: Error): void => {
    try {
      abort?.(error as never)
    } catch {
      // The socket is already closing.
    }
  }
  aborters.set(connection, abortConnection)
  containEmitter((connection as Readonly<Record<string, unknown>>).socket, abortConnection)
  containStream(connection, abortConnection)
}

const aborters = new WeakMap<object, AbortConnection>()

/** Ignores exceptions while a socket is being accepted, since they affect only that socket. */
export function containListener(listener: object): void {
  containEmitter((listener as Readonly<Record<string, unknown>>).server, () => undefined)
}

export function containedNoise(factory: NoiseFactory): NoiseFactory {
  return withHandshakeHook(factory, (underlying, connection) => {
    const abortConnection = aborters.get(underlying)
    if (abortConnection === undefined) return warnOfSkippedPatch('upgrader')
    aborters.set(connection, abortConnection)
    containStream(connection, abortConnection)
  })
}

/** Wraps yamux so that an exception in a stream aborts the connection, not the process. */
export function containedMuxer<F extends StreamMuxerFactory>(factory: () => F): () => F {
  return () => {
    const muxers = factory()
    const create = muxers.createStreamMuxer.bind(muxers)
    muxers.createStreamMuxer = (underlying) => {
      const muxer = create(underlying)
      const abortConnection = aborters.get(underlying)
      if (abortConnection === undefined) warnOfSkippedPatch('upgrader')
      else containMuxer(muxer, abortConnection)
      return muxer
    }
    return muxers
  }
}

/** The largest yamux window (see `createMuxer` in libp2p-host.ts) plus a frame header. */
export const MUXER_FRAME_BYTES_MAX = 4 * 1024 * 1024 + 12

/**
 * Limits the size of yamux frames. yamux buffers a whole frame, up to 4 GiB, before it checks the
 * size. It treats the exception thrown here as an invalid frame.
 */
function limitFrameSize(muxer: object): void {
  const internals = muxer as Record<string, unknown>
  const onData = boundMethod(muxer, 'onData')
  const decoder = internals.decoder as
    | { readonly buffer?: { readonly byteLength: number } }
    | undefined
  if (onData === undefined) return
  if (decoder?.buffer === undefined) return warnOfSkippedPatch('decoder.buffer')
  const { buffer } = decoder
  internals.onData = (...args: never[]): void => {
    onData(...args)
    if (buffer.byteLength > MUXER_FRAME_BYTES_MAX)
      throw new Error(`a yamux frame exceeds the maximum of ${MUXER_FRAME_BYTES_MAX} bytes`)
  }
}

function containMuxer(muxer: object, abortConnection: AbortConnection): void {
  limitFrameSize(muxer)
  containListeners(muxer, abortConnection)
  // yamux writes its own window updates, pings and go-away frames through `send`.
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

/** Wraps the named methods so that they abort the connection instead of throwing. */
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

/** Aborts the connection if any listener of the EventEmitter throws. */
function containEmitter(emitter: unknown, abortConnection: AbortConnection): void {
  const emit = boundMethod(emitter, 'emit')
  if (emit !== undefined)
    (emitter as Record<string, unknown>).emit = contained(emit, abortConnection)
}

/** Aborts the connection if a listener that is later added to the EventTarget throws. */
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
    abortConnection(isError(error) ? error : new Error(String(error)))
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
