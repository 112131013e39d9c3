import type { CallContext } from '../operations/call-context.ts'
import type { KeyModes, LockMode } from '../operations/key-queues.ts'
import { type OnReady, RetryLoop } from '../operations/retry-loop.ts'
import {
  asReadFailure,
  hasSameRevisions,
  isUnchanged,
  readAll,
  toReadSet
} from '../operations/snapshot-read.ts'
import { permanentFailureOf } from '../operations/transaction.ts'
import {
  checkRequestSize,
  distinct,
  keyModesOf,
  nameOfKey,
  type ReadKey,
  type ReadSet,
  revisionChecks,
  type TransactionStep
} from '../operations/transaction-steps.ts'
import { COUNTER } from '../protocol/attributes.ts'
import { utf8 } from '../protocol/bytes.ts'
import { CODES, errorOf, type Failure, failure } from '../protocol/errors.ts'
import type { ReadRecord } from '../protocol/read.ts'
import type { AbortReason } from '../protocol/result.ts'
import type { LockCheck } from '../protocol/transaction.ts'
import type { CallOutcome } from '../routing/types.ts'
import { integerIn } from '../state/keys.ts'
import type { Codec, Entry, Fence, Key, Tx } from './api.ts'
import { checkDelta, checkFence, checkNames, checkTtl, checkValue } from './arguments.ts'
import { lockCheck } from './locks.ts'
import type { Namespace } from './namespace.ts'
import { abortError, unexpectedReply } from './promises.ts'

interface CallbackOptions {
  readonly signal: AbortSignal | undefined
  /** Covers all attempts together. */
  readonly timeoutMs: number
}

type CommitResult =
  | { readonly committed: true }
  /** `behind`: no commit was sent, because other transactions of this client use the keys. */
  | { readonly committed: false; readonly why: AbortReason | 'behind' }

interface CommitInput {
  readonly pending: PendingWrites
  readonly readSet: ReadSet
  readonly fences: readonly LockCheck[]
}

type Write = Exclude<TransactionStep, { type: 'get' }>

interface PendingWrite {
  /** The combined effect of all writes to the key. */
  readonly write: Write
  /**
   * The steps that the commit sends. An increment after a put or delete stays a separate step,
   * because only an increment marks the record as a counter.
   */
  readonly steps: readonly Write[]
}

/** Computes the record that a key would have after the buffered writes. */
interface PendingValue {
  /** True after a put or delete, when the stored record need not be read. */
  readonly replacesStored: boolean
  /** Returns `stored` with the buffered writes applied. Throws not_a_number. */
  applyTo(stored: ReadRecord | undefined): ReadRecord | undefined
}

/** Implements `kv.transaction`: repeats `run` until it commits with its read set unchanged. */
export async function runCallback<V, R>(
  context: CallContext,
  namespace: Namespace<V>,
  run: (tx: Tx<V>) => Promise<R>,
  options: CallbackOptions
): Promise<R> {
  options.signal?.throwIfAborted()
  const callback = new CallbackRunner(context, options)
  try {
    return await callback.run((attempt) => run(new TxView(attempt, namespace)))
  } finally {
    callback.end()
  }
}

class CallbackRunner {
  readonly #context: CallContext
  readonly #options: CallbackOptions
  readonly #retryLoop: RetryLoop
  readonly #controller = new AbortController()
  /** Rejects when the caller aborts, or when the timeout passes while the callback is running. */
  readonly #stopped: Promise<never>
  #stop: (reason: unknown) => void = () => {}
  readonly #onAbort = (): void => this.#stop(this.#options.signal?.reason)

