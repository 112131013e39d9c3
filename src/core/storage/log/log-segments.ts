import { sumOf } from '../../../base/platform/sum.ts'

export interface Segment {
  readonly number: number
  bytes: number
}

export const segmentName = (number: number): string =>
  `log-${String(number).padStart(12, '0')}.segment`

export interface SegmentUsage {
  retain(segment: number, length: number): void
  release(segment: number, length: number): void
}

/**
 * Entries are moved out of old segments only if at most this fraction of the segments' bytes is
 * still needed.
 */
const LIVE_RATIO_MAX = 0.5

interface LiveRecords {
  records: number
  bytes: number
}

/** The files of a log, oldest first and numbered without gaps. */
export class Segments implements SegmentUsage {
  readonly #list: Segment[]
  readonly #needed = new Map<number, LiveRecords>()

  constructor(list: Segment[]) {
    this.#list = list
  }

  get all(): readonly Segment[] {
    return this.#list
  }

  get newest(): Segment | undefined {
    return this.#list.at(-1)
  }

  get bytes(): number {
    return sumOf(this.#list, ({ bytes }) => bytes)
  }

  begin(): void {
    this.#list.push({ number: (this.newest?.number ?? 0) + 1, bytes: 0 })
  }

  shift(): void {
    const removed = this.#list.shift()
    if (removed !== undefined) this.#needed.delete(removed.number)
  }

  retain(segment: number, length: number): void {
    const needed = this.#needed.get(segment)
    if (needed === undefined) this.#needed.set(segment, { records: 1, bytes: length })
    else {
      needed.records++
      needed.bytes += length
    }
  }

  release(segment: number, length: number): void {
    const needed = this.#needed.get(segment)
    if (needed === undefined) return
    needed.records--
    needed.bytes -= length
  }

  /** The oldest segment with a live record, or the newest segment if there is none. */
  get oldestNeeded(): number {
    const oldest = this.#list.find(({ number }) => (this.#needed.get(number)?.records ?? 0) > 0)
    return (oldest ?? this.newest)?.number ?? 0
  }

  /**
   * Adds up segment sizes, newest first, and returns the number of the segment that brings the
   * total to `bytes`. Returns the oldest if the log is smaller.
   *
   * One large batch can take a segment far beyond `segmentBytes`. If such a segment would more than
   * double `bytes`, this returns the one after it.
   */
  firstOfNewest(bytes: number, segmentBytes: number): number {
    let total = 0
    for (const segment of this.#list.toReversed()) {
      total += segment.bytes
      if (total < bytes) continue
      const isOversized = total - bytes > Math.max(bytes, 2 * segmentBytes)
      return isOversized && segment !== this.newest ? segment.number + 1 : segment.number
    }
    return this.#list[0]?.number ?? 0
  }

  /**
   * Returns the oldest segment before `first` with records that are still needed. Returns undefined
   * if such records fill more than LIVE_RATIO_MAX of all segments before `first`, or if those of
   * that segment exceed `roomBytes`.
   */
  segmentToEmpty(first: number, roomBytes: number): number | undefined {
    let bytes = 0
    let needed = 0
    let oldest: number | undefined
    for (const segment of this.#list) {
      if (segment.number >= first) break
      bytes += segment.bytes
      const live = this.#needed.get(segment.number)
      if (live === undefined || live.records === 0) continue
      if (oldest === undefined && live.bytes > roomBytes) return undefined
      needed += live.bytes
      oldest ??= segment.number
    }
    return needed <= bytes * LIVE_RATIO_MAX ? oldest : undefined
  }
}
