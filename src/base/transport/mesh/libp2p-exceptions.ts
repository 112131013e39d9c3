import type { MultiaddrConnection, StreamMuxerFactory } from '@libp2p/interface'
import { assert } from '../../platform/assert.ts'
import { isError } from '../../platform/errors.ts'
import { asTcpLayer, type Muxer, type NoiseFactory, withHandshakeHook } from './libp2p-internals.ts'

type Method = (...args: unknown[]) => unknown

/** Aborts a connection at its socket. Idempotent, and never throws. */
type AbortConnection = (error: Error) => void

/**
 * Makes exceptions in a connection abort that connection instead of the process. yamux throws from
 * listeners and microtasks when it writes to a closed connection, and the fast path throws from the
 * socket's listener on a corrupt record.
 *
 * Only listeners added later are covered, so each layer must be wrapped before the next one is
 * built on it. Exceptions from KeyMesh code still crash the process; see `runOrCrash`.
 */
export function containSocket(connection: MultiaddrConnection): void {
  const abortConnection = connection.abort.bind(connection)
  aborters.set(connection, abortConnection)
  containCalls(asTcpLayer(connection).socket, ['emit'], abortConnection)
  containListeners(connection, abortConnection)
}

const aborters = new WeakMap<object, AbortConnection>()

function aborterOf(layer: object): AbortConnection {
  const abortConnection = aborters.get(layer)
  assert(abortConnection !== undefined, 'the layer below is contained')
  return abortConnection
}

/** Ignores exceptions while a socket is being accepted, since they affect only that socket. */
export function containListener(listener: object): void {
  containCalls((listener as { readonly server: object }).server, ['emit'], () => undefined)
}

export function containedNoise(factory: NoiseFactory): NoiseFactory {
  return withHandshakeHook(factory, (tcp, encrypted) => {
    aborters.set(encrypted, aborterOf(tcp))
    containListeners(encrypted, aborterOf(tcp))
  })
}

/** Wraps yamux so that an exception in a stream aborts the connection, not the process. */
export function containedMuxer<F extends StreamMuxerFactory>(factory: () => F): () => F {
  return () => {
    const muxers = factory()
    const create = muxers.createStreamMuxer.bind(muxers)
    muxers.createStreamMuxer = (underlying) => {
      const muxer = create(underlying)
      containMuxer(muxer as unknown as Muxer, aborterOf(underlying))
      return muxer
    }
    return muxers
  }
}

function containMuxer(muxer: Muxer, abortConnection: AbortConnection): void {
  containListeners(muxer, abortConnection)
  // yamux writes its own window updates, pings and go-away frames through `send`.
  containCalls(muxer, ['send', 'abort'], abortConnection)
  const newStream = muxer._newStream.bind(muxer)
  muxer._newStream = (...args) => {
    const stream = newStream(...args)
    containListeners(stream, abortConnection)
    containCalls(stream, ['sendWindowUpdate'], abortConnection)
    return stream
  }
}

/** Wraps the named methods so that they abort the connection instead of throwing. */
function containCalls<Name extends string>(
  object: object,
  names: readonly Name[],
  abortConnection: AbortConnection
): void {
  const methods = object as Record<Name, Method>
  for (const name of names) methods[name] = contained(methods[name].bind(object), abortConnection)
}

/** Aborts the connection if a listener that is later added to the EventTarget throws. */
function containListeners(target: object, abortConnection: AbortConnection): void {
  const methods = target as Record<'addEventListener' | 'removeEventListener', Method>
  const wrappers = new WeakMap<object, Method>()
  const add = methods.addEventListener.bind(target)
  const remove = methods.removeEventListener.bind(target)
  methods.addEventListener = (type, listener, options) => {
    if (typeof listener !== 'function') return add(type, listener, options)
    const wrapper = wrappers.get(listener) ?? contained(listener as Method, abortConnection)
    wrappers.set(listener, wrapper)
    return add(type, wrapper, options)
  }
  methods.removeEventListener = (type, listener, options) =>
    remove(type, wrappers.get(listener as object) ?? listener, options)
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
