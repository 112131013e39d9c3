import { canonicalInteger } from '../../base/protocol/attributes.ts'
import { equalBytes, utf8 } from '../../base/protocol/bytes.ts'
import { JOB_KEYS } from '../../base/protocol/queue.ts'
import type { Check, Lock, Op, Tx } from '../../client/api.ts'
import type { Entry } from '../../client/key-api.ts'
import { isTemporary } from '../../client/promises.ts'
import { attemptOf, TxView } from '../../client/transaction-attempt.ts'
import { stackOf, summaryOf } from './failures.ts'
import type { AttemptHistory } from './isolation.ts'
import { encodedKeyOf, idText } from './names.ts'
import { jobKey, NO_BYTES, type Store } from './store.ts'

const RETRY_MS = 100
const UNAVAILABLE_DELAY_MS = 30_000
/** Workers of earlier releases do not delete the count of crashes. */
const CRASH_TTL_MS = 7 * 24 * 3_600_000

type Put = Extract<Op<Uint8Array>, { put: unknown }>
type Removal = Extract<Op<Uint8Array>, { delete: unknown }>

interface StoredJob extends AttemptHistory {
  readonly id: Uint8Array
  readonly value: Uint8Array
  readonly lastError: Uint8Array
  /** The index entry of the job's key, if that names this job. */
  readonly keyEntry: Uint8Array | undefined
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

  constructor(store: Store<T, V>, lock: Lock, stored: StoredJob) {
    this.#store = store
    this.lock = lock
    this.stored = stored
    this.job = { id: idText(stored.id), attempt: stored.attempt }
  }

  /** Reads the job whose `lock` is held. Returns undefined if it is no longer pending. */
  static async read<T, V>(store: Store<T, V>, id: Uint8Array, lock: Lock) {
    const options = { signal: lock.signal, consistency: 'strong' } as const
    const get = (kind: keyof typeof JOB_KEYS) => store.raw.getEntry(jobKey(kind, id), options)
    const key = encodedKeyOf(idText(id))
    const [pending, tries, holder] = await Promise.all([
      get('pending'),
      get('tries'),
      key === undefined ? undefined : store.raw.getEntry(JOB_KEYS.key + key, options)
    ])
    if (pending === undefined) return undefined
    const begun = countIn(tries)
    const [error, crash] = begun === 0 ? [] : await Promise.all([get('error'), get('crash')])
    // An attempt writes `tries` when it begins, and `error` when it ends.
    const hasCrashed = begun > 0 && (tries?.revision ?? 0) > (error?.revision ?? 0)
    return new Claim(store, lock, {
      id,
      value: pending.value,
      attempt: begun + 1,
      crashes: countIn(crash) + Number(hasCrashed),
      lastError: error?.value ?? NO_BYTES,
      keyEntry: holder && equalBytes(holder.value, id) ? holder.keyBytes : undefined
    })
  }

  /** Throws UndecodableError. */
  decode(): T {
    const { id, value } = this.stored
    return this.#store.values.decoderFor(id).lazyEntry({ value, revision: 0 }).value
  }

  /**
   * Counts this attempt. It precedes the handler, or a job that crashes its worker would never
   * become a dead letter. Returns false if the job is not due after all.
   */
  begin(): Promise<boolean> {
    const { attempt, crashes } = this.stored
    const counts = [this.#put('tries', attempt)]
    if (crashes > 0) counts.push({ ...this.#put('crash', crashes), ttl: CRASH_TTL_MS })
    return this.#write(counts, { key: this.#key('delay'), exists: false })
  }

  /** Takes back this attempt. */
  async undo(): Promise<void> {
    await this.#write(this.#undoWrites)
  }

  /** Completes the job without other writes. */
  async remove(): Promise<void> {
    await this.#write([...this.#removals, { delete: this.#key('error') }])
  }

  /** If `run` rolls the transaction back, the job stays pending. */
  complete<R>(run: (tx: Tx<V>) => Promise<R> | R): Promise<{ result: R; isRolledBack: boolean }> {
    const complete = async (tx: Tx<V>) => {
      const own = TxView.rebase(tx, this.#store.namespace)
      for (const check of this.#checks) own.check(check)
      for (const removal of this.#removals) own.delete(removal.delete)
      own.delete(this.#key('error'))
      const result: R = await run(tx)
      return { result, isRolledBack: attemptOf(tx).isRolledBack }
    }
    return this.#store.kv.transaction(complete, { signal: this.lock.signal })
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
    return this.#write([
      ...this.#removals,
      { put: this.#key('dead'), value: this.stored.value },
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
    const { keyEntry } = this.stored
    const keys = [this.#key('pending'), this.#key('tries'), ...(keyEntry ? [keyEntry] : [])]
    return [...keys.map((key) => ({ delete: key })), ...this.#crashRemoval]
  }

  get #crashRemoval(): readonly Removal[] {
    return this.stored.crashes > 0 ? [{ delete: this.#key('crash') }] : []
  }

  /** The error is written again, so that the next worker does not assume a crash. */
  get #undoWrites(): readonly Op<Uint8Array>[] {
    const { attempt, lastError } = this.stored
    if (attempt === 1) return [{ delete: this.#key('tries') }]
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

  /** Repeats the write for as long as the lock is held, so it must be idempotent. */
  async #write(ops: readonly Op<Uint8Array>[], ...checks: Check<Uint8Array>[]): Promise<boolean> {
    const { signal } = this.lock
    const options = { signal, allowsLowDisk: true }
    for (;;) {
      try {
        return await this.#store.write([...this.#checks, ...checks], ops, options)
      } catch (error) {
        if (!isTemporary(error)) throw error
        await this.#store.kv.runtime.sleep(RETRY_MS, { signal })
      }
    }
  }
}

const countIn = (entry: Entry<Uint8Array> | undefined): number =>
  canonicalInteger(entry?.value ?? NO_BYTES) ?? 0
