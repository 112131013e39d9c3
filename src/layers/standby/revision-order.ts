import { NUMBERS_PER_CLUSTER } from '../../base/protocol/limits.ts'
import { partitionOfPrefix } from '../../base/protocol/partitioning.ts'
import { sectionOfKey } from '../../base/protocol/redis/databases.ts'
import type { StoredKey } from '../moments/moment-data.ts'

const RANGE_REVISIONS = 2 ** 24
const TAG_BUCKETS = 2 ** 16

/**
 * Maps the source's revisions to numbers from 0, in the same order. Each restore and promotion has
 * left a gap among them. The gaps are closed, or every copy of a copy would double its revisions.
 */
export class RevisionScale {
  readonly #counter: number
  readonly #ranges = new Set<number>()

  constructor(counter: number) {
    this.#counter = counter
  }

  /** Whether `add` must get all revisions first. */
  get hasGaps(): boolean {
    return this.#counter >= NUMBERS_PER_CLUSTER
  }

  /** Exceeds all the numbers. */
  get size(): number {
    return this.hasGaps ? this.#ranges.size * RANGE_REVISIONS : this.#counter + 1
  }

  add(revision: number): void {
    this.#ranges.add(Math.floor(revision / RANGE_REVISIONS))
  }

  startingAt(first: number): (revision: number) => number {
    if (!this.hasGaps) return (revision) => first + revision
    const sorted = [...this.#ranges].sort((a, b) => a - b)
    const shifts = new Map(sorted.map((range, i) => [range, first + (i - range) * RANGE_REVISIONS]))
    return (revision) => revision + (shifts.get(Math.floor(revision / RANGE_REVISIONS)) as number)
  }
}

/**
 * A key that is written gets a higher revision than all that stay. Programs can compare the
 * revisions of keys with the same hash tag, so the later keys of its tag must be written too.
 */
export class RewrittenTags {
  /** The lowest revision that is written. Tags that share a bucket only cause further writes. */
  readonly #floors = new Float64Array(TAG_BUCKETS).fill(Infinity)

  add(written: StoredKey): void {
    const bucket = bucketOf(written.key)
    if (bucket !== undefined)
      this.#floors[bucket] = Math.min(this.#floors[bucket] as number, written.revision)
  }

  includes(stored: StoredKey): boolean {
    const bucket = bucketOf(stored.key)
    return bucket !== undefined && stored.revision >= (this.#floors[bucket] as number)
  }
}

export const hasOrderedRevision = (key: Uint8Array): boolean => bucketOf(key) !== undefined

/** Redis commands show no revisions. */
function bucketOf(key: Uint8Array): number | undefined {
  return sectionOfKey(key) === undefined ? partitionOfPrefix(key, TAG_BUCKETS) : undefined
}
