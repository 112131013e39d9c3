import { type Corrected, dateOfStamp } from '../../base/protocol/history/dates.ts'
import { rejectionWith } from '../calls/callers.ts'
import '../../base/platform/async-dispose.ts'
import { errorOf, invalid } from '../../base/protocol/errors.ts'
import { groupOfPartition } from '../../base/protocol/ids.ts'
import { partitionOf } from '../../base/protocol/keys/partitioning.ts'
import { keyAfter } from '../../base/protocol/reads/scan.ts'
import type { WatchedChange, WatchedRecord } from '../../base/protocol/reads/watch.ts'
import type { Bounds, Entry, Key } from '../api/key-api.ts'
import type { KeyEvent, WatchEvent, WatchOptions } from '../api/watch-api.ts'
import {
  checkFlag,
  checkNames,
  checkSignal,
  describeArgument,
  groupsOf
} from '../calls/arguments.ts'
import type { ReaderInternals } from '../calls/internals.ts'
import { type Namespace, withJsonForm } from '../calls/namespace.ts'
import { checkMoment } from '../operations/moments/moment-cursor.ts'
import { type OpenWatch, openWatch, type WatchItem } from '../operations/watches/open-watch.ts'
import type { WatchSpec } from '../operations/watches/watcher.ts'

export const TARGET_OPTIONS = ['key', 'prefix', 'start', 'end']
const WATCH_OPTIONS = [...TARGET_OPTIONS, 'from', 'since', 'previous', 'initial', 'signal']

const NO_VALUE = new Uint8Array(0)

/** Resolves a pending `next`. */
type Reader<T> = (result: IteratorResult<T, undefined> | Promise<never>) => void

/** A source without `start` is running already. */
type Source<Item> = Pick<OpenWatch<Item>, 'take' | 'close'> & Partial<OpenWatch<Item>>

interface WatchIteratorOptions<Item, T> {
  /** An exception from this function ends the watch. */
  readonly decode: (item: Item) => T
  readonly signal?: AbortSignal | undefined
  /** The iterator is in this set until it ends. */
  readonly watches?: ReaderInternals<unknown>['watches']
}

const DONE = { done: true, value: undefined } as const

export function iterateWatch<V, T extends V>(
  { context, namespace, timeoutMs, watches, checkOpen }: ReaderInternals<V>,
  options: WatchOptions
): AsyncIterableIterator<WatchEvent<T>> {
  checkOpen()
  const { signal, ...request } = checkWatch(namespace, options)
  const spec = { ...request, timeoutMs, checksPermission: true }
  const decode = (item: WatchItem): WatchEvent<T> =>
    decodeChange<V, T>(namespace, item, context.map)
  const open = (onReadable: () => void): OpenWatch => openWatch(context, spec, onReadable)
  return new WatchIterator(open, { decode, signal, watches })
}

export function checkWatch<V>(
  namespace: Namespace<V>,
  options: WatchOptions & { initial?: boolean | 'empty' }
) {
  checkNames(options, WATCH_OPTIONS)
  const { from, since, previous, initial, signal, ...target } = options
  if ('from' in options && typeof from !== 'string') {
    throw invalid('the option "from" must be the cursor of a change; omit it to start now')
  }
  if (initial !== undefined && typeof initial !== 'boolean' && initial !== 'empty')
    throw invalid(`initial must be true, false or "empty", not ${describeArgument(initial)}`)
  checkFlag(previous, 'previous')
  if (since !== undefined && (from !== undefined || initial))
    throw invalid('since cannot be combined with from or initial')
  const start = { from, since: checkMoment(since, 'since'), initial }
  return { ...resolveTarget(namespace, target), ...start, previous, signal: checkSignal(signal) }
}

export function resolveTarget<V>(
  namespace: Namespace<V>,
  target: Bounds | { readonly key: Key }
): Pick<WatchSpec, 'span' | 'groupsOf'> {
  if (!('key' in target)) {
    const range = namespace.range(target)
    if (groupsOf(range, 1).length === 0)
      throw invalid('the range is empty; check prefix, start and end')
    return { span: range.span, groupsOf: (partitions) => groupsOf(range, partitions) }
  }
  if (Object.keys(target).length > 1)
    throw invalid('key cannot be combined with prefix, start or end')
  const key = namespace.fullKey(target.key)
  return {
    span: { start: key, end: keyAfter(key) },
    groupsOf: (partitions) => [groupOfPartition(partitionOf(key, partitions))]
  }
}

