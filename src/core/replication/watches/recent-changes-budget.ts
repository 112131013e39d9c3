import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import type { RecentChanges } from './recent-changes.ts'

/** A generation is the changes that have filled this fraction of the node's limit. */
const GENERATION_SHARE = 1 / 64
/** An eviction examines all partitions. To be rare, it frees this fraction of the node's limit. */
const FREED_SHARE = 1 / 64
/** The partitions divide this fraction of the node's limit, and keep that whatever its age. */
const RESERVED_SHARE = 1 / 4
/** The ages of restored changes are unknown. They are spread over this many generations. */
const RESTORED_GENERATIONS = 16
/**
 * This fraction of the memory for the locations of values comes out of the node's limit. That keeps
 * a node with millions of keys below 512 MiB.
 */
const LOCATIONS_SHARE = 5 / 8

export interface RecentChangesLimits {
  /** `recentChangesMax` and `recentBytesMax` apply per group. */
  readonly recentChangesMax: number
  readonly recentBytesMax: number
  readonly nodeRecentBytesMax: number
}

/** The last position that a partition has recorded in a generation. */
interface Mark {
  readonly generation: number
  position: number
}

interface Account {
  /** The size of the changes as last counted. */
  bytes: number
  /** Oldest first. */
  readonly marks: Mark[]
}

/**
 * Keeps the recent changes of a node within their limits. The oldest changes of all partitions
 * leave first, so a watch that keeps up loses nothing to the writes of other partitions.
 */
export class RecentChangesBudget {
  readonly #limits: RecentChangesLimits
  readonly #locationBytes: () => number
  readonly #accounts = new Map<RecentChanges, Account>()
  #bytes = 0
  #generation = 0
  #generationBytes = 0

  constructor(limits: RecentChangesLimits, locationBytes = (): number => 0) {
    this.#limits = limits
    this.#locationBytes = locationBytes
  }

  /** The node's limit at present. The locations never take what one group may keep. */
  get bytesMax(): number {
    const { nodeRecentBytesMax: all, recentBytesMax } = this.#limits
    const yielded = LOCATIONS_SHARE * Math.min(all, this.#locationBytes())
    return Math.max(Math.min(all, recentBytesMax), all - yielded)
  }

  get bytes(): number {
    return this.#bytes
  }

  add(recent: RecentChanges): void {
    this.#accounts.set(recent, { bytes: 0, marks: [] })
  }

  remove(recent: RecentChanges): void {
    this.#bytes -= this.#accountOf(recent).bytes
    this.#accounts.delete(recent)
  }

  /** The bytes that were added since the last `release`. */
  addedBytes(recent: RecentChanges): number {
    return recent.bytes - this.#accountOf(recent).bytes
  }

  /** Lets `evict` take the changes up to `position`, and applies the limits of one group. */
  release(recent: RecentChanges, position: number): void {
    const account = this.#accountOf(recent)
    const { marks } = account
    const last = marks.at(-1)
    const added = recent.bytes - account.bytes
    if (last?.generation === this.#generation) last.position = position
    else if (recent.latest > (last?.position ?? 0))
      marks.push({ generation: this.#generation, position })
    this.#generationBytes += added
    this.#bytes += added
    account.bytes += added
    // This runs for every entry, and `#shrink` reads the oldest change, which no CPU cache holds.
    const { recentChangesMax, recentBytesMax } = this.#limits
    if (recent.count > recentChangesMax || recent.bytes > recentBytesMax) this.#shrink(recent)
  }

  /** Like `release`, for the changes up to `position` that were prepended. */
  releaseRestored(recent: RecentChanges, position: number): void {
    const step = (position - recent.compactedUpTo) / RESTORED_GENERATIONS
    const { marks } = this.#accountOf(recent)
    for (let age = 0; age < RESTORED_GENERATIONS; age++)
      marks.unshift({ generation: -1 - age, position: Math.floor(position - age * step) })
    this.#shrink(recent)
  }

  /** Applies the node's limit. Call it after releasing all changes of a batch of entries. */
  evict(): void {
    const nodeRecentBytesMax = this.bytesMax
    if (this.#generationBytes >= GENERATION_SHARE * nodeRecentBytesMax) {
      this.#generation++
      this.#generationBytes = 0
    }
    if (this.#bytes > nodeRecentBytesMax) this.#evictDownTo((1 - FREED_SHARE) * nodeRecentBytesMax)
  }

  evictUpTo(recent: RecentChanges, position: number): void {
    recent.evictUpTo(position, 0)
    this.#count(recent)
  }

  #evictDownTo(bytesMax: number): void {
    const reserved = (RESERVED_SHARE * this.bytesMax) / this.#accounts.size
    const oldestLast: [Mark, RecentChanges][] = []
    const enqueue = (recent: RecentChanges): void => {
      const { bytes, marks } = this.#accountOf(recent)
      const [mark] = marks
      if (bytes <= reserved || mark === undefined) return
      const at = indexOfFirst(oldestLast, ([other]) => other.generation < mark.generation)
      oldestLast.splice(at, 0, [mark, recent])
    }
    for (const recent of this.#accounts.keys()) enqueue(recent)
    while (this.#bytes > bytesMax && oldestLast.length > 0) {
      const [{ position }, recent] = oldestLast.pop() as [Mark, RecentChanges]
      recent.evictUpTo(position, reserved)
      this.#count(recent)
      enqueue(recent)
    }
  }

  #shrink(recent: RecentChanges): void {
    recent.shrink(this.#limits.recentChangesMax, this.#limits.recentBytesMax)
    this.#count(recent)
  }

  #count(recent: RecentChanges): void {
    const account = this.#accountOf(recent)
    this.#bytes += recent.bytes - account.bytes
    account.bytes = recent.bytes
    while ((account.marks[0]?.position ?? Infinity) < recent.oldest) account.marks.shift()
  }

  #accountOf(recent: RecentChanges): Account {
    return this.#accounts.get(recent) as Account
  }
}