  constructor(context: CallContext, options: CallbackOptions) {
    this.#context = context
    this.#options = options
    this.#retryLoop = new RetryLoop(context, { timeoutMs: options.timeoutMs })
    this.#stopped = new Promise((_, reject) => {
      this.#stop = (reason) => {
        // Reject first, so that this reason wins over an error that the callback throws on abort.
        reject(reason)
        this.#controller.abort(reason)
        this.#retryLoop.cancel()
      }
    })
    options.signal?.addEventListener('abort', this.#onAbort, { once: true })
  }

  end(): void {
    this.#retryLoop.end()
    this.#options.signal?.removeEventListener('abort', this.#onAbort)
  }

  async run<R>(callback: (attempt: Attempt) => Promise<R>): Promise<R> {
    for (let number = 1; ; number++) {
      const attempt = new Attempt(this.#retryLoop, this.#controller.signal, number)
      const result = await this.#call(attempt, callback)
      const pending = attempt.end()
      const { readSet, fences } = attempt
      const commit = await this.#commit({ pending, readSet, fences }, number)
      if (commit.committed) return result
      await this.#waitForRetry(commit.why, keyModesOf(keysOf(readSet), keysOf(pending.all())))
    }
  }

  async #call<R>(attempt: Attempt, callback: (attempt: Attempt) => Promise<R>): Promise<R> {
    const { timeoutMs } = this.#options
    const stopTimer = this.#context.timers.after(Math.max(0, this.#retryLoop.remainingMs), () => {
      const message =
        `the transaction callback did not finish within the timeout of ${timeoutMs} ms; ` +
        'nothing was written'
      const code = attempt.number === 1 ? 'timeout' : 'contention'
      this.#stop(errorOf(failure(code, message)))
    })
    try {
      return await Promise.race([this.#stopped, callback(attempt)])
    } finally {
      stopTimer()
      attempt.end()
    }
  }

  #commit(input: CommitInput, number: number): Promise<CommitResult> {
    const { pending, readSet, fences } = input
    if (pending.all().length > 0) {
      const isBehind = number === 1 && !this.#tryEnterQueues(firstAttemptModes(readSet, pending))
      if (isBehind) return Promise.resolve({ committed: false, why: 'behind' })
      return this.#transact(input)
    }
    // With fences, commit even though nothing was written: only a commit checks that the locks are
    // still held.
    if (fences.length > 0) return this.#transact(input)
    // A single read is already atomic.
    if (readSet.size <= 1) return Promise.resolve({ committed: true })
    return this.#validateReads(input)
  }

  /** Acquires the keys in this client's `KeyQueues`. Returns false if it would have to wait. */
  #tryEnterQueues(modes: KeyModes): boolean {
    if (this.#retryLoop.mustQueue(() => modes)) return false
    this.#retryLoop.acquireKeys(modes, () => {})
    return true
  }

  /**
   * Validates a read-only attempt by reading its keys again. On busy keys this succeeds more often
   * than a commit, which is blocked if another transaction has an intent on any of the keys.
   */
  async #validateReads(input: CommitInput): Promise<CommitResult> {
    const { readSet } = input
    const current = await this.#readAgain(readSet)
    if (isUnchanged(readSet, current)) return { committed: true }
    // The revisions match, but an absent key may have been created and deleted between the two
    // reads. Commit the transaction to check all keys atomically.
    if (hasSameRevisions(readSet, current)) return await this.#transact(input)
    return { committed: false, why: 'moved' }
  }

  #readAgain(readSet: ReadSet): Promise<ReadSet> {
    return new Promise((resolve, reject) => {
      readAll(this.#retryLoop, { keys: keysOf(readSet), consistency: 'strong' }, (all) => {
        if (all.ok) resolve(toReadSet(all.keysRead))
        else reject(this.#errorOf(all.failure))
      })
    })
  }

  #transact({ pending, readSet, fences }: CommitInput): Promise<CommitResult> {
    const writes = pending.steps
    const checks = [...fences, ...revisionChecks(keysOf(readSet), readSet)]
    // Reads count towards the size limits of a transaction.
    const reads = checks.map(({ key }) => ({ type: 'get', key }) as const)
    const excess = checkRequestSize({ if: [], steps: [...reads, ...writes], otherwise: [] })
    if (excess !== undefined) return Promise.reject(errorOf(excess))
    return new Promise((resolve, reject) => {
      this.#retryLoop.transact({ checks, writes }, (outcome: CallOutcome) => {
        if (!outcome.ok) {
          const { failure: failed } = outcome
          reject(this.#errorOf(writes.length === 0 ? asReadFailure(failed) : failed))
        } else if (outcome.kind !== 'transact') reject(unexpectedReply(outcome.kind))
        else if (outcome.decision.type === 'committed') resolve({ committed: true })
        else resolve({ committed: false, why: outcome.decision.why })
      })
    })
  }

  #waitForRetry(why: AbortReason | 'behind', modes: KeyModes): Promise<void> {
    const permanent = why === 'behind' ? undefined : permanentFailureOf(why)
    if (permanent !== undefined) return Promise.reject(errorOf(permanent))
    return new Promise((resolve, reject) => {
      const onSlot: OnReady = (failed) => {
        if (failed === undefined) resolve()
        else reject(this.#errorOf(failed))
      }
      if (why === 'behind') this.#retryLoop.acquireKeys(modes, onSlot)
      else this.#retryLoop.retry(why, modes, onSlot)
    })
  }

  #errorOf(failed: Failure): unknown {
    const { signal } = this.#controller
    return signal.aborted ? abortError(failed, signal) : errorOf(failed)
  }
}

