import type { Random } from '../../base/platform/random.ts'

/** What a prefetch has read stays in memory this long, after any slower one has ended. */
const KEPT_MS = 2_000

interface Fetch {
  readonly at: number
  readonly offset: number
  readonly end: number
}

/** Decides which reads of a simulated node have to wait for its disk. */
export class PageCache {
  /** The longest time that a read from the disk takes. With 0, all data is in memory. */
  readMs = 0
  /** The reads that would have blocked the process, because no prefetch came before them. */
  readonly blockingReads: string[] = []
  /** Whether to fill `blockingReads`. */
  isRecording = false
  readonly #now: () => number
  readonly #random: Random
  readonly #fetches = new Map<string, readonly Fetch[]>()

  constructor(now: () => number, random: Random) {
    this.#now = now
    this.#random = random
  }

  get isCold(): boolean {
    return this.readMs > 0
  }

  drawReadMs(): number {
    return (this.readMs * (1 + this.#random.below(64))) / 64
  }

  /** `place` is a row, or a file with the range that was fetched. */
  onFetched(place: string, offset = 0, length = 0): void {
    if (!this.isRecording) return
    const fetch = { at: this.#now(), offset, end: offset + length }
    this.#fetches.set(place, [...this.#kept(place), fetch])
  }

  onRead(place: string, offset?: number): void {
    const covers = (fetch: Fetch): boolean =>
      offset === undefined || (fetch.offset <= offset && offset < fetch.end)
    if (this.#kept(place).some(covers)) return
    this.blockingReads.push(offset === undefined ? place : `${place} ${offset}`)
  }

  #kept(place: string): readonly Fetch[] {
    const oldest = this.#now() - KEPT_MS - this.readMs
    return this.#fetches.get(place)?.filter(({ at }) => at >= oldest) ?? []
  }
}
