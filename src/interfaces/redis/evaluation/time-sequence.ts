/** A sequence that is further ahead has followed a wrong clock, and starts again. */
const AHEAD_US_MAX = 10_000_000

/**
 * The readings of `TIME`. Group time has whole milliseconds and stands still during a batch, but
 * programs use the microseconds as unique names. So each reading is later than the one before.
 */
export class TimeSequence {
  /** The latest reading, in Unix microseconds. */
  lastUs: number
  readonly #offsetUs: number

  /** The first reading of each millisecond is at `offsetUs`. */
  constructor(lastUs = 0, offsetUs = 0) {
    this.lastUs = lastUs
    this.#offsetUs = offsetUs
  }

  next(nowMs: number): number {
    const nowUs = nowMs * 1_000 + this.#offsetUs
    const follows = this.lastUs >= nowUs && this.lastUs < nowUs + AHEAD_US_MAX
    this.lastUs = follows ? this.lastUs + 1 : nowUs
    return this.lastUs
  }
}
