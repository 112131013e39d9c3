import { shareClasses } from '../../base/platform/package-copies.ts'
import { utf8Text } from '../../base/protocol/bytes.ts'
import { SCANNED_KEYS_MAX } from '../../base/protocol/commit/range-check.ts'
import type { LockCheck } from '../../base/protocol/commit/transaction.ts'
import { ConflictError, errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import type { ReadRecord } from '../../base/protocol/reads/read.ts'
import type { Check, Cleared, CounterOptions, ExpiryOptions, Fence, Tx } from '../api/api.ts'
import type { Bounds, Codec, Entry, Key, KeyEntry, Range, TxScanOptions } from '../api/key-api.ts'
import {
  COUNTER_OPTIONS,
  checkExpiry,
  checkFence,
  checkIncrement,
  checkTouch,
  checkValue,
  EXPIRY_OPTIONS
} from '../calls/arguments.ts'
import { withCallers } from '../calls/callers.ts'
import { checkVersion, INTERNALS } from '../calls/internals.ts'
import type { Namespace } from '../calls/namespace.ts'
import { BOUNDS, checkClearable, countOf } from '../keys/ranges.ts'
import { checkScan, partitionCount, SCAN_OPTIONS, scanDecoder, scanTarget } from '../keys/scan.ts'
import { lockCheck } from '../locks/locks.ts'
import type { CallContext } from '../operations/call-context.ts'
import {
  CallbackContext,
  enclosingCallback,
  type RunningCallback
} from '../operations/callback-context.ts'
import type { StreamEntry, StreamQuery } from '../operations/scans/scan.ts'
import {
  type Condition,
  type KeyCondition,
  nameOfKey
} from '../operations/transactions/transaction-steps.ts'
import { CallbackWork } from './callback-work.ts'
import type { Extension } from './extensions.ts'
import { PendingWrites } from './pending-writes.ts'
import { parseCheck } from './transaction-arguments.ts'
import { checkTxOptions, refuseOptions } from './transaction-options.ts'
import { TransactionScan } from './transaction-scan.ts'

export type Outcome<R> = { readonly result: R } | { readonly error: unknown }

const NO_EXTENSIONS: readonly Extension[] = []

export const isTx = (value: unknown): value is Tx<unknown> => value instanceof TxView

/** Throws invalid_argument. */
export function attemptOf(tx: unknown): Attempt {
  checkVersion(tx, 'transaction')
  if (tx instanceof TxView) return tx[INTERNALS]
  throw invalid('the first argument must be the "tx" that kv.transaction passes to its callback')
}

export function failedCheck(key: Uint8Array, record: ReadRecord | undefined): ConflictError {
  const name = utf8Text(key)
  const subject = name === undefined ? 'a binary key' : JSON.stringify(name)
  const problem = `the check of ${subject} failed, so the transaction wrote nothing`
  return new ConflictError(record?.revision ?? 0, undefined, problem, key)
}

/** Where an attempt reads: from the cluster, or if it is nested, from the attempt around it. */
export interface AttemptSource {
  readonly context: CallContext
  readonly signal: AbortSignal
  read(keys: readonly Uint8Array[], work: CallbackWork): Promise<readonly Stored[]>
  scan(query: StreamQuery, scan: TransactionScan): AsyncGenerator<StreamEntry>
}

type Stored = ReadRecord | undefined

/** One run of a transaction's callback. */
export class Attempt implements RunningCallback {
  readonly number: number
  readonly work: CallbackWork
  readonly #source: AttemptSource
  readonly #writes = new PendingWrites()
  readonly #fences = new Map<string, LockCheck>()
  readonly #conditions: KeyCondition[] = []
  readonly #scans: TransactionScan[] = []
  #parent: Attempt | undefined
  #callbackContext: CallbackContext | undefined
  #extensions: Map<unknown, Extension> | undefined
  /** The last turn that a nested transaction has taken. Undefined until one has begun. */
  #lastTurn: Promise<unknown> | undefined
  #scannedKeys = 0
  #isEnded = false
  #isRolledBack = false
  #isOutdated = false

  constructor(source: AttemptSource, number: number) {
    this.#source = source
    this.number = number
    this.work = new CallbackWork(source.context)
  }

  get context(): CallContext {
    return this.#source.context
  }

  get signal(): AbortSignal {
    return this.#source.signal
  }

  /** Runs the callback, and waits for the work that it has started. Never rejects. */
  async run<R>(callback: (attempt: Attempt) => Promise<R>): Promise<Outcome<R>> {
    const context = new CallbackContext(this)
    this.#callbackContext = context
    let outcome: Outcome<R>
    try {
      outcome = { result: await context.run(callback, this) }
    } catch (error) {
      outcome = { error }
    }
    const finished = new Promise<void>((resolve) =>
      this.work.finish(() => {
        this.end()
        context.end()
        resolve()
      })
    )
    // An error waits for no read. The attempt stays open for the code that awaits those reads.
    if ('result' in outcome || this.work.isIdle) await finished
    return 'error' in outcome ? outcome : (this.work.failure ?? outcome)
  }

  onUnhandled(error: unknown): void {
    this.work.fail(error)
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

  /** A callback that is still running stays in its context, so that its later calls fail. */
  end(): void {
    this.#isEnded = true
    this.#callbackContext?.stopObserving()
  }

  /** Begins a transaction within this attempt. Throws `closed` once the callback has ended. */
  nest(source: AttemptSource): Attempt {
    this.#assertOpen()
    this.#lastTurn ??= Promise.resolve()
    const nested = new Attempt(source, this.number)
    nested.#parent = this
    return nested
  }

  /** Whether the callback may have seen an error only because a layer's own keys have changed. */
  get isOutdated(): boolean {
    return this.#isOutdated
  }

  markOutdated(): void {
    this.#isOutdated = true
    this.#parent?.markOutdated()
  }

  /** Calls `run` when all earlier calls have ended. */
  inTurn<T>(run: () => Promise<T>): Promise<T> {
    const turn = Promise.allSettled([this.#lastTurn]).then(run)
    this.#lastTurn = turn
    return turn
  }

  /** Takes over the effects of a nested attempt. Throws not_a_number, and then takes none. */
  adopt(nested: Attempt): void {
    this.writes.append(nested.#writes)
    for (const fence of nested.fences) this.require(fence)
  }

  /**
   * The attempt that gets the reads and writes of this one's `tx`. Inside a nested callback, they
   * are the nested transaction's, which may drop or repeat them.
   */
  get current(): Attempt {
    if (this.#lastTurn === undefined) return this
    const innermost = enclosingCallback(this.context) as Attempt | undefined
    for (let each = innermost; each !== undefined; each = each.#parent)
      if (each === this) return innermost as Attempt
    return this
  }

  /** Reads keys with the buffered writes applied. */
  async read(keys: readonly Uint8Array[]): Promise<readonly Stored[]> {
    const { writes } = this
    const pendingValues = keys.map((key) => writes.get(key))
    const needed = keys.filter((_, i) => pendingValues[i]?.replacesStored !== true)
    try {
      const stored = (await this.#source.read(needed, this.work)).values()
      return pendingValues.map((pending) => {
        const record = pending?.replacesStored ? undefined : stored.next().value
        return pending === undefined ? record : pending.applyTo(record)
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
    const target = scanTarget(namespace, options, partitionCount(this.context))
    const query = { ...target, limit, reverse, keysOnly, consistency: 'strong' } as const
    return this.scanStored(query, scanDecoder<V, T>(namespace, keysOnly))
  }

  scanStored<E>(query: StreamQuery, decode: (entry: StreamEntry) => E): AsyncGenerator<E> {
    const scan = new TransactionScan(query, this.writes, partitionCount(this.context))
    this.#scans.push(scan)
    const read = (stored: StreamQuery) => this.work.iterate(this.#source.scan(stored, scan))
    const onAdvance = (keys: number): void => this.#countScanned(keys)
    return scan.entries({ read, onAdvance }, decode)
  }

  mayScan(key: Uint8Array): boolean {
    return this.#scans.some((scan) => scan.includes(key))
  }

  get scans(): readonly TransactionScan[] {
    return this.#scans
  }

  #countScanned(keys: number): void {
    this.#assertOpen()
    this.#scannedKeys += keys
    if (this.#scannedKeys <= SCANNED_KEYS_MAX) return
    const message = `the transaction scans more than the maximum of ${SCANNED_KEYS_MAX} keys`
    throw errorOf(failure('too_large', `${message}. Set a limit, or split the transaction`))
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
    const [record] = await this.#attempt.current.read([this.#namespace.fullKey(key)])
    return decoder.entry<T>(record)
  }

  async getMany<T extends V = V>(
    keys: readonly Key[],
    ...more: unknown[]
  ): Promise<(T | undefined)[]> {
    refuseOptions('tx.getMany', more)
    if (!Array.isArray(keys)) throw invalid('keys must be an array')
    const decoders = keys.map((key) => this.#namespace.decoderFor(key))
    const records = await this.#attempt.current.read(
      keys.map((key) => this.#namespace.fullKey(key))
    )
    return records.map((record, i) => decoders[i]?.entry<T>(record)?.value)
  }

  async has(key: Key, ...more: unknown[]): Promise<boolean> {
    refuseOptions('tx.has', more)
    const [record] = await this.#attempt.current.read([this.#namespace.fullKey(key)])
    return record !== undefined
  }

  async count(range: Bounds = {}): Promise<number> {
    checkTxOptions('tx.count', range, BOUNDS)
    return await countOf(this.scan({ ...range, keysOnly: true }))
  }

  scan<T extends V = V>(
    options?: TxScanOptions & { keysOnly?: false }
  ): AsyncIterableIterator<Entry<T>>
  scan(options: TxScanOptions & { keysOnly: true }): AsyncIterableIterator<KeyEntry>
  scan<T extends V = V>(options: TxScanOptions = {}): AsyncIterableIterator<Entry<T> | KeyEntry> {
    return this.#attempt.current.scan<V, T>(this.#namespace, options)
  }

  put<T extends V>(key: Key, value: T, options?: ExpiryOptions): void {
    if (options !== undefined) checkTxOptions('tx.put', options, EXPIRY_OPTIONS)
    const bytes = checkValue(this.#namespace.codec, value)
    this.#attempt.current.writes.put(this.#namespace.fullKey(key), bytes, checkExpiry(options))
  }

  delete(key: Key, ...more: unknown[]): void {
    refuseOptions('tx.delete', more)
    this.#attempt.current.writes.delete(this.#namespace.fullKey(key))
  }

  async clear(range: Range): Promise<Cleared> {
    checkTxOptions('tx.clear', range, BOUNDS)
    checkClearable(this.#namespace, range)
    const namespace = this.#namespace
    const find = async () => {
      const found: Uint8Array[] = []
      for await (const { keyBytes } of this.scan({ ...range, keysOnly: true }))
        found.push(namespace.fullKey(keyBytes))
      return found
    }
    return { deleted: await this.#attempt.current.writes.clear(namespace.range(range).span, find) }
  }

  touch(key: Key, ttl: number | null, ...more: unknown[]): void {
    refuseOptions('tx.touch', more)
    this.#attempt.current.writes.touch(checkTouch(this.#namespace.fullKey(key), ttl))
  }

  increment(key: Key, ...rest: [by?: number, options?: CounterOptions | undefined]): void {
    const [by, options = {}] = rest.length === 0 ? [1] : rest
    checkTxOptions('tx.increment', options, COUNTER_OPTIONS)
    this.#attempt.current.writes.increment(
      checkIncrement(this.#namespace.fullKey(key), by, options)
    )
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