function keysOf(all: { values(): Iterable<{ readonly key: Uint8Array }> }): readonly Uint8Array[] {
  return Array.from(all.values(), ({ key }) => key)
}

/** The modes for the key queues: exclusive for a key both read and written, otherwise shared. */
function firstAttemptModes(readSet: ReadSet, pending: PendingWrites): KeyModes {
  const modes = new Map<string, LockMode>()
  for (const name of readSet.keys()) modes.set(name, 'shared')
  for (const { key } of pending.all()) {
    const name = nameOfKey(key)
    modes.set(name, modes.has(name) ? 'exclusive' : 'shared')
  }
  return modes
}

export class Attempt {
  readonly number: number
  readonly signal: AbortSignal
  readonly #retryLoop: RetryLoop
  readonly #reads = new Map<string, Promise<ReadKey>>()
  readonly #readSet = new Map<string, ReadKey>()
  readonly #writes = new PendingWrites()
  readonly #fences = new Map<string, LockCheck>()
  #isEnded = false

  constructor(retryLoop: RetryLoop, signal: AbortSignal, number: number) {
    this.#retryLoop = retryLoop
    this.signal = signal
    this.number = number
  }

  /** The reads that completed before the callback returned. */
  get readSet(): ReadSet {
    return this.#readSet
  }

