/** Only `TimerQueue` writes these fields. */
export interface TimerEntry {
  at: number
  /** The index in the heap; -1 if not queued. */
  slot: number
}

/** A binary min-heap by time, whose entries can be rescheduled and removed. */
export class TimerQueue<T extends TimerEntry> {
  readonly #heap: T[] = []

  /** The earliest time; Infinity if the queue is empty. */
  get next(): number {
    return this.#heap[0]?.at ?? Number.POSITIVE_INFINITY
  }

  set(item: T, at: number): void {
    item.at = at
    this.#place(item, item.slot < 0 ? this.#heap.length : item.slot)
  }

  remove(item: T): void {
    const { slot } = item
    if (slot < 0) return
    item.slot = -1
    const last = this.#heap.pop() as T
    if (last !== item) this.#place(last, slot)
  }

  take(now: number): T | undefined {
    const first = this.#heap[0]
    if (first === undefined || first.at > now) return undefined
    this.remove(first)
    return first
  }

  /** Stores the item in `slot`, and moves it up or down from there. */
  #place(item: T, slot: number): void {
    const heap = this.#heap
    this.#store(item, slot)
    while (item.slot > 0 && item.at < (heap[(item.slot - 1) >> 1] as T).at)
      this.#swap(heap[(item.slot - 1) >> 1] as T, item)
    for (let left = heap[item.slot * 2 + 1]; left !== undefined; left = heap[item.slot * 2 + 1]) {
      const right = heap[left.slot + 1]
      const child = right !== undefined && right.at < left.at ? right : left
      if (item.at <= child.at) return
      this.#swap(item, child)
    }
  }

  #swap(upper: T, lower: T): void {
    const { slot } = upper
    this.#store(upper, lower.slot)
    this.#store(lower, slot)
  }

  #store(item: T, slot: number): void {
    this.#heap[slot] = item
    item.slot = slot
  }
}
