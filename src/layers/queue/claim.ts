import { canonicalInteger } from '../../base/protocol/attributes.ts'
import { utf8 } from '../../base/protocol/bytes.ts'
import type { Check, Lock, Op, Tx } from '../../client/api.ts'
import { isTemporary } from '../../client/promises.ts'
import { attemptOf, TxView } from '../../client/transaction-attempt.ts'
import { jobKey, NO_BYTES, type Store } from './store.ts'

const ERROR_LENGTH_MAX = 2_000
const RETRY_MS = 100
const UNAVAILABLE_DELAY_MS = 30_000
const KEYS_OF_PENDING_JOB = ['pending', 'tries', 'error'] as const

/**
 * The writes of the worker that holds a job's lock. Each commits only while the lock is held and
 * the job is pending, so a job is completed once, or becomes a dead letter, but never both.
 */
export class Claim<T, V> {
  readonly id: Uint8Array
  readonly lock: Lock
  /** The encoded value. */
  readonly value: Uint8Array
  /** The number of this attempt. */
  readonly attempt: number
  readonly #store: Store<T, V>

  constructor(store: Store<T, V>, job: Pick<Claim<T, V>, 'id' | 'lock' | 'value' | 'attempt'>) {
    this.#store = store
    this.id = job.id
    this.lock = job.lock
    this.value = job.value
    this.attempt = job.attempt
  }

  /** Reads the job whose `lock` is held. Returns undefined if it is no longer pending. */
  static async read<T, V>(store: Store<T, V>, id: Uint8Array, lock: Lock) {
    const get = (kind: 'pending' | 'tries') =>
      store.raw.get(jobKey(kind, id), { signal: lock.signal })
    const [value, tries = NO_BYTES] = await Promise.all([get('pending'), get('tries')])
    const attempt = (canonicalInteger(tries) ?? 0) + 1
    return value && new Claim(store, { id, lock, value, attempt })
  }

  /**
   * Counts this attempt. It precedes the handler, or a job that crashes its worker would never
   * become a dead letter. Returns false if the job is not due after all.
   */
  begin(): Promise<boolean> {
    const count = this.#countWrite(this.attempt)
    return this.#write([count], { key: jobKey('delay', this.id), exists: false })
  }

  /** Takes back a first attempt whose handler was never called. */
  async undo(): Promise<void> {
    await this.#write([{ delete: jobKey('tries', this.id) }])
  }

  /** Completes the job without other writes. */
  async remove(): Promise<void> {
    await this.#write(KEYS_OF_PENDING_JOB.map((kind) => ({ delete: jobKey(kind, this.id) })))
  }

  /** If `run` rolls the transaction back, the job stays pending. */
  complete<R>(run: (tx: Tx<V>) => Promise<R> | R): Promise<{ result: R; isRolledBack: boolean }> {
    const complete = async (tx: Tx<V>) => {
      const own = TxView.rebase(tx, this.#store.namespace)
      for (const check of this.#checks) own.check(check)
      for (const kind of KEYS_OF_PENDING_JOB) own.delete(jobKey(kind, this.id))
      const result: R = await run(tx)
      return { result, isRolledBack: attemptOf(tx).isRolledBack }
    }
    return this.#store.kv.transaction(complete, { signal: this.lock.signal })
  }

  async postpone(error: string, delayMs: number): Promise<void> {
    await this.#write([this.#delayWrite(delayMs), this.#errorWrite(error)])
  }

  /**
   * Takes back this attempt if the queue's partition refuses ordinary writes, and returns whether
   * it did. Otherwise a low disk would turn every job that stores a result into a dead letter.
   */
  async postponeIfUnavailable(): Promise<boolean> {
    try {
      const ops = [this.#countWrite(this.attempt)]
      await this.#store.raw.txn({ if: this.#checks, ops }, { signal: this.lock.signal })
      return false
    } catch (error) {
      if (!isTemporary(error)) throw error
      await this.#write([
        this.#delayWrite(UNAVAILABLE_DELAY_MS),
        this.#countWrite(this.attempt - 1)
      ])
      return true
    }
  }

  async moveToDeadLetters(error: string): Promise<void> {
    await this.#write([
      { delete: jobKey('pending', this.id) },
      { delete: jobKey('tries', this.id) },
      { put: jobKey('dead', this.id), value: this.value },
      this.#errorWrite(error)
    ])
  }

  get #checks(): readonly Check<Uint8Array>[] {
    const key = jobKey('pending', this.id)
    return [
      { lock: key, token: this.lock.token },
      { key, exists: true }
    ]
  }

  #countWrite(attempts: number): Op<Uint8Array> {
    return { put: jobKey('tries', this.id), value: utf8(String(attempts)) }
  }

  #delayWrite(delayMs: number): Op<Uint8Array> {
    return { put: jobKey('delay', this.id), value: NO_BYTES, ttl: Math.max(1, delayMs) }
  }

  #errorWrite(error: string): Op<Uint8Array> {
    const text = error.slice(0, ERROR_LENGTH_MAX).toWellFormed()
    return { put: jobKey('error', this.id), value: utf8(text) }
  }

  /** Repeats the write for as long as the lock is held, so it must be idempotent. */
  async #write(ops: readonly Op<Uint8Array>[], ...checks: Check<Uint8Array>[]): Promise<boolean> {
    const { raw } = this.#store
    const { signal } = this.lock
    const options = { signal, allowLowDisk: true }
    for (;;) {
      try {
        return (await raw.txn({ if: [...this.#checks, ...checks], ops }, options)).committed
      } catch (error) {
        if (!isTemporary(error)) throw error
        await raw.runtime.sleep(RETRY_MS, { signal })
      }
    }
  }
}
