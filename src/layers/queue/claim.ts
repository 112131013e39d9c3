import { NO_BYTES, utf8 } from '../../base/protocol/bytes.ts'
import { losslessText } from '../../base/protocol/encoding/lossless-text.ts'
import type { JOB_KEYS } from '../../base/protocol/queue/jobs.ts'
import type { Check, Lock, Op, Tx } from '../../client/api/api.ts'
import type { Entry } from '../../client/api/key-api.ts'
import { refuseInTransaction } from '../../client/calls/enclosing.ts'
import { isTemporary } from '../../client/calls/promises.ts'
import { attemptOf, TxView } from '../../client/transactions/transaction-attempt.ts'
import { stackOf, summaryOf } from './failures.ts'
import type { AttemptHistory } from './isolation.ts'
import { BLOCKED_MS, type KeyRelease, readKeyRelease } from './keyed-job.ts'
import { encodedKeyOf } from './names.ts'
import { countIn, hasOpenAttempt, jobKey, type Store } from './store.ts'
import { runInTraceContext } from './trace-context.ts'

const RETRY_MS = 100
const UNAVAILABLE_DELAY_MS = 30_000
/** Workers of earlier releases do not delete the count of crashes. */
const CRASH_TTL_MS = 7 * 24 * 3_600_000

type Put = Extract<Op<Uint8Array>, { put: unknown }>
type Removal = Extract<Op<Uint8Array>, { delete: unknown }>

interface StoredJob extends AttemptHistory {
  readonly id: Uint8Array
  readonly hasKey: boolean
  readonly pending: Entry<Uint8Array>
  readonly trace: Entry<Uint8Array> | undefined
  readonly lastError: Uint8Array
  /** The job that must end before this one begins. */
  readonly predecessor: Uint8Array | undefined
  readonly release: KeyRelease
}

/**
 * The writes of the worker that holds a job's lock. Each commits only while the lock is held and
 * the job is pending, so a job is completed once, or becomes a dead letter, but never both.
 */
export class Claim<T, V> {
  readonly lock: Lock
  readonly stored: StoredJob
  readonly job: { readonly id: string; readonly attempt: number }
  readonly #store: Store<T, V>
  /** An `add` with `rerun` can replace it until the job begins. */
  #content: Pick<StoredJob, 'pending' | 'trace'>

  constructor(store: Store<T, V>, lock: Lock, stored: StoredJob) {
    this.#store = store
    this.lock = lock
    this.stored = stored
    this.#content = stored
    this.job = { id: losslessText(stored.id), attempt: stored.attempt }
  }

  /** Reads the job whose `lock` is held. Returns undefined if it is no longer pending. */
  static async read<T, V>(store: Store<T, V>, id: Uint8Array, lock: Lock) {
    const options = { signal: lock.signal, consistency: 'strong' } as const
    const get = (kind: keyof typeof JOB_KEYS) => store.raw.getEntry(jobKey(kind, id), options)
    const hasKey = encodedKeyOf(losslessText(id)) !== undefined
    const [pending, tries, trace, after, release] = await Promise.all([
      get('pending'),
      get('tries'),
      store.telemetry && get('trace'),
      hasKey ? get('after') : undefined,
      readKeyRelease(id, (key) => store.raw.getEntry(key, options))
    ])
    if (pending === undefined) return undefined
    const begun = countIn(tries)
    const [error, crash] = begun === 0 ? [] : await Promise.all([get('error'), get('crash')])
    const hasCrashed = hasOpenAttempt(tries, error)
    return new Claim(store, lock, {
      id,
      hasKey,
      pending,
      trace,
      attempt: begun + 1,
      crashes: countIn(crash) + Number(hasCrashed),
      lastError: error?.value ?? NO_BYTES,
      predecessor: begun === 0 ? after?.value : undefined,
      release
    })
  }

  /** Throws UndecodableError. */
  decode(): T {
    const { value } = this.#content.pending
    return this.#store.values.decoderFor(this.stored.id).lazyEntry({ value, revision: 0 }).value
  }

  inTraceContext(run: () => unknown): unknown {
    const { telemetry } = this.#store
    const trace = this.#content.trace?.value ?? NO_BYTES
    return telemetry === undefined ? run() : runInTraceContext(telemetry, trace, run)
  }

