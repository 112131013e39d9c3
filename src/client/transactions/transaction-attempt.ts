import { shareClasses } from '../../base/protocol/copies.ts'
import { errorOf, type Failure, failure, invalid } from '../../base/protocol/errors.ts'
import { SCANNED_KEYS_MAX } from '../../base/protocol/range-check.ts'
import type { ReadRecord } from '../../base/protocol/read.ts'
import type { LockCheck, WorkCheck } from '../../base/protocol/transaction.ts'
import type { Check, CounterOptions, ExpiryOptions, Fence, Tx } from '../api/api.ts'
import type { CallOptions, Codec, Entry, Key, KeyEntry, TxScanOptions } from '../api/key-api.ts'
import {
  COUNTER_OPTIONS,
  checkExpiry,
  checkFence,
  checkIncrement,
  checkValue,
  EXPIRY_OPTIONS
} from '../calls/arguments.ts'
import { withCallers } from '../calls/callers.ts'
import { checkVersion, INTERNALS } from '../calls/internals.ts'
import type { Namespace } from '../calls/namespace.ts'
import {
  checkScan,
  iterateScan,
  partitionCount,
  SCAN_OPTIONS,
  scanDecoder,
  scanTarget
} from '../keys/scan.ts'
import { lockCheck } from '../locks/locks.ts'
import type { StreamEntry, StreamQuery } from '../operations/scans/scan.ts'
import { readAll } from '../operations/transactions/consistent-get.ts'
import type { TransactionRetries } from '../operations/transactions/transaction-retries.ts'
import {
  type Condition,
  distinct,
  type KeyCondition,
  nameOfKey,
  type ReadKey,
  type ReadSet
} from '../operations/transactions/transaction-steps.ts'
import { CallbackWork } from './callback-work.ts'
import { PendingWrites } from './pending-writes.ts'
import { parseCheck } from './transaction-arguments.ts'
import { checkTxOptions, refuseOptions } from './transaction-options.ts'
import { TransactionScan } from './transaction-scan.ts'

/** The state of a layer, such as a table, within one attempt of a transaction. */
export interface Extension {
  /**
   * Called after a condition has failed. Reloads what the layer's own conditions were made from,
   * and returns names for those versions. The transaction runs again if one of them is new.
   */
  refresh?(options: CallOptions): Promise<readonly string[]>
}

const NO_EXTENSIONS: readonly Extension[] = []

export const isTx = (value: unknown): value is Tx<unknown> => value instanceof TxView

/** Throws invalid_argument. */
export function attemptOf(tx: unknown): Attempt {
  checkVersion(tx, 'transaction')
  if (tx instanceof TxView) return tx[INTERNALS]
  throw invalid('the first argument must be the "tx" that kv.transaction passes to its callback')
}

export class Attempt {
  readonly number: number
  readonly work: CallbackWork
  readonly #retryLoop: TransactionRetries
  readonly #controller: AbortController
  readonly #reads = new Map<string, Promise<ReadKey>>()
  readonly #readSet = new Map<string, ReadKey>()
  readonly #writes = new PendingWrites()
  readonly #fences = new Map<string, LockCheck>()
  readonly #conditions: KeyCondition[] = []
  readonly #scans: TransactionScan[] = []
  #extensions: Map<unknown, Extension> | undefined
  #scannedKeys = 0
  #isEnded = false
  #isRolledBack = false

  constructor(retryLoop: TransactionRetries, controller: AbortController, number: number) {
    this.#retryLoop = retryLoop
    this.#controller = controller
    this.number = number
    this.work = new CallbackWork(retryLoop.context)
  }

  /** A controller creates its signal on first use, which most transactions save. */
  get signal(): AbortSignal {
    return this.#controller.signal
  }

  get readSet(): ReadSet {
    return this.#readSet
  }

