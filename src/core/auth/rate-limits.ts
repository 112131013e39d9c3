import type { Clock } from '../../base/platform/clock.ts'
import { LruMap } from '../../base/platform/lru-map.ts'
import { countedName, issuerOf } from '../../base/protocol/access/principal.ts'
import { partitionOfPrefix } from '../../base/protocol/keys/partitioning.ts'
import type { KeySpan } from '../../base/protocol/reads/scan.ts'
import type { Action } from './permissions.ts'

/** This much data counts as one more request. */
export const BYTES_PER_REQUEST = 16 * 1024
/** A feed that keeps up reads less of the stored history at a time, and so costs nothing. */
export const HISTORY_BYTES_PER_REQUEST = 64 * 1024
const BUCKETS_MAX = 50_000
const COUNTED_USERS_MAX = 1_000
/** Delaying these would keep others from locks and keys, or make a watch miss changes. */
const UNLIMITED_CALLS: ReadonlySet<string> = new Set([
  'release',
  'leave',
  'backup',
  'snapshot',
  'watch'
])

interface Bucket {
  /** Negative after a large request, whose cost is known only once it has run. */
  requests: number
  refilledAt: number
  /** When the last read of the stored history is paid for. */
  historyAt?: number
}

/** Renewals and routing have the category `other`. An admin can always read and change roles. */
export const isRateLimited = ({ call, category, needs }: Action): boolean =>
  (category === 'read' || category === 'write' || call === 'snapshot read') &&
  !UNLIMITED_CALLS.has(call) &&
  needs[0]?.permission !== 'admin'

/** The `scannedPartitions` of a request for `pages` pages. A range with a tag has only one. */
export const scannedPartitionsOf = ({ start }: KeySpan, pages = 1): number | undefined =>
  pages === 1 && partitionOfPrefix(start, 1) !== undefined ? undefined : pages

/** A token bucket for each principal with a rate. It holds the requests of one second. */
export class RateLimits {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #users = new LruMap<string, Bucket>(BUCKETS_MAX)
  /** Separate, so that a crowd of visitors evicts no user's bucket. */
  readonly #visitors = new LruMap<string, Bucket>(BUCKETS_MAX)
  readonly #throttled = new LruMap<string, number>(COUNTED_USERS_MAX)

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  /** How often each user had to wait. The visitors of an issuer count together. */
  get throttled(): Readonly<Record<string, number>> {
    return Object.fromEntries(this.#throttled.entries())
  }

  waitMs(principal: string, rate: number, cost = 1): number {
    const { requests } = this.#bucketOf(principal, rate)
    return requests >= cost ? 0 : Math.ceil(((cost - requests) * 1_000) / rate)
  }

  charge(principal: string, rate: number, requests: number): void {
    this.#bucketOf(principal, rate).requests -= requests
  }

  chargeHistory(principal: string, rate: number, requests: number): void {
    this.charge(principal, rate, requests)
    const waitMs = this.waitMs(principal, rate)
    this.#bucketOf(principal, rate).historyAt = this.#clock.monotonic() + waitMs
  }

  /** Later calls do not extend this wait, so they cannot starve a feed. A higher rate ends it. */
  historyWaitMs(principal: string, rate: number): number {
    const { refilledAt: now, historyAt = now } = this.#bucketOf(principal, rate)
    return Math.min(Math.max(0, Math.ceil(historyAt - now)), this.waitMs(principal, rate))
  }

  onThrottled(principal: string): void {
    const name = countedName(principal)
    this.#throttled.set(name, (this.#throttled.get(name) ?? 0) + 1)
  }

  #bucketOf(principal: string, rate: number): Bucket {
    const now = this.#clock.monotonic()
    const buckets = issuerOf(principal) === undefined ? this.#users : this.#visitors
    const bucket =
      buckets.get(principal) ?? buckets.set(principal, { requests: rate, refilledAt: now })
    bucket.requests = Math.min(rate, bucket.requests + ((now - bucket.refilledAt) * rate) / 1_000)
    bucket.refilledAt = now
    return bucket
  }
}
