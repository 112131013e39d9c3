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
    if (item.slot < 0) {
      item.slot = this.#heap.length
      this.#heap.push(item)
    }
    this.#siftUp(item)
    this.#siftDown(item)
  }

  remove(item: T): void {
    const { slot } = item
    if (slot < 0) return
    item.slot = -1
    const last = this.#heap.pop() as T
    if (last === item) return
    this.#store(last, slot)
    this.#siftUp(last)
    this.#siftDown(last)
  }

  take(now: number): T | undefined {
    const first = this.#heap[0]
    if (first === undefined || first.at > now) return undefined
    this.remove(first)
    return first
  }

  #siftUp(item: T): void {
    while (item.slot > 0) {
      const parent = this.#heap[(item.slot - 1) >> 1] as T
      if (parent.at <= item.at) return
      this.#swap(parent, item)
    }
  }

  #siftDown(item: T): void {
    for (;;) {
      const left = this.#heap[item.slot * 2 + 1]
      if (left === undefined) return
      const right = this.#heap[item.slot * 2 + 2]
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
