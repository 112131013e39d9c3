import { equalBytes, utf8 } from '../../base/protocol/bytes.ts'
import { losslessText } from '../../base/protocol/encoding/lossless-text.ts'
import { JOB_KEYS } from '../../base/protocol/queue/jobs.ts'
import type { Check, Tx } from '../../client/api/api.ts'
import type { Entry } from '../../client/api/key-api.ts'
import { keyPart } from '../../client/calls/arguments.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { attemptOf, TxView } from '../../client/transactions/transaction-attempt.ts'
import { encodedKeyOf } from './names.ts'
import { jobKey, type Store } from './store.ts'

/**
 * How long a rerun is delayed at a time while its predecessor is pending. The end of that job
 * deletes the delay, unless a worker of an earlier release ends it.
 */
export const BLOCKED_MS = 10_000

export interface JobWriter {
  /** Writes a new job, and returns its id. */
  add(predecessor?: Uint8Array): string
  /** Gives the new value to an existing job. */
  update(id: Uint8Array): void
}

/**
 * The `key` of a job, within one attempt of a transaction. Its index entry counts only while the
 * job that it names is pending, because workers of earlier releases do not delete it.
 *
 * A rerun is an ordinary pending job, so that no worker can lose it. It takes over the index entry,
 * and does not begin while its predecessor is pending.
 */
export class KeyedJob {
  readonly #tx: Tx<Uint8Array>
  readonly #entry: string
  /** Each call must see the writes of the one before. */
  #lastCall: Promise<unknown> = Promise.resolve()

  /** `tx` has the prefix of the queue. */
  constructor(tx: Tx<Uint8Array>, encodedKey: string) {
    this.#tx = tx
    this.#entry = JOB_KEYS.key + encodedKey
  }

  static of<T, V, W>({ namespace }: Store<T, V>, tx: Tx<W>, encodedKey: string): KeyedJob {
    const owner = nameOfKey(namespace.fullKey(JOB_KEYS.key + encodedKey))
    return attemptOf(tx).extend(owner, () => new KeyedJob(TxView.rebase(tx, namespace), encodedKey))
  }

  /** Resolves with the id of the job that has the key. If none does, `add` supplies one. */
  addIfAbsent(add: () => string): Promise<string> {
    return this.#withHolder((holder) => (holder ? losslessText(holder) : this.#assign(add())))
  }

  /** Resolves with the id of a job that has the key and has not begun. */
  rerun(writer: JobWriter): Promise<string> {
    return this.#withHolder(async (holder) => {
      const hasBegun = holder && (await this.#tx.get(jobKey('tries', holder)))
      if (holder === undefined || hasBegun) return this.#assign(writer.add(holder))
      writer.update(holder)
      return losslessText(holder)
    })
  }

  /** A dead letter gets its key back, unless a newer job has it. */
  async retry(id: string): Promise<void> {
    // A handler may have used the id as an idempotency key, so `rerun` must not change the value.
    this.#tx.put(JOB_KEYS.tries + id, utf8('0'))
    await this.addIfAbsent(() => id)
  }

  cancel(): Promise<boolean> {
    return this.#withHolder(async (holder) => {
      if (holder === undefined) return false
      const predecessor = await this.#remove(holder)
      const isBlocked = predecessor && (await this.#tx.get(jobKey('pending', predecessor)))
      if (isBlocked) await this.#remove(predecessor)
      this.#tx.delete(this.#entry)
      return true
    })
  }

  /** Returns the job's predecessor. Deleting absent keys would let a transaction cancel fewer. */
  async #remove(id: Uint8Array): Promise<Uint8Array | undefined> {
    const get = (kind: 'tries' | 'after') => this.#tx.get(jobKey(kind, id))
    const [tries, predecessor] = await Promise.all([get('tries'), get('after')])
    const kinds: (keyof typeof JOB_KEYS)[] = ['pending', 'delay', 'trace']
    if (tries) kinds.push('tries', 'error', 'crash')
    if (predecessor) kinds.push('after')
    for (const kind of kinds) this.#tx.delete(jobKey(kind, id))
    return predecessor
  }

  #assign(id: string): string {
    this.#tx.put(this.#entry, keyPart(id))
    return id
  }

  #withHolder<R>(use: (id: Uint8Array | undefined) => R | Promise<R>): Promise<R> {
    const { work } = attemptOf(this.#tx)
    const run = async (): Promise<R> => {
      const id = await this.#tx.get(this.#entry)
      const job = id && (await this.#tx.get(jobKey('pending', id)))
      return await use(job && id)
    }
    const call = this.#lastCall.then(() => work.layerCalls.track(run))
    this.#lastCall = call
    // The caller need not await the call, so its failure always fails the transaction.
    work.track(call.catch((error) => work.fail(error)))
    return call
  }
}

/** The keys to delete when a job ends, for as long as the checks hold. */
export interface KeyRelease {
  readonly checks: readonly Check<Uint8Array>[]
  readonly keys: readonly Uint8Array[]
}

/** The end of a job frees its key, or unblocks the rerun that has taken the key over. */
export async function readKeyRelease(
  id: Uint8Array,
  getEntry: (key: Uint8Array) => Promise<Entry<Uint8Array> | undefined>
): Promise<KeyRelease> {
  const encodedKey = encodedKeyOf(losslessText(id))
  if (encodedKey === undefined) return { checks: [], keys: [] }
  const checks: Check<Uint8Array>[] = []
  const keys = [jobKey('after', id)]
  /** Deletes `key` if it names this job. Otherwise returns what it names. */
  const release = async (key: Uint8Array): Promise<Uint8Array | undefined> => {
    const holder = await getEntry(key)
    checks.push(holder ? { key, revision: holder.revision } : { key, exists: false })
    if (!(holder && equalBytes(holder.value, id))) return holder?.value
    keys.push(key)
    return undefined
  }
  const successor = await release(keyPart(JOB_KEYS.key + encodedKey))
  if (successor !== undefined) await release(jobKey('delay', successor))
  return { checks, keys }
}
