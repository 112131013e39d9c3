import { indexOfFirst } from '../../../../base/platform/binary-search.ts'
import type { KeyRange } from '../../../../base/platform/state-store.ts'
import { compareBytes } from '../../../../base/protocol/bytes.ts'

/** The least memory that a tombstone takes in the memtable, without its key. */
const ENTRY_BYTES = 24

/** A sample of the tombstones that may be in the memtable, which LevelDB's estimates leave out. */
export class RecentDeletes {
  readonly #interval: number
  readonly #memtableBytes: number
  /** Each is sorted, and stands for as many deletes as fill a memtable. */
  #recent: Uint8Array[] = []
  #earlier: Uint8Array[] = []
  #recentBytes = 0
  #count = 0

  /** Keeps one of every `interval` keys. */
  constructor(interval: number, memtableBytes: number) {
    this.#interval = interval
    this.#memtableBytes = memtableBytes
  }

  add(key: Uint8Array): void {
    if (++this.#count % this.#interval !== 0) return
    this.#recent.splice(countBelow(this.#recent, key), 0, Uint8Array.from(key))
    this.#recentBytes += this.#interval * (ENTRY_BYTES + key.length)
    if (this.#recentBytes < this.#memtableBytes) return
    this.#earlier = this.#recent
    this.#recent = []
    this.#recentBytes = 0
  }

  estimateCount({ gte, lt }: KeyRange): number {
    const countIn = (keys: readonly Uint8Array[]): number =>
      countBelow(keys, lt) - countBelow(keys, gte)
    return this.#interval * (countIn(this.#recent) + countIn(this.#earlier))
  }
}

const countBelow = (keys: readonly Uint8Array[], bound: Uint8Array): number =>
  indexOfFirst(keys, (key) => compareBytes(key, bound) >= 0)
