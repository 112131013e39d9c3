import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { bytesOfChange, type WatchedChange } from '../../../base/protocol/reads/watch.ts'

/** What a change takes in memory beside its key and values. */
const CHANGE_OVERHEAD_BYTES = 384
/** A batch fits into a transaction of its consumer, unless it consists of one larger stamp. */
export const BATCH_CHANGES_MAX = 256
export const BATCH_BYTES_MAX = 256 * 1024

interface BufferedChange {
  readonly group: GroupId
  readonly stamp: Stamp
  readonly change: WatchedChange
}

export const sizeOf = (change: WatchedChange): number =>
  CHANGE_OVERHEAD_BYTES + bytesOfChange(change)

/** Sorts the changes of all groups by stamp, then by group, and then in the order of arrival. */
export class ChangeBuffer {
  /** The lowest stamp, or Infinity if the buffer is empty. */
  first: Stamp = Infinity
  bytes = 0
  readonly #changes: BufferedChange[] = []
  #isSorted = true
  readonly #bytesByGroup: number[] = []

  bytesOf(group: GroupId): number {
    return this.#bytesByGroup[group] ?? 0
  }

  add(group: GroupId, stamp: Stamp, change: WatchedChange): void {
    this.#changes.push({ group, stamp, change })
    this.#isSorted = false
    this.first = Math.min(this.first, stamp)
    this.#count(group, sizeOf(change))
  }

  /** Removes the next batch. It is empty if no change has a stamp up to `closed`. */
  take(closed: Stamp): WatchedChange[] {
    if (this.first > closed) return []
    return this.#remove(0, this.#lengthWithin(closed, BATCH_BYTES_MAX, BATCH_CHANGES_MAX))
  }

  /** Drops the highest stamps down to `bytesMax`. Returns the stamp up to which none is missing. */
  truncate(bytesMax: number): Stamp {
    const length = this.#lengthWithin(Infinity, bytesMax, Infinity)
    return (this.#remove(length, Infinity)[0]?.stamp ?? Infinity) - 1
  }

  /** Counts the changes of the first stamp, and of the following stamps that fit the limits. */
  #lengthWithin(stampMax: Stamp, bytesMax: number, lengthMax: number): number {
    const changes = this.#changes
    if (!this.#isSorted) changes.sort((a, b) => a.stamp - b.stamp || a.group - b.group)
    this.#isSorted = true
    let length = 0
    let bytes = 0
    for (const [i, { stamp, change }] of changes.entries()) {
      bytes += sizeOf(change)
      if (length > 0 && (stamp > stampMax || bytes > bytesMax || i >= lengthMax)) break
      if (changes[i + 1]?.stamp !== stamp) length = i + 1
    }
    return length
  }

  #remove(start: number, count: number): WatchedChange[] {
    const removed = this.#changes.splice(start, count)
    for (const { group, change } of removed) this.#count(group, -sizeOf(change))
    this.first = this.#changes[0]?.stamp ?? Infinity
    return removed.map(({ change }) => change)
  }

  #count(group: GroupId, bytes: number): void {
    this.bytes += bytes
    this.#bytesByGroup[group] = this.bytesOf(group) + bytes
  }
}
