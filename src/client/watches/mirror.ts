import { withCallers } from '../calls/callers.ts'
import '../../base/platform/async-dispose.ts'
import type { Cancel } from '../../base/platform/clock.ts'
import { equalBytes } from '../../base/protocol/bytes.ts'
import { losslessText } from '../../base/protocol/encoding/lossless-text.ts'
import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import type { ReadRecord } from '../../base/protocol/reads/read.ts'
import type { KeySpan } from '../../base/protocol/reads/scan.ts'
import { isWithin, type WatchedChange } from '../../base/protocol/reads/watch.ts'
import type { Entry, Key } from '../api/key-api.ts'
import type { Mirror, MirrorChanges, MirrorOptions } from '../api/mirror-api.ts'
import type { ClientOrReader } from '../api/reader-api.ts'
import {
  checkFlag,
  checkInteger,
  checkNames,
  checkSignal,
  checkTimeout,
  describeArgument,
  keyPart
} from '../calls/arguments.ts'
import { type ReaderInternals, readerInternalsOf } from '../calls/internals.ts'
import type { Namespace } from '../calls/namespace.ts'
import { onAbort } from '../calls/promises.ts'
import { tracePromise } from '../calls/tracing.ts'
import { type ChangeFeed, type FeedItem, openFeed } from '../operations/changes/change-feed.ts'
import { openWatch, type Watch, type WatchItem } from '../operations/watches/open-watch.ts'
import { PendingChanges } from './pending-changes.ts'
import { resolveTarget, TARGET_OPTIONS, WatchIterator } from './watch.ts'

const OPTIONS = [...TARGET_OPTIONS, 'maxBytes', 'consistent', 'timeout', 'signal']
const MAX_BYTES_DEFAULT = 64 * 1024 * 1024
const LOAD_TIMEOUT_MS_DEFAULT = 30_000
/** What a key counts towards `maxBytes` beside its name and value. */
const KEY_OVERHEAD_BYTES = 256
const CLOSED = failure('closed', 'the mirror or its client is closed')

/**
 * Loads a range into memory, and resolves with a copy that follows every change. No key goes back
 * to an older value, and the changes of a transaction in one partition appear together. With
 * `consistent`, so do those in different partitions.
 * @example
 * await using config = await mirror(kv, { prefix: 'config/' })
 * console.log(config.get('config/mode'))
 */
export function mirror<V>(kv: ClientOrReader<V>, options: MirrorOptions): Promise<Mirror<V>> {
  return tracePromise('mirror', [options], () =>
    new LiveMirror(readerInternalsOf(kv, 'mirror()'), options).load(options)
  )
}

class StoredKey<V> {
  readonly bytes: number
  readonly #namespace: Namespace<V>
  readonly #key: Uint8Array
  readonly #record: ReadRecord
  #entry: Entry<V> | undefined

  /** Copies the arrays, which would keep their whole reply in memory. */
  constructor(
    namespace: Namespace<V>,
    key: Uint8Array,
    { value, revision, attributes }: ReadRecord
  ) {
    this.bytes = key.length + value.length + KEY_OVERHEAD_BYTES
    this.#namespace = namespace
    this.#key = new Uint8Array(key)
    this.#record = { value: new Uint8Array(value), revision, ...(attributes && { attributes }) }
  }

  get entry(): Entry<V> {
    this.#entry ??= this.#namespace.decoderForStored(this.#key).lazyEntry(this.#record)
    return this.#entry
  }

  /** Compares the values too, because a restore keeps the revisions of another cluster. */
  hasRecord({ revision, value }: ReadRecord): boolean {
    return revision === this.#record.revision && equalBytes(value, this.#record.value)
  }
}

type ChangeIterator<V> = WatchIterator<MirrorChanges<V>, MirrorChanges<V>>

interface Contents<V> {
  readonly byName: Map<string, StoredKey<V>>
  bytes: number
}

class LiveMirror<V> implements Mirror<V> {
  readonly #client: ReaderInternals<V>
  readonly #span: KeySpan
  readonly #prefixLength: number
  readonly #maxBytes: number
  readonly #watcher: Watch | ChangeFeed
  readonly #loaded = Promise.withResolvers<Mirror<V>>()
  readonly #iterators = new Map<PendingChanges<V>, ChangeIterator<V>>()
  #current: Contents<V> = { byName: new Map(), bytes: 0 }
  /** Replaces `#current` once it is complete. */
  #loading: Contents<V> | undefined
  #ended: { readonly reason: unknown } | undefined
  #stopTimeout: Cancel = () => {}
  #stopListening: Cancel = () => {}
  readonly #registration = { return: () => this.close() }

  constructor(client: ReaderInternals<V>, options: MirrorOptions) {
    client.checkOpen()
    checkNames(options, OPTIONS)
    const { maxBytes, consistent, timeout: _timeout, signal: _signal, ...keys } = options
    const { context, namespace, timeoutMs } = client
    const target = resolveTarget(namespace, keys)
    this.#client = client
    this.#span = target.span
    this.#prefixLength = namespace.range({}).prefix.length
    this.#maxBytes = checkInteger(maxBytes, 'maxBytes', 1) ?? MAX_BYTES_DEFAULT
    const spec = { ...target, timeoutMs, initial: true, retriesStart: true, checksPermission: true }
    const open = checkFlag(consistent, 'consistent') ? openFeed : openWatch
    this.#watcher = open(context, { ...spec, previous: false }, () => this.#applyAll())
  }

