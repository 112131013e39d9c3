import { partitionOfPrefix } from '../../base/protocol/keys/partitioning.ts'
import { NUMBERS_PER_CLUSTER } from '../../base/protocol/limits.ts'
import { JOB_KEYS } from '../../base/protocol/queue/jobs.ts'
import { sectionOfKey } from '../../base/protocol/redis/databases.ts'
import { toByteString } from '../../client/redis/byte-string.ts'
import type { StoredKey } from '../moments/moment-data.ts'

const RANGE_REVISIONS = 2 ** 20
const TAG_BUCKETS = 2 ** 16
const ATTEMPT_COUNT = new RegExp(`queue/\\{[^{}]+\\}/${JOB_KEYS.tries}`)

/**
 * Maps the source's revisions to numbers from 0, in the same order. Each restore and promotion has
 * left a gap among them. The gaps are closed, or every copy of a copy would double its revisions,
 * and run ahead of the clock (successor-counter.ts).
 */
export class RevisionScale {
  readonly #counter: number
  readonly #ranges = new Map<number, { lowest: number; highest: number }>()

  constructor(counter: number) {
    this.#counter = counter
  }

  /** Whether `add` must get all revisions first. */
  get hasGaps(): boolean {
    return this.#counter >= NUMBERS_PER_CLUSTER
  }

  /** Exceeds all the numbers. */
  get size(): number {
    if (!this.hasGaps) return this.#counter + 1
    return [...this.#ranges.values()].reduce((sum, one) => sum + one.highest - one.lowest + 1, 0)
  }

  add(revision: number): void {
    const index = Math.floor(revision / RANGE_REVISIONS)
    const range = this.#ranges.getOrInsert(index, { lowest: revision, highest: revision })
    range.lowest = Math.min(range.lowest, revision)
    range.highest = Math.max(range.highest, revision)
  }

  startingAt(first: number): (revision: number) => number {
    if (!this.hasGaps) return (revision) => first + revision
    const shifts = new Map<number, number>()
    let next = first
    for (const [index, { lowest, highest }] of [...this.#ranges].sort(([a], [b]) => a - b)) {
      shifts.set(index, next - lowest)
      next += highest - lowest + 1
    }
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

/**
 * Whether a key must be written even if it is equal. A job's attempt has ended if its error is newer
 * than its count of attempts, and no comparison shows that either was written with the same value.
 */
export const isAlwaysRewritten = (key: Uint8Array): boolean =>
  hasOrderedRevision(key) && ATTEMPT_COUNT.test(toByteString(key))

export const hasOrderedRevision = (key: Uint8Array): boolean => bucketOf(key) !== undefined

/** Redis commands show no revisions. */
function bucketOf(key: Uint8Array): number | undefined {
  return sectionOfKey(key) === undefined ? partitionOfPrefix(key, TAG_BUCKETS) : undefined
}
