import type { Use, Uses } from '../operations/key-queues.ts'
import { Course, type OnTurn, type Shell } from '../operations/retry-loop.ts'
import {
  foundBy,
  harmless,
  hasSameRevisions,
  isSame,
  readAll
} from '../operations/snapshot-read.ts'
import { hopelessBy } from '../operations/transaction.ts'
import {
  distinct,
  excessOf,
  type Found,
  nameOfKey,
  type Seen,
  type Step,
  unmoved,
  usesOf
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
import { checkFence, checkNames, checkStep, checkTtl, checkValue } from './arguments.ts'
import { lockCheck } from './locks.ts'
import type { Scope } from './namespace.ts'
import { abortion, unexpected } from './promises.ts'

export interface CallbackOptions {
  readonly signal: AbortSignal | undefined
  /** For all attempts together. */
  readonly timeoutMs: number
}

/** Runs `run` until what it read stood still and what it wrote is committed. */
export async function runCallback<V, R>(
  shell: Shell,
  scope: Scope<V>,
  run: (tx: Tx<V>) => Promise<R>,
  options: CallbackOptions
): Promise<R> {
  options.signal?.throwIfAborted()
  const callback = new Callback(shell, options)
  try {
    return await callback.run((attempt) => run(new TxView(attempt, scope)))
  } finally {
    callback.end()
  }
}

/** How an attempt to commit ended, if it did not fail. */
type Tried =
  | { readonly committed: true }
  /** `behind`: it was not sent, as others are about to move what it read. */
  | { readonly committed: false; readonly why: AbortReason | 'behind' }

/** What one run of the callback left to commit. */
interface Run {
  readonly pending: PendingWrites
  readonly found: Found
  readonly required: readonly LockCheck[]
}

class Callback {
  readonly #shell: Shell
  readonly #options: CallbackOptions
  readonly #course: Course
  readonly #controller = new AbortController()
  /** Rejects when the signal is aborted, or a callback is still at it when time is over. */
  readonly #stopped: Promise<never>
  #stop: (reason: unknown) => void = () => {}
  readonly #onAbort = (): void => this.#stop(this.#options.signal?.reason)

  constructor(shell: Shell, options: CallbackOptions) {
    this.#shell = shell
    this.#options = options
    this.#course = new Course(shell, { timeoutMs: options.timeoutMs })
    this.#stopped = new Promise((_, reject) => {
      this.#stop = (reason) => {
        // First, so that the callback's own error about it comes second.
        reject(reason)
        this.#controller.abort(reason)
        this.#course.cancel()
      }
    })
    options.signal?.addEventListener('abort', this.#onAbort, { once: true })
  }

  end(): void {
    this.#course.end()
    this.#options.signal?.removeEventListener('abort', this.#onAbort)
  }

  async run<R>(callback: (attempt: Attempt) => Promise<R>): Promise<R> {
    for (let number = 1; ; number++) {
      const attempt = new Attempt(this.#course, this.#controller.signal, number)
      const result = await this.#call(attempt, callback)
      const pending = attempt.end()
      const { found, required } = attempt
      const tried = await this.#commit({ pending, found, required }, number)
      if (tried.committed) return result
      await this.#again(tried.why, usesOf(keysOf(found), keysOf(pending.all())))
    }
  }

  async #call<R>(attempt: Attempt, callback: (attempt: Attempt) => Promise<R>): Promise<R> {
    const { timeoutMs } = this.#options
    const stopTimer = this.#shell.timers.after(Math.max(0, this.#course.leftMs), () => {
      const message = `the callback of the transaction was not done within ${timeoutMs} ms`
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

  #commit(run: Run, number: number): Promise<Tried> {
    const { pending, found, required } = run
    if (pending.all().length > 0) {
      const isBehind = number === 1 && !this.#enterAtOnce(usesOfFirst(found, pending))
      if (isBehind) return Promise.resolve({ committed: false, why: 'behind' })
      return this.#transact(run)
    }
    // Only the group of a lock knows who holds it.
    if (required.length > 0) return this.#transact(run)
    // One key alone was read at one moment.
    if (found.size <= 1) return Promise.resolve({ committed: true })
    return this.#compare(run)
  }

  /** Whether nobody is about to use these keys; then others wait for this commit. */
  #enterAtOnce(uses: Uses): boolean {
    if (this.#course.isBehind(() => uses)) return false
    this.#course.enter(uses, () => {})
    return true
  }

  /**
   * Reads all of it once more. To hold the keys instead asks for more: where others always write
   * them, there is now and then a moment in which none moves, but hardly one in which all are free.
   */
  async #compare(run: Run): Promise<Tried> {
    const { found } = run
    const now = await this.#readAgain(found)
    if (isSame(found, now)) return { committed: true }
    // Only the groups know what became of keys in between that are absent both times.
    if (hasSameRevisions(found, now)) return await this.#transact(run)
    return { committed: false, why: 'moved' }
  }

  #readAgain(found: Found): Promise<Found> {
    return new Promise((resolve, reject) => {
      readAll(this.#course, { keys: keysOf(found), consistency: 'strong' }, (all) => {
        if (all.ok) resolve(foundBy(all.seen))
        else reject(this.#errorOf(all.failure))
      })
    })
  }

  #transact({ pending, found, required }: Run): Promise<Tried> {
    const writes = pending.sent
    const checks = [...required, ...unmoved(keysOf(found), found)]
    // What it reads is part of what it does: they count together.
    const reads = checks.map(({ key }) => ({ type: 'get', key }) as const)
    const excess = excessOf({ if: [], steps: [...reads, ...writes], otherwise: [] })
    if (excess !== undefined) return Promise.reject(errorOf(excess))
    return new Promise((resolve, reject) => {
      this.#course.transact({ checks, writes }, (outcome: CallOutcome) => {
        if (!outcome.ok) {
          const { failure: failed } = outcome
          reject(this.#errorOf(writes.length === 0 ? harmless(failed) : failed))
        } else if (outcome.kind !== 'transact') reject(unexpected(outcome.kind))
        else if (outcome.decision.type === 'committed') resolve({ committed: true })
        else resolve({ committed: false, why: outcome.decision.why })
      })
    })
  }

  /** Resolves when it is time for another attempt. */
  #again(why: AbortReason | 'behind', uses: Uses): Promise<void> {
    const hopeless = why === 'behind' ? undefined : hopelessBy(why)
    if (hopeless !== undefined) return Promise.reject(errorOf(hopeless))
    return new Promise((resolve, reject) => {
      const onTurn: OnTurn = (late) => {
        if (late === undefined) resolve()
        else reject(this.#errorOf(late))
      }
      if (why === 'behind') this.#course.enter(uses, onTurn)
      else this.#course.again(why, uses, onTurn)
    })
  }

  #errorOf(failed: Failure): unknown {
    const { signal } = this.#controller
    return signal.aborted ? abortion(failed, signal) : errorOf(failed)
  }
}

