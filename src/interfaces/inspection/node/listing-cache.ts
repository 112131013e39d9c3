import { LruMap } from '../../../base/platform/lru-map.ts'
import type { Replica } from '../../../core/replication/replica.ts'
import type { Watches } from '../../../core/replication/watches/watches.ts'
import { keyText, userKeyOf } from '../../../core/state/rows/row-keys.ts'
import type { StateMachine } from '../../../core/state/state-machine.ts'
import type { KeyText, ListFilter } from '../queries.ts'

const LISTINGS_MAX = 8
const IDLE_MS = 300_000
/** The memory that one listing may keep for each partition. */
const PARTITION_BYTES_MAX = 4 * 1024
const ROW_BYTES = 80
/** Reading a partition again is cheaper than checking more changes than this. */
const CHECKED_CHANGES_MAX = 500

export interface FoundKey {
  readonly key: KeyText
  /** If set, the key only proves that the partition has this folder. */
  readonly folder: KeyText | undefined
  readonly size: number
  readonly revision: number
  readonly expiresAt: number | undefined
}

/** What a listing has read in one partition. */
export interface Progress {
  /** The partition's watch position before the first read. */
  readonly position: number
  /** All keys of the level below `next`, and one key of each of its folders. */
  readonly found: readonly FoundKey[]
  /** The row key at which to continue, as text. */
  readonly next: string
}

/**
 * The progress of one listing in each partition. It is checked against the watch history when it is
 * used again, so that writes do no work for it.
 */
export class CachedListing {
  readonly #watches: Watches
  readonly #start: KeyText
  readonly #partitions = new WeakMap<StateMachine, Progress>()

  constructor(watches: Watches, start: KeyText) {
    this.#watches = watches
    this.#start = start
  }

  /** Returns undefined if reading the partition again might give another result. */
  get(replica: Replica): Progress | undefined {
    const { state } = replica
    const progress = this.#partitions.get(state)
    if (progress === undefined || !this.#isCurrent(replica, progress)) return undefined
    const checked = { ...progress, position: replica.position }
    this.#partitions.set(state, checked)
    return checked
  }

  set({ state }: Replica, progress: Progress): void {
    const bytes = progress.found.reduce((sum, { key }) => sum + ROW_BYTES + key.length, 0)
    if (bytes <= PARTITION_BYTES_MAX) this.#partitions.set(state, progress)
  }

  #isCurrent(replica: Replica, { position, found, next }: Progress): boolean {
    const now = replica.clock.peek()
    if (found.some(({ expiresAt }) => expiresAt !== undefined && expiresAt <= now)) return false
    if (!this.#watches.retainsAllAfter(replica, position)) return false
    let checked = 0
    for (const { change } of this.#watches.retainedAfter(replica, position)) {
      if (++checked > CHECKED_CHANGES_MAX) return false
      const key = keyText(userKeyOf(change.rowKey))
      if (key < this.#start || keyText(change.rowKey) >= next) continue
      const proof = found.find(({ folder }) => folder !== undefined && key.startsWith(folder))
      if (proof === undefined || proof.key === key) return false
    }
    return true
  }
}

/** Keeps the most recently used listings. */
export class ListingCache {
  readonly #watches: Watches
  readonly #listings = new LruMap<string, CachedListing>(LISTINGS_MAX)
  #usedAt = 0

  constructor(watches: Watches) {
    this.#watches = watches
  }

  of({ prefix, start, end, delimiters }: ListFilter, now: number): CachedListing {
    const id = JSON.stringify([prefix, start, end, delimiters])
    this.#usedAt = now
    return this.#listings.getOrCreate(id, () => new CachedListing(this.#watches, start))
  }

  tick(now: number): void {
    if (now - this.#usedAt > IDLE_MS) this.#listings.clear()
  }
}