  /** Locks that must be held at the commit. */
  get fences(): readonly LockCheck[] {
    return [...this.#fences.values()]
  }

  /** Throws `closed` once the callback has ended. */
  require(check: LockCheck): void {
    this.#assertOpen()
    this.#fences.set(`${check.token} ${nameOfKey(check.key)}`, check)
  }

  /** Throws `closed` once the callback has ended. */
  get writes(): PendingWrites {
    this.#assertOpen()
    return this.#writes
  }

  end(): PendingWrites {
    this.#isEnded = true
    return this.#writes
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
    const seen = await Promise.all(reads)
    return seen.map((read, i) => {
      const pendingValue = pendingValues[i]
      return pendingValue === undefined ? read?.record : pendingValue.applyTo(read?.record)
    })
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
      readAll(this.#retryLoop, { keys, consistency: 'strong' }, (read) => {
        if (read.ok) resolve(this.#record(read.keysRead))
        else reject(this.#errorOf(read.failure))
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
    const message = 'the transaction has ended; use tx only inside its callback'
    throw errorOf(failure('closed', message))
  }
}

/**
 * The `tx` argument of the callback. It reads and writes the keys of one namespace, as part of one
 * attempt.
 */
class TxView<V> implements Tx<V> {
  readonly #attempt: Attempt
  readonly #namespace: Namespace<V>

  constructor(attempt: Attempt, namespace: Namespace<V>) {
    this.#attempt = attempt
    this.#namespace = namespace
  }

  get signal(): AbortSignal {
    return this.#attempt.signal
  }

  get attempt(): number {
    return this.#attempt.number
  }

  async get<T extends V = V>(key: Key): Promise<T | undefined> {
    return (await this.getEntry<T>(key))?.value
  }

  async getEntry<T extends V = V>(key: Key): Promise<Entry<T> | undefined> {
    const decoder = this.#namespace.decoderFor(key)
    const [record] = await this.#attempt.read([this.#namespace.fullKey(key)])
    return decoder.entry<T>(record)
  }

  async getMany<T extends V = V>(keys: readonly Key[]): Promise<(T | undefined)[]> {
    const decoders = keys.map((key) => this.#namespace.decoderFor(key))
    const records = await this.#attempt.read(keys.map((key) => this.#namespace.fullKey(key)))
    return records.map((record, i) => decoders[i]?.entry<T>(record)?.value)
  }

  put<T extends V>(key: Key, value: T, options?: { ttl?: number }): void {
    if (options !== undefined) checkNames(options, ['ttl'])
    const ttlMs = options?.ttl === undefined ? undefined : checkTtl(options.ttl)
    const bytes = checkValue(this.#namespace.codec, value)
    this.#attempt.writes.put(this.#namespace.fullKey(key), bytes, ttlMs)
  }

  delete(key: Key): void {
    this.#attempt.writes.delete(this.#namespace.fullKey(key))
  }

  increment(key: Key, by = 1): void {
    this.#attempt.writes.increment(this.#namespace.fullKey(key), checkDelta(by))
  }

  require(lock: Fence): void {
    this.#attempt.require(lockCheck(this.#namespace, checkFence(lock)))
  }

  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> }): Tx<W> {
    return new TxView(this.#attempt, this.#namespace.child(prefix, options))
  }
}

class PendingWrites {
  readonly #byName = new Map<string, PendingWrite>()

  put(key: Uint8Array, value: Uint8Array, ttlMs: number | undefined): void {
    this.#set({ type: 'put', key, value, ...(ttlMs === undefined ? {} : { ttlMs }) })
  }

  delete(key: Uint8Array): void {
    this.#set({ type: 'delete', key })
  }

  /** Throws not_a_number. */
  increment(key: Uint8Array, by: number): void {
    const before = this.#byName.get(nameOfKey(key))?.write
    switch (before?.type) {
      case 'put':
        this.#set({ ...before, value: addToCounter(before, by) }, [
          before,
          { type: 'increment', key, by }
        ])
        return
      case 'delete': {
        const value = addToCounter(undefined, by)
        this.#set({ type: 'put', key, value }, [before, { type: 'increment', key, by }])
        return
      }
      case 'increment':
        this.#set({ type: 'increment', key, by: checkSafeInteger(before.by + by) })
        return
      default:
        this.#set({ type: 'increment', key, by })
    }
  }

  /** Returns undefined if the key has no buffered write. Later writes do not affect the result. */
  get(key: Uint8Array): PendingValue | undefined {
    const pending = this.#byName.get(nameOfKey(key))
    if (pending === undefined) return undefined
    const { write, steps } = pending
    switch (write.type) {
      case 'put': {
        const { value, ttlMs } = write
        const expiry = ttlMs === undefined ? {} : { expiresInMs: ttlMs }
        const attributes = steps.length === 1 ? {} : { attributes: COUNTER }
        return {
          replacesStored: true,
          applyTo: () => ({ value, revision: 0, ...expiry, ...attributes })
        }
      }
      case 'delete':
        return { replacesStored: true, applyTo: () => undefined }
      default:
        return {
          replacesStored: false,
          applyTo: (stored) => {
            const value = addToCounter(stored, write.by)
            return { ...stored, value, revision: 0, attributes: COUNTER }
          }
        }
    }
  }

  all(): readonly Write[] {
    return Array.from(this.#byName.values(), ({ write }) => write)
  }

  get steps(): readonly Write[] {
    return [...this.#byName.values()].flatMap(({ steps }) => steps)
  }

  #set(write: Write, steps: readonly Write[] = [write]): void {
    this.#byName.set(nameOfKey(write.key), { write, steps })
  }
}

function addToCounter(
  stored: Pick<ReadRecord, 'value' | 'attributes'> | undefined,
  by: number
): Uint8Array {
  const before = stored === undefined ? 0 : integerIn(stored)
  if (before === undefined) throw errorOf(failure('not_a_number', CODES.not_a_number.advice))
  return utf8(String(checkSafeInteger(before + by)))
}

function checkSafeInteger(value: number): number {
  if (Number.isSafeInteger(value)) return value
  throw errorOf(failure('not_a_number', CODES.not_a_number.advice))
}