function keysOf(all: { values(): Iterable<{ readonly key: Uint8Array }> }): readonly Uint8Array[] {
  return Array.from(all.values(), ({ key }) => key)
}

/** Of two that change what they read only one can be right; else they may be in no one's way. */
function usesOfFirst(found: Found, pending: PendingWrites): Uses {
  const uses = new Map<string, Use>()
  for (const name of found.keys()) uses.set(name, 'shared')
  for (const { key } of pending.all()) {
    const name = nameOfKey(key)
    uses.set(name, uses.has(name) ? 'sole' : 'shared')
  }
  return uses
}

/** What one run of a callback read and wrote. */
export class Attempt {
  readonly number: number
  readonly signal: AbortSignal
  readonly #course: Course
  readonly #reads = new Map<string, Promise<Seen>>()
  readonly #found = new Map<string, Seen>()
  readonly #writes = new PendingWrites()
  readonly #required = new Map<string, LockCheck>()
  #isOver = false

  constructor(course: Course, signal: AbortSignal, number: number) {
    this.#course = course
    this.signal = signal
    this.number = number
  }

  /** Reads that were answered before the end. */
  get found(): Found {
    return this.#found
  }

  /** Locks that must be held at the commit. */
  get required(): readonly LockCheck[] {
    return [...this.#required.values()]
  }

  /** Throws `closed` once the callback has ended. */
  require(check: LockCheck): void {
    this.#assertOpen()
    this.#required.set(`${check.token} ${nameOfKey(check.key)}`, check)
  }

  /** Throws `closed` once the callback has ended. */
  get writes(): PendingWrites {
    this.#assertOpen()
    return this.#writes
  }

  /** Nobody reads or writes through it any more. Gives what was written. */
  end(): PendingWrites {
    this.#isOver = true
    return this.#writes
  }

  /**
   * Each as it is read with what was written so far. A key is read once: the second time it shows
   * the same, as it did stand still if the transaction commits.
   */
  async read(keys: readonly Uint8Array[]): Promise<readonly (ReadRecord | undefined)[]> {
    this.#assertOpen()
    const overlays = keys.map((key) => this.#writes.of(key))
    const stored = keys.filter((_, i) => overlays[i]?.isWhole !== true)
    this.#ask(distinct(stored).filter((key) => !this.#reads.has(nameOfKey(key))))
    const reads = keys.map((key, i) => {
      return overlays[i]?.isWhole === true ? undefined : this.#reads.get(nameOfKey(key))
    })
    const seen = await Promise.all(reads)
    return seen.map((one, i) => {
      const overlay = overlays[i]
      return overlay === undefined ? one?.record : overlay.over(one?.record)
    })
  }

  #ask(keys: readonly Uint8Array[]): void {
    if (keys.length === 0) return
    const all = new Promise<readonly Seen[]>((resolve, reject) => {
      readAll(this.#course, { keys, consistency: 'strong' }, (read) => {
        if (read.ok) resolve(this.#keep(read.seen))
        else reject(this.#errorOf(read.failure))
      })
    })
    for (const [i, key] of keys.entries()) {
      const one = all.then((seen) => seen[i] as Seen)
      this.#reads.set(nameOfKey(key), one)
    }
  }

  #keep(seen: readonly Seen[]): readonly Seen[] {
    if (!this.#isOver) for (const one of seen) this.#found.set(nameOfKey(one.key), one)
    return seen
  }

  #errorOf(failed: Failure): unknown {
    return this.signal.aborted ? this.signal.reason : errorOf(failed)
  }

  #assertOpen(): void {
    if (!this.#isOver) return
    const message = 'this transaction is over: tx is for use inside the callback only'
    throw errorOf(failure('closed', message))
  }
}

/** What a callback sees of its attempt, through one codec and prefix. */
export class TxView<V> implements Tx<V> {
  readonly #attempt: Attempt
  readonly #scope: Scope<V>

