import type { Clock } from '../platform/clock.ts'

/** The wall clock, checked against the other nodes; see ClusterClock. */
export interface TrustedClock {
  /** Unix time in whole ms. Not monotonic. */
  now(): number
  /**
   * Whether `now()` is close to the time that the nodes agree on. If so, it can be trusted even if
   * the clock has jumped.
   */
  readonly isReliable: boolean
  /**
   * Returns `now()` if `isReliable`. Otherwise returns the time that the other nodes agree on, or
   * undefined if there is none.
   */
  agreed(): number | undefined
  /** The best available estimate of Unix time, even if the clock is unreliable. */
  estimate(): number
  /** True if the clock was set back, so that the node cannot know how long it was down. */
  readonly isGuess?: boolean
}

/** A group clock that is ahead of the wall clock runs at this rate until the two agree. */
const AHEAD_RATE = 0.9

/**
 * The time of one group, which never stops or goes back. It advances with the monotonic clock from
 * the latest entry time, and jumps forward only to a time that the nodes agree on. So a faulty wall
 * clock neither stretches nor shortens a TTL.
 * A new group starts from the best estimate even if the clock is unreliable. If it started from 0,
 * every TTL would expire under the first leader with a correct clock.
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

  #latest(): number {
    const agreed = this.#trusted.agreed()
    if (agreed !== undefined) return Math.max(this.#time, agreed)
    return this.#time === 0 ? this.#trusted.estimate() : this.#time
  }

  #advance(): void {
    const monotonic = this.#clock.monotonic()
    const elapsed = monotonic - this.#updatedAt
    this.#updatedAt = monotonic
    if (this.#time === 0) return
    const wallTime = this.#trusted.isReliable ? this.#trusted.now() : Number.POSITIVE_INFINITY
    const atFullRate = this.#time + elapsed
    this.#time =
      atFullRate > wallTime ? Math.max(wallTime, this.#time + elapsed * AHEAD_RATE) : atFullRate
  }
}
