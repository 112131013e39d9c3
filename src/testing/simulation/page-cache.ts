import type { Random } from '../../base/platform/random.ts'

/** What a prefetch has read stays in memory this long, after any slower one has ended. */
const KEPT_MS = 2_000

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
  readonly #fetchedAt = new Map<string, number>()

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

  onFetched(place: string): void {
    if (this.isRecording) this.#fetchedAt.set(place, this.#now())
  }

  onRead(place: string): void {
    const ageMs = this.#now() - (this.#fetchedAt.get(place) ?? Number.NEGATIVE_INFINITY)
    if (ageMs > KEPT_MS + this.readMs) this.blockingReads.push(place)
  }
}
