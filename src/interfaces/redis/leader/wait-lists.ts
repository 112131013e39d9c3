import type { ByteString } from '../../../client/redis/reply.ts'

const NONE: readonly never[] = []

/** For each stored key, the requests that wait for it, in the order of `since`. */
export class WaitLists<Waiter extends { readonly since: number }> {
  readonly #byKey = new Map<ByteString, Waiter[]>()
  readonly #keysOf = new Map<Waiter, ReadonlySet<ByteString>>()

  get size(): number {
    return this.#keysOf.size
  }

  all(): Iterable<Waiter> {
    return this.#keysOf.keys()
  }

  /** The returned list changes when a waiter is added or removed. */
  of(key: ByteString): readonly Waiter[] {
    return this.#byKey.get(key) ?? NONE
  }

  add(waiter: Waiter, keys: Iterable<ByteString>): void {
    const distinct = new Set(keys)
    this.#keysOf.set(waiter, distinct)
    for (const key of distinct) {
      const list = this.#byKey.getOrInsert(key, [])
      list.splice(list.findLastIndex(({ since }) => since <= waiter.since) + 1, 0, waiter)
    }
  }

  remove(waiter: Waiter): void {
    for (const key of this.#keysOf.get(waiter) ?? NONE) {
      const list = this.#byKey.get(key) ?? []
      list.splice(list.indexOf(waiter), 1)
      if (list.length === 0) this.#byKey.delete(key)
    }
    this.#keysOf.delete(waiter)
  }
}
