/** The latest items of a sequence. */
export class RecentItems<T> {
  /** The number of items that were ever added. */
  added = 0
  readonly #items: T[] = []
  readonly #capacity: number

  constructor(capacity: number) {
    this.#capacity = capacity
  }

  add(item: T): void {
    this.added++
    if (this.#items.push(item) > this.#capacity) this.#items.shift()
  }

  /** Newest first. */
  latest(limit: number): readonly T[] {
    return this.#items.toReversed().slice(0, limit)
  }
}
