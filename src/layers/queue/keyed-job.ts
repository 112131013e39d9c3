import { utf8 } from '../../base/protocol/bytes.ts'
import { JOB_KEYS } from '../../base/protocol/queue.ts'
import type { Tx } from '../../client/api.ts'
import type { Extension } from '../../client/transaction-attempt.ts'
import { idText } from './names.ts'
import { jobKey } from './store.ts'

const KEYS_OF_CANCELLED_JOB = ['pending', 'delay', 'tries', 'error', 'crash'] as const

/**
 * The `key` of a job, within one attempt of a transaction. Its index entry counts only while the
 * job that it names is pending, because workers of earlier releases do not delete it.
 */
export class KeyedJob implements Extension {
  readonly #tx: Tx<Uint8Array>
  readonly #entry: string
  /** Each call must see the writes of the one before. */
  #lastCall: Promise<unknown> = Promise.resolve()

  /** `tx` has the prefix of the queue. */
  constructor(tx: Tx<Uint8Array>, encodedKey: string) {
    this.#tx = tx
    this.#entry = JOB_KEYS.key + encodedKey
  }

  /** Resolves with the id of the job that has the key. If none does, `add` supplies one. */
  addIfAbsent(add: () => string): Promise<string> {
    return this.#withHolder((holder) => {
      if (holder !== undefined) return idText(holder)
      const id = add()
      this.#tx.put(this.#entry, utf8(id))
      return id
    })
  }

  cancel(): Promise<boolean> {
    return this.#withHolder((holder) => {
      if (holder === undefined) return false
      for (const kind of KEYS_OF_CANCELLED_JOB) this.#tx.delete(jobKey(kind, holder))
      this.#tx.delete(this.#entry)
      return true
    })
  }

  async finish(): Promise<void> {
    await this.#lastCall
  }

  #withHolder<R>(use: (id: Uint8Array | undefined) => R): Promise<R> {
    const call = this.#lastCall.then(async () => {
      const id = await this.#tx.get(this.#entry)
      const job = id && (await this.#tx.get(jobKey('pending', id)))
      return use(job && id)
    })
    this.#lastCall = call
    // The caller need not await the call, because its failure also fails `finish`.
    void Promise.allSettled([call])
    return call
  }
}
