import type { Clock } from '../platform/clock.ts'
import type { Index } from '../raft/types.ts'

/** The wall clock as far as this node may trust it; see ClusterClock. */
export interface TrustedClock {
  /** Unix time, whole ms. It may go back. */
  now(): number
  /** Whether `now` may be followed wherever it leads. */
  readonly isReliable: boolean
  /** `now` if it is fit, else what the other nodes agree on; undefined: nobody knows. */
  agreed(): number | undefined
  /** The best guess there is at Unix time, fit or not: for what has no time to go on from. */
  estimate(): number
  /** Nobody knows how much time passed before this process started: the clock had gone back. */
  readonly isGuess?: boolean
}

/** A group ahead of the clock goes on so fast: it falls back in line, and keys still expire. */
const AHEAD_RATE = 0.9

/**
 * What time it is in one group (design §7 *Time*). It never stands still and never goes back: from
 * the latest time an entry brought it runs with the monotonic clock, and it leaps forward only to a
 * time that nodes agree on: a replica that was down and leads at once goes by that, too. So a wall
 * clock that fails, on whichever side, stretches or shortens no ttl, and an entry time far in the
 * future harms nothing that is written after it.
 *
 * A group that was never written to has no time. It begins with the likeliest one, also beside a
 * clock that is not fit: with elapsed time alone it would be 1970 there, and all that has a ttl
 * would be gone with the first leader whose clock is right.
 */
export class GroupClock {
  readonly #clock: Clock
  readonly #trusted: TrustedClock
  /** The group's time, fractional, when the monotonic clock showed `#at`; 0: it has none yet. */
  #time: number
  #updatedAt: number

  constructor(clock: Clock, trusted: TrustedClock, time: number) {
    this.#clock = clock
    this.#trusted = trusted
    this.#time = time
    this.#updatedAt = clock.monotonic()
  }

  /** An applied entry brought the group's state to `time`. */
  observe(time: number): void {
    this.#advance()
    if (time > this.#time) this.#time = time
  }

  /** The time to propose now, whole ms: never less than any before it. */
  now(): number {
    this.#advance()
    this.#time = this.#latest()
    return Math.floor(this.#time)
  }

  /** What `now` would say, for a look at what expired: no later time is bound by it. */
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

/** What a leader told: everything committed before `askedAt` is at or below `index`. */
interface LeaderProgress {
  readonly requestedAt: number
  readonly index: Index
}

/**
 * When the state of one replica was last known to be its group's, on the monotonic clock of this
 * node (docs/decisions/0060). Nothing is known of the lives before this one.
 */
export class StalenessTracker {
  /** A read asked how old the state is since its leader was last asked. */
  needsRefresh = false
  #currentAt = Number.NEGATIVE_INFINITY
  /** Not applied so far yet. One is enough: what is told meanwhile is told again. */
  #pending: LeaderProgress | undefined

  /** A confirmed leader, asked at `askedAt`, was at `index`; the state here is at `applied`. */
  record(requestedAt: number, index: Index, applied: Index): void {
    this.#applyPending(applied)
    if (requestedAt <= this.#currentAt) return
    if (applied >= index) this.#currentAt = requestedAt
    else this.#pending ??= { requestedAt, index }
  }

  /** Nothing was committed before then that the state at `applied` has not; -Infinity: unknown. */
  currentAt(applied: Index): number {
    this.#applyPending(applied)
    return this.#currentAt
  }

  #applyPending(applied: Index): void {
    const pending = this.#pending
    if (pending === undefined || applied < pending.index) return
    this.#pending = undefined
    this.#currentAt = Math.max(this.#currentAt, pending.requestedAt)
  }
}
