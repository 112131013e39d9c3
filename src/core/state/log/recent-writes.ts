import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import { LruMap } from '../../../base/platform/lru-map.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { KeySpan } from '../../../base/protocol/reads/scan.ts'
import type { Index } from '../../raft/types.ts'
import { keyText } from '../rows/row-keys.ts'

/** The memory of a write, without the characters of its key. */
const WRITE_BYTES = 48
/** Each write is compared with this many sets of followed spans at most, and for so long. */
const FOLLOWED_MAX = 32
const FOLLOWED_US_MAX = 30_000_000
/** As `keyText`, it follows every key. */
const NO_END = '\u0100'

/**
 * The keys that the latest entries of a log have changed, with the stamps of those entries. They
 * tell a leader whether a span is still as a transaction has scanned it. They are only in memory,
 * and differ between replicas, so no result of a command may depend on them.
 *
 * Other writes can push a reader below the floor however fast it is. So a reader can have its spans
 * *followed*, or an absent key *watched*, until a write touches them.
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
  /** They have had no write since their stamp. The oldest come first. */
  #followed: ScannedSpans[] = []
  /** For each watched key, an index of its partition since which it has not been created. */
  readonly #watched: LruMap<string, Index>

  constructor(stamp: Stamp, bytesMax: () => number) {
    this.entryStamp = this.#floor = stamp
    this.#bytesMax = bytesMax
    this.#watched = new LruMap(bytesMax(), (key) => WRITE_BYTES + key.length)
  }

  /** A watched key can be removed without a creation: the sweep after a flush does that. */
  add(key: Uint8Array, isRemoval = false): void {
    const text = keyText(key)
    this.#keys.push(text)
    this.#stamps.push(this.entryStamp)
    this.#bytes += WRITE_BYTES + key.length
    if (!isRemoval && this.#watched.size > 0) this.#watched.delete(text)
    for (const touched of this.#followed)
      if (touched.miss(text)) this.#followed = this.#followed.filter((one) => one !== touched)
  }

  /** Call if keys may have been deleted up to `stamp` without an `add`. */
  raiseFloor(stamp: Stamp): void {
    this.#floor = Math.max(this.#floor, stamp)
    this.#followed = []
  }

  /** Call when a partition joins the log, with the stamp of its last change. */
  onJoin(stamp: Stamp): void {
    this.raiseFloor(stamp)
    this.#watched.clear()
  }

  /** Forgets the oldest writes that exceed the limit. */
  endEntry(): void {
    for (const bytesMax = this.#bytesMax(); this.#bytes > bytesMax; this.#first++) {
      this.#bytes -= WRITE_BYTES + (this.#keys[this.#first] as string).length
      this.#floor = Math.max(this.#floor, this.#stamps[this.#first] as Stamp)
    }
    const [oldest] = this.#followed
    if (oldest && this.entryStamp - oldest.oldestStamp > FOLLOWED_US_MAX) this.#followed.shift()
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
    return this.#areFollowed(spans, this.#floor) ? false : undefined
  }

  /** Keeps the floor from overtaking the scans of the spans from `stamp` on, which is the log's. */
  follow(spans: readonly KeySpan[], stamp: Stamp): void {
    const added = new ScannedSpans(spans.map(({ start, end }) => ({ start, end, stamp })))
    if (this.#areFollowed(added, Infinity)) return
    let bytes = added.bytes
    const fits = (one: ScannedSpans): boolean => {
      bytes += one.bytes
      return bytes <= this.#bytesMax()
    }
    const kept = this.#followed.slice(1 - FOLLOWED_MAX)
    this.#followed = [...kept.slice(kept.findLastIndex((one) => !fits(one)) + 1), added]
  }

  #areFollowed({ all }: ScannedSpans, below: Stamp): boolean {
    return all.every((span) => span.stamp >= below || this.#followed.some((it) => it.cover(span)))
  }

  /** For the `WATCH` of Redis. Requires: the key is absent at `applied`. */
  watch(key: Uint8Array, applied: Index): void {
    this.#watched.getOrCreate(keyText(key), () => applied)
  }

  /** Undefined unless the key is watched. */
  absentSince(key: Uint8Array): Index | undefined {
    return this.#watched.size > 0 ? this.#watched.get(keyText(key)) : undefined
  }
}

/** Its bounds are as `keyText`. */
interface ScannedSpan {
  readonly start: string
  readonly end: string
  readonly stamp: Stamp
  /** The highest `end` of this span and of those that start before it. */
  reach: string
}

/** The spans that a transaction has scanned, each at a stamp, indexed for lookups of keys. */
export class ScannedSpans {
  readonly oldestStamp: Stamp
  /** Ordered by `start`. */
  readonly all: readonly ScannedSpan[]

  constructor(spans: readonly (KeySpan & { readonly stamp: Stamp })[]) {
    this.oldestStamp = Math.min(...spans.map(({ stamp }) => stamp))
    this.all = spans
      .map(({ start, end, stamp }) => ({
        start: keyText(start),
        end: end ? keyText(end) : NO_END,
        stamp,
        reach: ''
      }))
      .sort((a, b) => Number(a.start > b.start) - Number(a.start < b.start))
    let reach = ''
    for (const span of this.all) span.reach = reach = span.end > reach ? span.end : reach
  }

  get bytes(): number {
    return this.all.reduce(
      (sum, { start, end }) => sum + WRITE_BYTES + start.length + end.length,
      0
    )
  }

  /** Whether a write of `key`, as `keyText`, is in a span that was scanned before `stamp`. */
  miss(key: string, stamp: Stamp = Infinity): boolean {
    const { all } = this
    if (key < (all[0]?.start ?? NO_END) || key >= (all.at(-1)?.reach ?? '')) return false
    return this.#includeIn(key, (span) => span.stamp < stamp)
  }

  /** Whether one of the spans includes `other`, and was not scanned later. */
  cover(other: ScannedSpan): boolean {
    return this.#includeIn(
      other.start,
      ({ end, stamp }) => other.end <= end && stamp <= other.stamp
    )
  }

  #includeIn(key: string, isWanted: (span: ScannedSpan) => boolean): boolean {
    const spans = this.all
    for (let i = indexOfFirst(spans, ({ start }) => start > key) - 1; i >= 0; i--) {
      const span = spans[i]
      if (span === undefined || span.reach <= key) break
      if (key < span.end && isWanted(span)) return true
    }
    return false
  }
}