  constructor(attempt: Attempt, scope: Scope<V>) {
    this.#attempt = attempt
    this.#scope = scope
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
    const named = this.#scope.named(key)
    const [record] = await this.#attempt.read([this.#scope.whole(key)])
    return named.entry<T>(record)
  }

  async getMany<T extends V = V>(keys: readonly Key[]): Promise<(T | undefined)[]> {
    const named = keys.map((key) => this.#scope.named(key))
    const records = await this.#attempt.read(keys.map((key) => this.#scope.whole(key)))
    return records.map((record, i) => named[i]?.entry<T>(record)?.value)
  }

  put<T extends V>(key: Key, value: T, options?: { ttl?: number }): void {
    if (options !== undefined) checkNames(options, ['ttl'])
    const ttlMs = options?.ttl === undefined ? undefined : checkTtl(options.ttl)
    const bytes = checkValue(this.#scope.codec, value)
    this.#attempt.writes.put(this.#scope.whole(key), bytes, ttlMs)
  }

  delete(key: Key): void {
    this.#attempt.writes.delete(this.#scope.whole(key))
  }

  increment(key: Key, by = 1): void {
    this.#attempt.writes.increment(this.#scope.whole(key), checkStep(by))
  }

  require(lock: Fence): void {
    this.#attempt.require(lockCheck(this.#scope, checkFence(lock)))
  }

  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> }): Tx<W> {
    return new TxView(this.#attempt, this.#scope.within(prefix, options))
  }
}

type Write = Exclude<Step, { type: 'get' }>

/** What a transaction does to one key. */
interface Pending {
  /** The effect of all of it. */
  readonly write: Write
  /**
   * What is sent for it. An increment stays one, behind what it adds to: only so the record gets
   * the counter attribute.
   */
  readonly sent: readonly Write[]
}

/** A key as its transaction would leave it, given what is stored. */
export interface Overlay {
  /** What is stored does not matter. */
  readonly isWhole: boolean
  /** Throws not_a_number. */
  over(stored: ReadRecord | undefined): ReadRecord | undefined
}

/** What a transaction wrote so far: for each key the effect of all its writes. */
export class PendingWrites {
  readonly #byName = new Map<string, Pending>()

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
        this.#set({ ...before, value: sum(before, by) }, [before, { type: 'increment', key, by }])
        return
      case 'delete': {
        const value = sum(undefined, by)
        this.#set({ type: 'put', key, value }, [before, { type: 'increment', key, by }])
        return
      }
      case 'increment':
        this.#set({ type: 'increment', key, by: safe(before.by + by) })
        return
      default:
        this.#set({ type: 'increment', key, by })
    }
  }

  /** As it is now: later writes do not change it. Undefined: the key is not written. */
  of(key: Uint8Array): Overlay | undefined {
    const pending = this.#byName.get(nameOfKey(key))
    if (pending === undefined) return undefined
    const { write, sent } = pending
    switch (write.type) {
      case 'put': {
        const { value, ttlMs } = write
        const expiry = ttlMs === undefined ? {} : { expiresInMs: ttlMs }
        const more = sent.length === 1 ? {} : { attributes: COUNTER }
        return { isWhole: true, over: () => ({ value, revision: 0, ...expiry, ...more }) }
      }
      case 'delete':
        return { isWhole: true, over: () => undefined }
      default:
        return {
          isWhole: false,
          over: (stored) => {
            const value = sum(stored, write.by)
            return { ...stored, value, revision: 0, attributes: COUNTER }
          }
        }
    }
  }

  /** One write for each key, with the effect of all of them. */
  all(): readonly Write[] {
    return Array.from(this.#byName.values(), ({ write }) => write)
  }

  /** What the commit sends, in order. */
  get sent(): readonly Write[] {
    return [...this.#byName.values()].flatMap(({ sent }) => sent)
  }

  #set(write: Write, sent: readonly Write[] = [write]): void {
    this.#byName.set(nameOfKey(write.key), { write, sent })
  }
}

function sum(stored: Pick<ReadRecord, 'value' | 'attributes'> | undefined, by: number): Uint8Array {
  const before = stored === undefined ? 0 : integerIn(stored)
  if (before === undefined) throw errorOf(failure('not_a_number', CODES.not_a_number.advice))
  return utf8(String(safe(before + by)))
}

function safe(value: number): number {
  if (Number.isSafeInteger(value)) return value
  throw errorOf(failure('not_a_number', CODES.not_a_number.advice))
}
