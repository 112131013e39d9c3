import { type KeyRange, PAGE_BYTES } from '../../../base/platform/state-store.ts'
import { compareBytes, equalBytes } from '../../../base/protocol/bytes.ts'
import { OffloadedRow } from '../values/offloaded-row.ts'
import type { Slot } from './record-cache.ts'

/** A key without its group prefix, and its new value, which is undefined for a delete. */
export type Change = readonly [key: Uint8Array, value: Uint8Array | undefined]

export interface FirstChanges {
  /** In the direction of the range. */
  readonly changes: readonly Change[]
  /** The key of the last of them, if the range has further changes. */
  readonly last: Uint8Array | undefined
}

/** Up to this many new slots are inserted one by one, which is faster than sorting all. */
const INSERTS_MAX = 128
const NO_KEYS: readonly Uint8Array[] = []

/** One group's unflushed changes in key order. They are sorted only when a range is read. */
export class ChangeOrder {
  /** The changes after the flush that has ended these. */
  successor: ChangeOrder | undefined
  #sorted: Slot[] = []
  #unsorted: Slot[]
  readonly #valueOf: (slot: Slot) => Uint8Array | undefined

  constructor(read: (slot: Slot) => Uint8Array | undefined, slots: readonly Slot[] = []) {
    this.#valueOf = read
    this.#unsorted = [...slots]
  }

  /** A slot may be added again. */
  add(slot: Slot): void {
    this.#unsorted.push(slot)
  }

  /**
   * Call when a flush has ended. Returns the successor, which begins with the remaining `slots`.
   */
  continueWith(slots: readonly Slot[]): ChangeOrder {
    this.successor = new ChangeOrder(this.#valueOf, slots)
    return this.successor
  }

  /**
   * A copy of the first changes in `range`, up to the first of the two limits, or up to a page of
   * offloaded rows. Throws DiskFault.
   */
  first({ gte, lt, reverse }: KeyRange, putsMax: number, deletesMax: number): FirstChanges {
    this.#sort()
    const [from, to] = [this.#countBelow(gte), this.#countBelow(lt)]
    const step = reverse ? -1 : 1
    const changes: Change[] = []
    let puts = 0
    let loadedBytes = 0
    for (let at = reverse ? to - 1 : from; at >= from && at < to; at += step) {
      const slot = this.#sorted[at] as Slot
      const hasEffect = slot.value !== undefined || slot.mayBeStored
      if (!hasEffect || slot === this.#sorted[at - step]) continue
      if (puts === putsMax || changes.length - puts === deletesMax || loadedBytes >= PAGE_BYTES) {
        return { changes, last: changes.at(-1)?.[0] }
      }
      changes.push([slot.key, this.#valueOf(slot)])
      if (slot.value instanceof OffloadedRow) loadedBytes += slot.value.length
      if (slot.value !== undefined) puts++
    }
    return { changes, last: undefined }
  }

  /** The first `limit` keys of `range` that the changes leave with a value. */
  writtenKeys({ gte, lt, reverse }: KeyRange, limit: number): readonly Uint8Array[] {
    if (this.#sorted.length + this.#unsorted.length === 0) return NO_KEYS
    this.#sort()
    const from = this.#countBelow(gte)
    // A short scan asks every group, and most of them have no change in its range.
    const first = this.#sorted[from]
    if (first === undefined || compareBytes(first.key, lt) >= 0) return NO_KEYS
    const to = this.#countBelow(lt)
    const step = reverse ? -1 : 1
    const keys: Uint8Array[] = []
    for (
      let at = reverse ? to - 1 : from;
      at >= from && at < to && keys.length < limit;
      at += step
    ) {
      const slot = this.#sorted[at] as Slot
      if (slot.value !== undefined && slot !== this.#sorted[at - step]) keys.push(slot.key)
    }
    return keys
  }

  /** Whether the changes leave `key` without a value. */
  deletes(key: Uint8Array): boolean {
    this.#sort()
    const slot = this.#sorted[this.#countBelow(key)]
    return slot !== undefined && slot.value === undefined && equalBytes(slot.key, key)
  }

  #sort(): void {
    if (this.#unsorted.length === 0) return
    const added = this.#unsorted
    this.#unsorted = []
    if (added.length > INSERTS_MAX) {
      this.#sorted = this.#sorted.concat(added).sort((a, b) => compareBytes(a.key, b.key))
    } else for (const slot of added) this.#sorted.splice(this.#countBelow(slot.key), 0, slot)
  }

  #countBelow(bound: Uint8Array): number {
    // A scan searches a hundred times, and `indexOfFirst` would allocate two closures for each.
    let low = 0
    let high = this.#sorted.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if (compareBytes((this.#sorted[middle] as Slot).key, bound) < 0) low = middle + 1
      else high = middle
    }
    return low
  }
}