  load({ timeout, signal }: MirrorOptions): Promise<Mirror<V>> {
    const timeoutMs = checkTimeout(timeout) ?? LOAD_TIMEOUT_MS_DEFAULT
    checkSignal(signal)?.throwIfAborted()
    this.#stopListening = onAbort(signal, (reason) => this.#fail(reason))
    this.#client.watches.add(this.#registration)
    this.#stopTimeout = this.#client.context.timers.after(timeoutMs, () => {
      const cause = this.#watcher.lastProblem?.message ?? 'use a longer timeout'
      const message = `the mirror was not loaded within ${timeoutMs} ms; ${cause}`
      this.#fail(errorOf(failure('timeout', message)))
    })
    this.#watcher.start()
    return this.#loaded.promise
  }

  get size(): number {
    return this.#byName.size
  }

  get staleness(): number {
    return this.#ended === undefined ? this.#watcher.staleness : Number.POSITIVE_INFINITY
  }

  get<T extends V = V>(key: Key): T | undefined {
    return this.getEntry<T>(key)?.value
  }

  getEntry<T extends V = V>(key: Key): Entry<T> | undefined {
    return this.#find(key)?.entry as Entry<T> | undefined
  }

  has(key: Key): boolean {
    return this.#find(key) !== undefined
  }

  *keys(): IterableIterator<string> {
    yield* this.#byName.keys()
  }

  *values(): IterableIterator<V> {
    for (const { entry } of this.#byName.values()) yield entry.value
  }

  *[Symbol.iterator](): IterableIterator<[string, V]> {
    for (const { entry } of this.#byName.values()) yield [entry.key, entry.value]
  }

  changes(): AsyncIterableIterator<MirrorChanges<V>> {
    if (this.#ended !== undefined) throw withCallers(this.#ended.reason)
    const pending = new PendingChanges<V>()
    const source = { take: () => pending.take(), close: () => this.#iterators.delete(pending) }
    const iterator: ChangeIterator<V> = new WatchIterator(() => source, { decode: (it) => it })
    this.#iterators.set(pending, iterator)
    return iterator
  }

  close(): void {
    for (const iterator of this.#iterators.values()) void iterator.return()
    this.#fail(errorOf(CLOSED))
  }

  [Symbol.asyncDispose](): Promise<void> {
    return Promise.resolve(this.close())
  }

  /** An ended mirror throws, because its keys would be outdated without anyone noticing. */
  get #byName(): ReadonlyMap<string, StoredKey<V>> {
    if (this.#ended !== undefined) throw withCallers(this.#ended.reason)
    return this.#current.byName
  }

  #find(key: Key): StoredKey<V> | undefined {
    const found = this.#byName.get(typeof key === 'string' ? key : losslessText(keyPart(key)))
    if (found !== undefined || isWithin(this.#client.namespace.fullKey(key), this.#span))
      return found
    throw invalid(`the key ${describeArgument(key)} is outside the range of the mirror`)
  }

  /** Takes all items in one turn, so that no reader sees a part of a transaction. */
  #applyAll(): void {
    const watcher = this.#watcher
    for (let item = watcher.take(); item !== undefined; item = watcher.take()) this.#apply(item)
    if (watcher.failure !== undefined) this.#fail(errorOf(watcher.failure))
    for (const iterator of this.#iterators.values()) iterator.deliver()
  }

  #apply(item: WatchItem | FeedItem): void {
    if (item.type === 'change') this.#change(item.change)
    else if (item.type === 'changes') for (const change of item.changes) this.#change(change)
    else if (item.type === 'reset') this.#loading = { byName: new Map(), bytes: 0 }
    else if (item.type === 'synced') this.#replace(this.#loading as Contents<V>)
  }

  #change(change: WatchedChange): void {
    if (this.#ended !== undefined) return
    const contents = this.#loading ?? this.#current
    const name = losslessText(change.key.subarray(this.#prefixLength))
    const before = contents.byName.get(name)
    const after = this.#storedKeyOf(name, change)
    if (after === undefined) contents.byName.delete(name)
    else contents.byName.set(name, after)
    contents.bytes += (after?.bytes ?? 0) - (before?.bytes ?? 0)
    if (contents === this.#current) this.#report(name, before, after)
    if (contents.bytes <= this.#maxBytes) return
    const message = `the mirror has reached ${contents.bytes} bytes; maxBytes is ${this.#maxBytes}`
    this.#fail(errorOf(failure('too_large', `${message}. Raise it, or mirror fewer keys`)))
  }

  /** Reuses the current state if it is the same, so that a reload copies only the differences. */
  #storedKeyOf(name: string, change: WatchedChange): StoredKey<V> | undefined {
    const { key, value } = change
    if (value === undefined) return undefined
    const record = { ...change, value }
    const known = this.#current.byName.get(name)
    return known?.hasRecord(record) ? known : new StoredKey(this.#client.namespace, key, record)
  }

  #replace(loaded: Contents<V>): void {
    const { byName: old } = this.#current
    this.#current = loaded
    this.#loading = undefined
    for (const [name, before] of old) if (!loaded.byName.has(name)) this.#report(name, before)
    for (const [name, after] of loaded.byName) this.#report(name, old.get(name), after)
    this.#stopTimeout()
    this.#loaded.resolve(this)
  }

  #report(name: string, before: StoredKey<V> | undefined, after?: StoredKey<V>): void {
    for (const pending of this.#iterators.keys()) pending.add(name, before, after)
  }

  #fail(reason: unknown): void {
    if (this.#ended !== undefined) return
    this.#ended = { reason }
    this.#stopTimeout()
    this.#watcher.close()
    this.#stopListening()
    this.#client.watches.delete(this.#registration)
    this.#current = { byName: new Map(), bytes: 0 }
    this.#loading = undefined
    this.#loaded.reject(reason)
    for (const iterator of this.#iterators.values()) iterator.abort(reason)
  }
}
