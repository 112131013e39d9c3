import { indexOfFirst } from '../../base/platform/binary-search.ts'
import { compareKeys, type KeyText, type LockOrder } from './queries.ts'

/** A sorted list that keeps only the `limit` smallest items. */
export class FirstItems<T> {
  readonly items: T[] = []
  readonly #limit: number
  readonly #compare: (a: T, b: T) => number

  constructor(limit: number, compare: (a: T, b: T) => number) {
    this.#limit = limit
    this.#compare = compare
  }

  /** The largest item, once the list is full. Larger items are then ignored. */
  get bound(): T | undefined {
    return this.items[this.#limit - 1]
  }

  /** If there already is an equal item, returns that and adds nothing. */
  add(item: T): T | undefined {
    const { items, bound } = this
    if (bound !== undefined && this.#compare(item, bound) > 0) return undefined
    const at = indexOfFirst(items, (other) => this.#compare(other, item) >= 0)
    if (at < items.length && this.#compare(items[at] as T, item) === 0) return items[at]
    items.splice(at, 0, item)
    if (items.length > this.#limit) items.pop()
    return undefined
  }
}

export const byKey = (a: { readonly key: KeyText }, b: { readonly key: KeyText }): number =>
  compareKeys(a.key, b.key)

interface RankedLock {
  readonly key: KeyText
  readonly waiterCount: number
  readonly holders: readonly { readonly since: number }[]
}

const byAge = (a: RankedLock, b: RankedLock): number =>
  (a.holders[0]?.since ?? 0) - (b.holders[0]?.since ?? 0) || byKey(a, b)

export const LOCK_ORDERS: Readonly<Record<LockOrder, (a: RankedLock, b: RankedLock) => number>> = {
  key: byKey,
  age: byAge,
  waiters: (a, b) => b.waiterCount - a.waiterCount || byAge(a, b)
}
