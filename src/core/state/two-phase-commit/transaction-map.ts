import { TransientMap } from '../../../base/platform/transient-map.ts'
import type { TransactionId } from '../../../base/protocol/commit/transaction.ts'
import { transactionName } from '../rows/row-keys.ts'

/**
 * Items by their transaction, in insertion order. An item is stored under its sequence number,
 * which is much cheaper to look up than a name. Only if another session has that number is the name
 * used.
 */
export class TransactionMap<T> {
  readonly #idOf: (item: T) => TransactionId
  readonly #items = new TransientMap<number | string, T>()
  #named = 0

  constructor(idOf: (item: T) => TransactionId) {
    this.#idOf = idOf
  }

  get size(): number {
    return this.#items.size
  }

  get(id: TransactionId): T | undefined {
    return this.#byNumber(id) ?? this.#byName(id)
  }

  /** Adds the item, or replaces that of the same transaction. */
  set(item: T): void {
    const id = this.#idOf(item)
    const isTaken = this.#items.has(id.seq) && this.#byNumber(id) === undefined
    const isNamed = this.#byName(id) !== undefined
    if (isTaken && !isNamed) this.#named++
    this.#items.set(isTaken || isNamed ? transactionName(id) : id.seq, item)
  }

  delete(id: TransactionId): boolean {
    if (this.#byNumber(id) !== undefined) return this.#items.delete(id.seq)
    if (this.#byName(id) === undefined) return false
    this.#named--
    return this.#items.delete(transactionName(id))
  }

  /** A copy. */
  values(): T[] {
    return this.#items.values()
  }

  #byNumber({ session, seq }: TransactionId): T | undefined {
    const item = this.#items.get(seq)
    return item !== undefined && this.#idOf(item).session === session ? item : undefined
  }

  #byName(id: TransactionId): T | undefined {
    return this.#named === 0 ? undefined : this.#items.get(transactionName(id))
  }
}
