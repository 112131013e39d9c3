import { LruMap } from '../../base/platform/lru-map.ts'
import { RECENT_MS } from '../../base/protocol/timing.ts'

/** This many failures are answered at once, so that a typing error costs no time. */
const FREE_FAILURES = 3
const DELAY_MS_MIN = 125
const DELAY_MS_MAX = 1_000
export const ADDRESSES_MAX = 10_000

interface Failures {
  readonly count: number
  /** When the latest failed login gets its delayed answer. */
  readonly until: number
}

/**
 * Delays logins from an address after failed attempts. The attempts of one address share a queue,
 * so parallel connections do not speed up guessing.
 */
export class LoginThrottle {
  readonly #failures = new LruMap<string, Failures>(ADDRESSES_MAX)

  /**
   * How long to delay the answer to a login from `address`. The delay applies to valid and invalid
   * credentials alike.
   */
  waitMs(address: string, now: number): number {
    const { count, until } = this.#failuresOf(address, now)
    if (count < FREE_FAILURES) return 0
    const delayMs = Math.min(DELAY_MS_MAX, DELAY_MS_MIN * 2 ** (count - FREE_FAILURES))
    return Math.max(0, until - now) + delayMs
  }

  onFailure(address: string, now: number): void {
    const count = this.#failuresOf(address, now).count + 1
    this.#failures.set(address, { count, until: now + this.waitMs(address, now) })
  }

  #failuresOf(address: string, now: number): Failures {
    const failures = this.#failures.get(address)
    const isRecent = failures !== undefined && now < failures.until + RECENT_MS
    return isRecent ? failures : { count: 0, until: now }
  }
}