  /** Locks that must be held at the commit. */
  get fences(): readonly LockCheck[] {
    return [...this.#fences.values()]
  }

  /** The conditions of `tx.check`. */
  get conditions(): readonly KeyCondition[] {
    return this.#conditions
  }

  /** Throws `closed` once the callback has ended. */
  require(check: Condition): void {
    this.#assertOpen()
    if (check.type === 'lock') this.#fences.set(`${check.token} ${nameOfKey(check.key)}`, check)
    else this.#conditions.push(check)
  }

  /** Throws `closed` once the callback has ended. */
  get writes(): PendingWrites {
    this.#assertOpen()
    return this.#writes
  }

  get extensions(): readonly Extension[] {
    return this.#extensions === undefined ? NO_EXTENSIONS : [...this.#extensions.values()]
  }

  /** Returns the extension of `owner`, which the first call creates. */
  extend<E extends object>(owner: unknown, create: () => E): E {
    this.#assertOpen()
    this.#extensions ??= new Map()
    if (!this.#extensions.has(owner)) this.#extensions.set(owner, create())
    return this.#extensions.get(owner) as E
  }

  get isRolledBack(): boolean {
    return this.#isRolledBack
  }

  rollback(): void {
    this.#assertOpen()
    this.#isRolledBack = true
  }

  /** Like `writes`, for the commit. */
  get bufferedWrites(): PendingWrites {
    return this.#writes
  }

  get isEnded(): boolean {
    return this.#isEnded
  }

  end(): void {
    this.#isEnded = true
  }

  hasRead(key: Uint8Array): boolean {
    return this.#reads.has(nameOfKey(key)) || this.#scans.some((scan) => scan.hasPassed(key))
  }

  mayRead(key: Uint8Array): boolean {
    return this.#reads.has(nameOfKey(key)) || this.#scans.some((scan) => scan.includes(key))
  }

  /**
   * Reads keys with the buffered writes applied. Each key is fetched only once, which is safe
   * because the commit verifies that it has not changed.
   */
  async read(keys: readonly Uint8Array[]): Promise<readonly (ReadRecord | undefined)[]> {
    this.#assertOpen()
    const pendingValues = keys.map((key) => this.#writes.get(key))
    const stored = keys.filter((_, i) => pendingValues[i]?.replacesStored !== true)
    const unread = distinct(stored).filter((key) => !this.#reads.has(nameOfKey(key)))
    this.#startReads(unread.filter((key) => !this.#readHandedOver(key)))
    const reads = keys.map((key, i) => {
      return pendingValues[i]?.replacesStored === true ? undefined : this.#reads.get(nameOfKey(key))
    })
    try {
      const seen = await Promise.all(reads)
      return seen.map((read, i) => {
        const pendingValue = pendingValues[i]
        return pendingValue === undefined ? read?.record : pendingValue.applyTo(read?.record)
      })
    } catch (error) {
      throw withCallers(error)
    }
  }

  scan<V, T extends V>(
    namespace: Namespace<V>,
    options: TxScanOptions
  ): AsyncIterableIterator<Entry<T> | KeyEntry> {
    checkTxOptions('tx.scan', options, SCAN_OPTIONS)
    const { limit, reverse, keysOnly } = checkScan(options)
    const target = scanTarget(namespace, options, partitionCount(this.#retryLoop.context))
    const query = { ...target, limit, reverse, keysOnly, consistency: 'strong' } as const
    return this.scanStored(query, scanDecoder<V, T>(namespace, keysOnly))
  }

  scanStored<E>(query: StreamQuery, decode: (entry: StreamEntry) => E): AsyncGenerator<E> {
    const {
      context,
      options: { timeoutMs }
    } = this.#retryLoop
    const scan = new TransactionScan(query, this.writes, partitionCount(context))
    this.#scans.push(scan)
    const { signal, work } = this
    const loop = this.#retryLoop
    const deadline = context.clock.monotonic() + this.#retryLoop.remainingMs
    const coverRange = () =>
      new Promise<void>((resolve) => this.#retryLoop.beforeScan(scan.spans, resolve))
    async function* entriesOf(stored: StreamQuery): AsyncGenerator<StreamEntry> {
      await coverRange()
      const query = { ...stored, holder: loop.holder }
      yield* iterateScan(context, query, { timeoutMs, deadline, signal, decode: (entry) => entry })
    }
    const read = (stored: StreamQuery) => work.iterate(entriesOf(stored))
    const onAdvance = (keys: number): void => this.#countScanned(keys)
    return scan.entries({ read, onAdvance }, decode)
  }

  scanChecks(): readonly WorkCheck[] {
    return this.#scans.flatMap((scan) => scan.checks())
  }

  #countScanned(keys: number): void {
    this.#assertOpen()
    this.#scannedKeys += keys
    if (this.#scannedKeys <= SCANNED_KEYS_MAX) return
    const message = `the transaction scans more than the maximum of ${SCANNED_KEYS_MAX} keys`
    throw errorOf(failure('too_large', `${message}. Set a limit, or split the transaction`))
  }

  #readHandedOver(key: Uint8Array): boolean {
    const read = this.#retryLoop.takeHandedOver(key)
    if (read === undefined) return false
    this.#record([read])
    this.#reads.set(nameOfKey(key), Promise.resolve(read))
    return true
  }

  #startReads(keys: readonly Uint8Array[]): void {
    if (keys.length === 0) return
    const all = new Promise<readonly ReadKey[]>((resolve, reject) => {
      this.work.beginRead()
      readAll(this.#retryLoop, { keys, consistency: 'strong' }, (read) => {
        const error = read.ok ? undefined : this.#errorOf(read.failure)
        if (read.ok) resolve(this.#record(read.keysRead))
        else reject(error)
        this.work.endRead(error)
      })
    })
    for (const [i, key] of keys.entries()) {
      const read = all.then((seen) => seen[i] as ReadKey)
      this.#reads.set(nameOfKey(key), read)
    }
  }

  #record(seen: readonly ReadKey[]): readonly ReadKey[] {
    if (!this.#isEnded) for (const read of seen) this.#readSet.set(nameOfKey(read.key), read)
    return seen
  }

  #errorOf(failed: Failure): unknown {
    return this.signal.aborted ? this.signal.reason : errorOf(failed)
  }

  #assertOpen(): void {
    if (!this.#isEnded) return
    const message =
      'the transaction has ended without this call; use tx only inside its callback, and await ' +
      'every async function that uses tx'
    throw errorOf(failure('closed', message))
  }
}

/**
 * The `tx` argument of the callback. It reads and writes the keys of one namespace, as part of one
 * attempt.
 */
export class TxView<V> implements Tx<V> {
  readonly #attempt: Attempt
  readonly #namespace: Namespace<V>

  constructor(attempt: Attempt, namespace: Namespace<V>) {
    this.#attempt = attempt
    this.#namespace = namespace
  }

  /** Returns a view of the same attempt in `namespace`, whatever the namespace of `tx`. */
  static rebase<V, W>(tx: Tx<V>, namespace: Namespace<W>): Tx<W> {
    return new TxView(attemptOf(tx), namespace)
  }

  get [INTERNALS](): Attempt {
    return this.#attempt
  }

  get signal(): AbortSignal {
    return this.#attempt.signal
  }

  get attempt(): number {
    return this.#attempt.number
  }

  async get<T extends V = V>(key: Key, ...more: unknown[]): Promise<T | undefined> {
    refuseOptions('tx.get', more)
    return (await this.getEntry<T>(key))?.value
  }

  async getEntry<T extends V = V>(key: Key, ...more: unknown[]): Promise<Entry<T> | undefined> {
    refuseOptions('tx.getEntry', more)
    const decoder = this.#namespace.decoderFor(key)
    const [record] = await this.#attempt.read([this.#namespace.fullKey(key)])
    return decoder.entry<T>(record)
  }

  async getMany<T extends V = V>(
    keys: readonly Key[],
    ...more: unknown[]
  ): Promise<(T | undefined)[]> {
    refuseOptions('tx.getMany', more)
    if (!Array.isArray(keys)) throw invalid('keys must be an array')
    const decoders = keys.map((key) => this.#namespace.decoderFor(key))
    const records = await this.#attempt.read(keys.map((key) => this.#namespace.fullKey(key)))
    return records.map((record, i) => decoders[i]?.entry<T>(record)?.value)
  }

  scan<T extends V = V>(
    options?: TxScanOptions & { keysOnly?: false }
  ): AsyncIterableIterator<Entry<T>>
  scan(options: TxScanOptions & { keysOnly: true }): AsyncIterableIterator<KeyEntry>
  scan<T extends V = V>(options: TxScanOptions = {}): AsyncIterableIterator<Entry<T> | KeyEntry> {
    return this.#attempt.scan<V, T>(this.#namespace, options)
  }

  put<T extends V>(key: Key, value: T, options?: ExpiryOptions): void {
    if (options !== undefined) checkTxOptions('tx.put', options, EXPIRY_OPTIONS)
    const bytes = checkValue(this.#namespace.codec, value)
    this.#attempt.writes.put(this.#namespace.fullKey(key), bytes, checkExpiry(options))
  }

  delete(key: Key, ...more: unknown[]): void {
    refuseOptions('tx.delete', more)
    this.#attempt.writes.delete(this.#namespace.fullKey(key))
  }

  increment(key: Key, by = 1, options: CounterOptions = {}): void {
    checkTxOptions('tx.increment', options, COUNTER_OPTIONS)
    this.#attempt.writes.increment(checkIncrement(this.#namespace.fullKey(key), by, options))
  }

  check(condition: Check<V>): void {
    this.#attempt.require(parseCheck(this.#namespace, condition))
  }

  require(lock: Fence): void {
    this.#attempt.require(lockCheck(this.#namespace, checkFence(lock)))
  }

  rollback(): void {
    this.#attempt.rollback()
  }

  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> }): Tx<W> {
    return new TxView(this.#attempt, this.#namespace.child(prefix, options))
  }
}

shareClasses({ TxView })
