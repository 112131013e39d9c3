import type { Clock } from '../../../base/platform/clock.ts'
import { SKEW_MS_MAX } from '../../../base/protocol/timing.ts'

/** This node's copy of cluster time; see ClusterClock. */
export interface TrustedClock {
  /** The best available estimate of cluster time, in whole Unix ms. Not monotonic. */
  now(): number
  /** Whether the time is confirmed, and not just taken from this node's wall clock. */
  readonly isKnown: boolean
  /** Whether the node has yet to learn the time. Until then, no TTL may start or end by `now()`. */
  readonly isWaiting: boolean
}

/** A group clock that is ahead of cluster time runs at this rate until the two agree. */
const AHEAD_RATE = 0.9

/**
 * The time of one group, which never stops or goes back. It advances with the monotonic clock from
 * the latest entry time, and jumps forward only to a time that the nodes agree on. So a faulty wall
 * clock neither stretches nor shortens a TTL.
 */
export class GroupClock {
  readonly #clock: Clock
  readonly #trusted: TrustedClock
  /** The group time at the monotonic time `#updatedAt`, or 0 if the group has none yet. */
  #time: number
  #updatedAt: number

  constructor(clock: Clock, trusted: TrustedClock, time: number) {
    this.#clock = clock
    this.#trusted = trusted
    this.#time = time
    this.#updatedAt = clock.monotonic()
  }

  observe(time: number): void {
    if (time <= this.#time) return
    this.#advance()
    if (time > this.#time) this.#time = time
  }

  /** The time for a new entry, in whole ms. Never decreases. */
  now(): number {
    this.#advance()
    this.#time = this.#latest()
    return Math.floor(this.#time)
  }

  /**
   * Like `now`, but a jump to the nodes' agreed time is not kept, so a later call may return an
   * earlier time.
   */
  peek(): number {
    this.#advance()
    return Math.floor(this.#latest())
  }

  /** The latest time that the clock of the group's leader may show. */
  upperBound(): number {
    return this.#trusted.isKnown ? this.peek() + SKEW_MS_MAX : Number.POSITIVE_INFINITY
  }

  #latest(): number {
    return this.#trusted.isWaiting ? this.#time : Math.max(this.#time, this.#trusted.now())
  }

  #advance(): void {
    const monotonic = this.#clock.monotonic()
    const elapsed = monotonic - this.#updatedAt
    this.#updatedAt = monotonic
    if (this.#time === 0) return
    const agreed = this.#trusted.isWaiting ? Number.POSITIVE_INFINITY : this.#trusted.now()
    const atFullRate = this.#time + elapsed
    this.#time =
      atFullRate > agreed ? Math.max(agreed, this.#time + elapsed * AHEAD_RATE) : atFullRate
  }
}
