import '../base/platform/async-dispose.ts'
import { shareClasses } from '../base/platform/package-copies.ts'
import { CODES, errorOf, failure } from '../base/protocol/errors.ts'
import type { GetOptions } from './api/api.ts'
import type { Codec, Entry, Key } from './api/key-api.ts'
import type { KeyMeshReader } from './api/reader-api.ts'
import type { Change, InitialWatchOptions, WatchEvent, WatchOptions } from './api/watch-api.ts'
import { callAdmitted } from './calls/admission.ts'
import { checkOptions } from './calls/arguments.ts'
import { type ClientLinks, INTERNALS, type ReaderInternals } from './calls/internals.ts'
import { Namespace } from './calls/namespace.ts'
import { traceCalls } from './calls/tracing.ts'
import type { Defaults } from './keymesh.ts'
import { createReadContext } from './operations/call-context.ts'
import type { RequestRouter } from './routing/request-router.ts'
import { iterateWatch } from './watches/watch.ts'

interface ReaderBackend extends ClientLinks {
  readonly router: RequestRouter
  readonly defaults: Defaults
}

export function openReader<V>(backend: ReaderBackend, codec: Codec<V>): KeyMeshReader<V> {
  const { router, defaults } = backend
  return new ReaderClient(backend, {
    context: createReadContext(router),
    links: backend,
    namespace: new Namespace(codec),
    timeoutMs: defaults.timeoutMs,
    watches: new Set(),
    isClosed: () => !router.isOpen,
    checkOpen: () => {
      if (!router.isOpen) throw errorOf(failure('closed', CODES.closed.advice))
    }
  })
}

/** A class of its own, because a bundler cannot remove the unused methods of the full client. */
class ReaderClient<V> implements KeyMeshReader<V> {
  readonly #backend: ReaderBackend
  readonly #internals: ReaderInternals<V>
  readonly #isView: boolean

  constructor(backend: ReaderBackend, internals: ReaderInternals<V>, isView = false) {
    this.#isView = isView
    this.#backend = backend
    this.#internals = internals
  }

  get [INTERNALS](): ReaderInternals<V> {
    return this.#internals
  }

  async get<T extends V = V>(key: Key, options?: GetOptions): Promise<T | undefined> {
    return (await this.#read<T>(key, options))?.value
  }

  getEntry<T extends V = V>(key: Key, options?: GetOptions): Promise<Entry<T> | undefined> {
    return this.#read<T>(key, options)
  }

  watch<T extends V = V>(
    options: WatchOptions & { initial?: false }
  ): AsyncIterableIterator<Change<T>>
  watch<T extends V = V>(options: InitialWatchOptions): AsyncIterableIterator<WatchEvent<T>>
  watch<T extends V = V>(options: WatchOptions): AsyncIterableIterator<WatchEvent<T>> {
    return iterateWatch(this.#internals, options)
  }

  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> }): KeyMeshReader<W> {
    const namespace = this.#internals.namespace.child(prefix, options)
    return new ReaderClient(this.#backend, { ...this.#internals, namespace }, true)
  }

  close(): Promise<void> {
    const closed = new Promise<void>((resolve) => this.#backend.router.close(resolve))
    for (const watch of this.#internals.watches) void watch.return()
    return closed
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#isView ? Promise.resolve() : this.close()
  }

  async #read<T extends V>(key: Key, options?: GetOptions): Promise<Entry<T> | undefined> {
    const { defaults } = this.#backend
    const { context, namespace } = this.#internals
    const {
      signal,
      timeout,
      consistency = defaults.consistency,
      retryOverloaded: queues = defaults.retryOverloaded ?? true
    } = checkOptions(options, ['signal', 'timeout', 'consistency', 'retryOverloaded'])
    const decoder = namespace.decoderFor(key)
    const operation = { kind: 'get', key: namespace.fullKey(key), consistency } as const
    const timeoutMs = timeout ?? defaults.timeoutMs
    const limits = { timeoutMs, hasFixedDeadline: timeout !== undefined, queues }
    const { record } = await callAdmitted<'get'>(context, operation, limits, signal)
    return decoder.entry<T>(record)
  }
}

shareClasses({ ReaderClient })

traceCalls(ReaderClient.prototype, { iterators: ['watch'], except: ['namespace'] })
