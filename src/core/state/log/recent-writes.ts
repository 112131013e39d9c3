import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { KeySpan } from '../../../base/protocol/reads/scan.ts'
import { keyText } from '../rows/row-keys.ts'

/** The memory of a write, without the characters of its key. */
const WRITE_BYTES = 48
/** As `keyText`, it follows every key. */
const NO_END = '\u0100'

/**
 * The keys that the latest entries of a log have changed, with the stamps of those entries. They
 * tell a leader whether a span is still as a transaction has scanned it. They are only in memory,
 * and differ between replicas, so no result of a command may depend on them.
 */
export class RecentWrites {
  /** The stamp of the entry that is being applied. */
  entryStamp: Stamp
  /** Every change with a higher stamp is known. */
  #floor: Stamp
  readonly #bytesMax: () => number
  /** In the order of the log. Those before `#first` are forgotten. */
  #keys: string[] = []
  #stamps: Stamp[] = []
  #first = 0
  #bytes = 0

  constructor(stamp: Stamp, bytesMax: () => number) {
    this.entryStamp = this.#floor = stamp
    this.#bytesMax = bytesMax
  }

  add(key: Uint8Array): void {
    this.#keys.push(keyText(key))
    this.#stamps.push(this.entryStamp)
    this.#bytes += WRITE_BYTES + key.length
  }

  /** Call if keys may have changed up to `stamp` without an `add`. */
  raiseFloor(stamp: Stamp): void {
    this.#floor = Math.max(this.#floor, stamp)
  }

  /** Forgets the oldest writes that exceed the limit. */
  endEntry(): void {
    for (const bytesMax = this.#bytesMax(); this.#bytes > bytesMax; this.#first++) {
      this.#bytes -= WRITE_BYTES + (this.#keys[this.#first] as string).length
      this.raiseFloor(this.#stamps[this.#first] as Stamp)
    }
    if (4 * this.#first <= this.#keys.length) return
    this.#keys = this.#keys.slice(this.#first)
    this.#stamps = this.#stamps.slice(this.#first)
    this.#first = 0
  }

  /** Undefined if no known write has changed them, but one of them is older than the floor. */
  hasChanged(spans: ScannedSpans): boolean | undefined {
    for (let i = this.#keys.length - 1; i >= this.#first; i--) {
      const stamp = this.#stamps[i] as Stamp
      if (stamp <= spans.oldestStamp) break
      if (spans.miss(this.#keys[i] as string, stamp)) return true
    }
    return spans.oldestStamp < this.#floor ? undefined : false
  }
}

/** The spans that a transaction has scanned, each at a stamp, indexed for lookups of keys. */
export class ScannedSpans {
  readonly oldestStamp: Stamp
  /** Ordered by `start`. `reach` is the highest `end` up to each. */
  readonly #spans: { start: string; end: string; stamp: Stamp; reach: string }[]

  constructor(spans: readonly (KeySpan & { readonly stamp: Stamp })[]) {
    this.oldestStamp = Math.min(...spans.map(({ stamp }) => stamp))
    this.#spans = spans
      .map(({ start, end, stamp }) => ({
        start: keyText(start),
        end: end ? keyText(end) : NO_END,
        stamp,
        reach: ''
      }))
      .sort((a, b) => Number(a.start > b.start) - Number(a.start < b.start))
    let reach = ''
    for (const span of this.#spans) span.reach = reach = span.end > reach ? span.end : reach
  }

  /** Whether a write of `key`, as `keyText`, is in a span that was scanned before `stamp`. */
  miss(key: string, stamp: Stamp = Infinity): boolean {
    const spans = this.#spans
    if (key < (spans[0]?.start ?? NO_END) || key >= (spans.at(-1)?.reach ?? '')) return false
    for (let i = indexOfFirst(spans, ({ start }) => start > key) - 1; i >= 0; i--) {
      const span = spans[i]
      if (span === undefined || span.reach <= key) break
      if (key < span.end && span.stamp < stamp) return true
    }
    return false
  }
}
