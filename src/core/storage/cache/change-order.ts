import type { KeyRange } from '../../../base/platform/state-store.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import { SortedList } from '../structures/sorted-list.ts'
import type { Slot } from './record-cache.ts'

const isFrom =
  (bound: Uint8Array) =>
  ({ key }: Slot): boolean =>
    compareBytes(key, bound) >= 0

/** Unflushed changes in key order. They are sorted only when a range is read. */
export class ChangeOrder {
  /** The changes after the flush that has ended these. */
  successor: ChangeOrder | undefined
  readonly #sorted = new SortedList<Slot>()
  #unsorted: Slot[]

  constructor(slots: readonly Slot[] = []) {
    this.#unsorted = [...slots]
  }

  /** A slot may be added again. */
  add(slot: Slot): void {
    this.#unsorted.push(slot)
  }

  /** The slots of `range`, in its direction. */
  *within({ gte, lt, reverse = false }: KeyRange): Generator<Slot> {
    for (const slot of this.#unsorted) this.#sorted.insert(slot, isFrom(slot.key))
    this.#unsorted = []
    const isFromEnd = isFrom(reverse ? gte : lt)
    for (const slot of this.#sorted.from(isFrom(reverse ? lt : gte), reverse)) {
      if (isFromEnd(slot) !== reverse) return
      yield slot
    }
  }
}
