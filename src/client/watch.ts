import {
  Watcher,
  type WatchItem,
  type WatchRequest,
  type WatchShell
} from '../operations/watcher.ts'
import { errorOf, type Failure, invalid } from '../protocol/errors.ts'
import { groupOfPartition } from '../protocol/ids.ts'
import { partitionOf } from '../protocol/partitioning.ts'
import { behindKey } from '../protocol/scan.ts'
import type { Change, Key, Range, WatchOptions } from './api.ts'
import { checkNames, checkSignal, groupsOf } from './arguments.ts'
import type { Scope } from './namespace.ts'

const NAMES = ['key', 'prefix', 'start', 'end', 'from', 'signal'] as const

/** What a watch is about, and where it begins, checked. */
export interface CheckedWatch extends Pick<WatchRequest, 'span' | 'groupsOf' | 'from'> {
  readonly signal: AbortSignal | undefined
}

/** Throws what is wrong with the options. */
export function checkWatch<V>(scope: Scope<V>, options: WatchOptions): CheckedWatch {
  checkNames(options, NAMES)
  const { from, signal, ...what } = options
  if ('from' in options && typeof from !== 'string') {
    throw invalid('from is the cursor of a change: leave it out to begin now')
  }
  return { ...watched(scope, what), from, signal: checkSignal(signal) }
}

function watched<V>(
  scope: Scope<V>,
  what: Range | { readonly key: Key }
): Pick<WatchRequest, 'span' | 'groupsOf'> {
  if (!('key' in what)) {
    const spanned = scope.ranged(what)
    if (groupsOf(spanned, 1).length === 0) throw invalid('there are no keys between start and end')
    return { span: spanned.span, groupsOf: (partitions) => groupsOf(spanned, partitions) }
  }
  if (Object.keys(what).length > 1) throw invalid('watch one key, or a range: not both')
  const key = scope.whole(what.key)
  return {
    span: { start: key, end: behindKey(key) },
    groupsOf: (partitions) => [groupOfPartition(partitionOf(key, partitions))]
  }
}

/** What a program gets for `item`. */
export function changeIn<V, T extends V>(scope: Scope<V>, item: WatchItem): Change<T> {
  if (item.type === 'progress') return item
  const { change, cursor } = item
  const { revision, value, attributes, expired } = change
  const named = scope.shown(change.key)
  if (value === undefined) {
    const { key, keyBytes } = named.keyEntry({ value: NOTHING, revision })
    return { type: 'delete', key, keyBytes, revision, expired, cursor }
  }
  const record = attributes === undefined ? { value, revision } : { value, revision, attributes }
  const entry = named.lazyEntry<T>(record, (error) => error.at(cursor))
  return Object.assign(entry, { type: 'put', cursor } as const)
}

const NOTHING = new Uint8Array(0)

interface Reader<T> {
  readonly resolve: (result: IteratorResult<T, undefined>) => void
  readonly reject: (reason: unknown) => void
}

export interface WatchReading<T> {
  /** What is told of an item; what it throws ends the watch. */
  readonly tell: (item: WatchItem) => T
  readonly signal: AbortSignal | undefined
  /** It is over, by whatever. */
  readonly onEnd: () => void
}

const DONE = { done: true, value: undefined } as const

/** A watch as a program reads it: it begins with the first `next`. */
export class WatchIterator<T> implements AsyncIterableIterator<T, undefined, undefined> {
  readonly #watcher: Watcher
  readonly #reading: WatchReading<T>
  readonly #readers: Reader<T>[] = []
  #state: 'new' | 'open' | 'over' = 'new'
  /** Why it ended; who reads next is told once. */
  #untold: { readonly reason: unknown } | undefined
  readonly #onAbort = (): void => this.#break(this.#reading.signal?.reason)

  constructor(shell: WatchShell, request: WatchRequest, reading: WatchReading<T>) {
    this.#reading = reading
    this.#watcher = new Watcher(shell, request, () => this.#serve())
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  next(): Promise<IteratorResult<T, undefined>> {
    const { signal } = this.#reading
    if (this.#state !== 'over' && signal?.aborted) this.#break(signal.reason)
    if (this.#state === 'over') {
      const untold = this.#untold
      this.#untold = undefined
      return untold === undefined ? Promise.resolve(DONE) : Promise.reject(untold.reason)
    }
    return new Promise((resolve, reject) => {
      this.#readers.push({ resolve, reject })
      if (this.#state === 'new') {
        this.#state = 'open'
        signal?.addEventListener('abort', this.#onAbort, { once: true })
        this.#watcher.start()
      }
      this.#serve()
    })
  }

  /** Lets go of all that the watch held. */
  return(): Promise<IteratorResult<T, undefined>> {
    this.#end((reader) => reader.resolve(DONE))
    return Promise.resolve(DONE)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.return().then(() => {})
  }

  /** Ends it: whoever reads is told `failed`. */
  fail(failed: Failure): void {
    this.#break(errorOf(failed))
  }

  #break(reason: unknown): void {
    if (this.#state !== 'over' && this.#readers.length === 0) this.#untold = { reason }
    this.#end((reader) => reader.reject(reason))
  }

  #serve(): void {
    while (this.#state === 'open') {
      const [reader] = this.#readers
      if (reader === undefined) return
      const item = this.#watcher.take()
      if (item === undefined) {
        const { failure } = this.#watcher
        if (failure !== undefined) this.fail(failure)
        return
      }
      this.#readers.shift()
      try {
        reader.resolve({ done: false, value: this.#reading.tell(item) })
      } catch (error) {
        reader.reject(error)
        this.#end((other) => other.resolve(DONE))
      }
    }
  }

  #end(tell: (reader: Reader<T>) => void): void {
    if (this.#state === 'over') return
    this.#state = 'over'
    this.#watcher.close()
    this.#reading.signal?.removeEventListener('abort', this.#onAbort)
    this.#reading.onEnd()
    for (const reader of this.#readers.splice(0)) tell(reader)
  }
}