  /** Delays a rerun whose predecessor is still pending, and returns whether it did. */
  async postponeIfBlocked(): Promise<boolean> {
    const { predecessor } = this.stored
    if (predecessor === undefined) return false
    const delay = { put: this.#key('delay'), value: predecessor, ttl: BLOCKED_MS }
    return await this.#write([delay], { key: jobKey('pending', predecessor), exists: true })
  }

  /**
   * Counts this attempt. It precedes the handler, or a job that crashes its worker would never
   * become a dead letter. Returns false if the job is not due after all.
   */
  async begin(): Promise<boolean> {
    const { attempt, crashes, hasKey, pending: read } = this.stored
    const counts = [this.#put('tries', attempt)]
    if (crashes > 0) counts.push({ ...this.#put('crash', crashes), ttl: CRASH_TTL_MS })
    const isDue = { key: this.#key('delay'), exists: false }
    if (!hasKey) return await this.#write(counts, isDue)
    const isUnchanged = { key: this.#key('pending'), revision: read.revision }
    if (await this.#write(counts, isDue, isUnchanged)) return true
    // Reading first and checking again would never start a job whose value changes all the time.
    if (!(await this.#write(counts, isDue))) return false
    const [pending, trace] = await Promise.all(
      [this.#key('pending'), this.#key('trace')].map(this.#get)
    )
    if (pending !== undefined) this.#content = { pending, trace }
    return pending !== undefined
  }

  /** Takes back this attempt. */
  async undo(): Promise<void> {
    await this.#write(this.#undoWrites)
  }

  /** Completes the job without other writes. */
  async remove(): Promise<void> {
    await this.#end(this.#completion)
  }

  /** If `run` rolls the transaction back, the job stays pending. */
  async complete<R>(
    run: (tx: Tx<V>) => Promise<R> | R
  ): Promise<{ result: R; isRolledBack: boolean }> {
    // The worker must know whether the job has ended, which only its own commit can tell.
    refuseInTransaction(this.#store.client.context, 'job.complete')
    const complete = async (tx: Tx<V>) => {
      const own = TxView.rebase(tx, this.#store.namespace)
      for (const check of this.#checks) own.check(check)
      const { keys } = await readKeyRelease(this.stored.id, (key) => own.getEntry(key))
      for (const key of keys) own.delete(key)
      for (const removal of this.#completion) own.delete(removal.delete)
      const result: R = await run(tx)
      return { result, attempt: attemptOf(tx) }
    }
    const { signal } = this.lock
    const { result, attempt } = await this.#store.kv.transaction(complete, { signal })
    return { result, isRolledBack: attempt.isRolledBack }
  }

  async postpone(error: unknown, delayMs: number): Promise<void> {
    const writes = [this.#delayWrite(delayMs), this.#put('error', summaryOf(error))]
    await this.#write([...writes, ...this.#crashRemoval])
  }

  /**
   * Takes back this attempt if the queue's partition refuses ordinary writes, and returns whether
   * it did. Otherwise a low disk would turn every job that stores a result into a dead letter.
   */
  async postponeIfUnavailable(): Promise<boolean> {
    try {
      const ops = [this.#put('tries', this.stored.attempt)]
      await this.#store.write(this.#checks, ops, { signal: this.lock.signal, allowsLowDisk: false })
      return false
    } catch (error) {
      if (!isTemporary(error)) throw error
      await this.#write([this.#delayWrite(UNAVAILABLE_DELAY_MS), ...this.#undoWrites])
      return true
    }
  }

  /** Returns false if the job is no longer this worker's. */
  moveToDeadLetters(error: unknown): Promise<boolean> {
    const stack = stackOf(error)
    return this.#end([
      ...this.#removals,
      { put: this.#key('dead'), value: this.#content.pending.value },
      this.#put('error', summaryOf(error)),
      ...(stack === undefined ? [] : [this.#put('stack', stack)])
    ])
  }

  get #checks(): readonly Check<Uint8Array>[] {
    const key = this.#key('pending')
    return [
      { lock: key, token: this.lock.token },
      { key, exists: true }
    ]
  }

  /** Deletes the keys that only a pending job has. */
  get #removals(): readonly Removal[] {
    const keys = [this.#key('pending'), this.#key('tries')]
    return [...keys.map((key) => ({ delete: key })), ...this.#crashRemoval]
  }

  get #completion(): readonly Removal[] {
    return [...this.#removals, { delete: this.#key('error') }, { delete: this.#key('trace') }]
  }

  get #crashRemoval(): readonly Removal[] {
    return this.stored.crashes > 0 ? [{ delete: this.#key('crash') }] : []
  }

  /** The error is written again, so that the next worker does not assume a crash. */
  get #undoWrites(): readonly Op<Uint8Array>[] {
    const { attempt, lastError, hasKey } = this.stored
    // A handler may have used the id as an idempotency key, so `rerun` must not change the value.
    if (attempt === 1) return [hasKey ? this.#put('tries', 0) : { delete: this.#key('tries') }]
    return [this.#put('tries', attempt - 1), { put: this.#key('error'), value: lastError }]
  }

  #key(kind: keyof typeof JOB_KEYS): Uint8Array {
    return jobKey(kind, this.stored.id)
  }

  #put(kind: keyof typeof JOB_KEYS, text: string | number): Put {
    return { put: this.#key(kind), value: utf8(String(text)) }
  }

  #delayWrite(delayMs: number): Put {
    return { ...this.#put('delay', ''), ttl: Math.max(1, delayMs) }
  }

  /** Writes `ops`, which remove the job, and releases its key. A rerun may be added meanwhile. */
  async #end(ops: readonly Op<Uint8Array>[]): Promise<boolean> {
    let { release } = this.stored
    for (;;) {
      const removals = release.keys.map((key) => ({ delete: key }))
      if (await this.#write([...ops, ...removals], ...release.checks)) return true
      const isStillOwn = this.stored.hasKey && (await this.#write([]))
      if (!isStillOwn) return false
      release = await readKeyRelease(this.stored.id, this.#get)
    }
  }

  readonly #get = (key: Uint8Array): Promise<Entry<Uint8Array> | undefined> =>
    this.#retry((signal) => this.#store.read(key, signal))

  #write(ops: readonly Op<Uint8Array>[], ...checks: Check<Uint8Array>[]): Promise<boolean> {
    const all = [...this.#checks, ...checks]
    return this.#retry((signal) => this.#store.write(all, ops, { signal, allowsLowDisk: true }))
  }

  /** Repeats `call` for as long as the lock is held, so it must be idempotent. */
  async #retry<R>(call: (signal: AbortSignal) => Promise<R>): Promise<R> {
    const { signal } = this.lock
    for (;;) {
      try {
        return await call(signal)
      } catch (error) {
        if (!isTemporary(error)) throw error
        await this.#store.kv.runtime.sleep(RETRY_MS, { signal })
      }
    }
  }
}