export function decodeChange<V, T extends V>(
  namespace: Namespace<V>,
  item: WatchItem,
  map?: Corrected
): WatchEvent<T> {
  if (item.type !== 'change') return item
  const { change, cursor } = item
  return Object.assign(decodeEvent<V, T>(namespace, change, map, cursor), { cursor })
}

/** The error of an undecodable value carries `cursor`, which must skip only this change. */
export function decodeEvent<V, T extends V>(
  namespace: Namespace<V>,
  change: WatchedChange,
  map: Corrected | undefined,
  cursor?: string
): KeyEvent<T> {
  const { revision, value, attributes, expired, stamp, previous, previousLost } = change
  const decoder = namespace.decoderForStored(change.key)
  const entryOf = (record: WatchedRecord): Entry<T> =>
    decoder.lazyEntry<T>(record, (error) => (cursor === undefined ? error : error.at(cursor)))
  const common = {
    ...(stamp !== undefined && { time: dateOfStamp(map, stamp) }),
    ...(previous && { previous: entryOf(previous) }),
    ...(previousLost && { previousLost })
  }
  if (value === undefined) {
    const { key, keyBytes } = decoder.keyEntry({ value: NO_VALUE, revision })
    return withJsonForm({ type: 'delete', key, keyBytes, revision, expired, ...common } as const)
  }
  const record = attributes === undefined ? { value, revision } : { value, revision, attributes }
  return Object.assign(entryOf(record), { type: 'put' } as const, common)
}

/** The iterator of a watch, a feed or a mirror's changes. It starts at the first `next`. */
export class WatchIterator<Item, T> implements AsyncIterableIterator<T, undefined, undefined> {
  readonly #watcher: Source<Item>
  readonly #options: WatchIteratorOptions<Item, T>
  readonly #readers: Reader<T>[] = []
  #state: 'new' | 'open' | 'over' = 'new'
  /** An error that occurred while no `next` was pending. The following `next` rejects with it. */
  #pendingError: { readonly reason: unknown } | undefined
  readonly #onAbort = (): void => this.abort(this.#options.signal?.reason)

  constructor(
    open: (onReadable: () => void) => Source<Item>,
    options: WatchIteratorOptions<Item, T>
  ) {
    this.#options = options
    this.#watcher = open(() => this.deliver())
    options.watches?.add(this)
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  next(): Promise<IteratorResult<T, undefined>> {
    const { signal } = this.#options
    if (this.#state !== 'over' && signal?.aborted) this.abort(signal.reason)
    if (this.#state === 'over') {
      const pendingError = this.#pendingError
      this.#pendingError = undefined
      return pendingError === undefined ? Promise.resolve(DONE) : rejectionWith(pendingError.reason)
    }
    return new Promise((resolve) => {
      this.#readers.push(resolve)
      if (this.#state === 'new') {
        this.#state = 'open'
        signal?.addEventListener('abort', this.#onAbort, { once: true })
        this.#watcher.start?.()
      }
      this.deliver()
    })
  }

  return(): Promise<IteratorResult<T, undefined>> {
    this.#end((reader) => reader(DONE))
    return Promise.resolve(DONE)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.return().then(() => {})
  }

  abort(reason: unknown): void {
    if (this.#state !== 'over' && this.#readers.length === 0) this.#pendingError = { reason }
    this.#end((reader) => reader(rejectionWith(reason)))
  }

  deliver(): void {
    while (this.#state === 'open') {
      const [reader] = this.#readers
      if (reader === undefined) return
      const item = this.#watcher.take()
      if (item === undefined) {
        const { failure, isComplete } = this.#watcher
        if (failure !== undefined) this.abort(errorOf(failure))
        else if (isComplete) this.#end((other) => other(DONE))
        return
      }
      this.#readers.shift()
      try {
        reader({ done: false, value: this.#options.decode(item) })
      } catch (error) {
        reader(rejectionWith(error))
        this.#end((other) => other(DONE))
      }
    }
  }

  #end(settle: (reader: Reader<T>) => void): void {
    if (this.#state === 'over') return
    this.#state = 'over'
    this.#watcher.close()
    this.#options.signal?.removeEventListener('abort', this.#onAbort)
    this.#options.watches?.delete(this)
    for (const reader of this.#readers.splice(0)) settle(reader)
  }
}
