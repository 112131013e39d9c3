import type { KeyChange } from '../state/keys.ts'

/** `ordinal` is the index of the change within its command. */
export interface HistoryEntry {
  readonly change: KeyChange
  readonly ordinal: number
}

/** The memory of an entry without its key and record, measured with a heap snapshot. */
const ENTRY_BYTES = 290
/** The array is compacted only after this many evictions. */
const EVICTED_ENTRIES_MIN = 1_024

/** The recent changes of one group, in memory. The changes of a command are evicted together. */
export class History {
  /** Ordered by position. The elements before `#first` are evicted. */
  #entries: (HistoryEntry | undefined)[] = []
  #first = 0
  #bytes = 0
  /** Every change after this position is in the history. */
  #compactedUpTo: number

  constructor(compactedUpTo: number) {
    this.#compactedUpTo = compactedUpTo
  }

  get compactedUpTo(): number {
    return this.#compactedUpTo
  }

  get count(): number {
    return this.#entries.length - this.#first
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Positions must not decrease. */
  add(change: KeyChange): void {
    const last = this.#entries.at(-1)
    const ordinal = last?.change.position === change.position ? last.ordinal + 1 : 0
    this.#entries.push({ change, ordinal })
    this.#bytes += bytesOf(change)
  }

  /** The position of the latest change, or 0 if there is none. */
  get latest(): number {
    return this.#entries.at(-1)?.change.position ?? 0
  }

  /** Yields the changes after `position`, which must be at least `compactedUpTo`. */
  *after(position: number): Iterable<HistoryEntry> {
    for (let i = this.#find(position); i < this.#entries.length; i++) {
      yield this.#entries[i] as HistoryEntry
    }
  }

  /** Evicts the oldest commands until both limits hold. The last command always stays. */
  shrink(changesMax: number, bytesMax: number): void {
    while (this.count > changesMax || this.#bytes > bytesMax) {
      if (this.#entries[this.#first]?.change.position === this.latest) break
      this.#evictOldest()
    }
    if (this.#first < EVICTED_ENTRIES_MIN || this.#first * 2 < this.#entries.length) return
    this.#entries = this.#entries.slice(this.#first)
    this.#first = 0
  }

  #evictOldest(): void {
    const { position } = (this.#entries[this.#first] as HistoryEntry).change
    this.#compactedUpTo = position
    for (;;) {
      const entry = this.#entries[this.#first]
      if (entry === undefined || entry.change.position !== position) return
      this.#bytes -= bytesOf(entry.change)
      this.#entries[this.#first++] = undefined
    }
  }

  #find(position: number): number {
    let low = this.#first
    let high = this.#entries.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((this.#entries[middle] as HistoryEntry).change.position > position) high = middle
      else low = middle + 1
    }
    return low
  }
}

function bytesOf({ rowKey, record }: KeyChange): number {
  return ENTRY_BYTES + rowKey.length + (record?.length ?? 0)
}
