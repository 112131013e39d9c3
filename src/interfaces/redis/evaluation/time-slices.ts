import type { Clock, Timers } from '../../../base/platform/clock.ts'
import { TurnAllowance } from '../../../base/platform/turn-allowance.ts'
import { runUnlessDamaged } from '../../../core/state/rows/damage.ts'

/** Once evaluations have taken this long without a break, the next one waits. */
export const SLICE_MS = 50
/** The length of the break, relative to the time that the evaluations took. */
const BREAK_SHARE = 0.25
/** After this much evaluation time, a timer resets the count in the next event-loop turn. */
const COUNTED_MS_MIN = 5
/** Passing this much from a leader's rows to a socket takes about 10 ms, after the evaluation. */
const BYTES_PER_TURN = 1024 * 1024

interface Waiting {
  readonly evaluate: () => void
  readonly isSlow: (() => boolean) | undefined
}

/**
 * Keeps the evaluations of a node from running back to back for long. Each script is limited in
 * time, but several slow ones in a row would delay heartbeats until the node lost its leaderships.
 */
export class TimeSlices {
  readonly #clock: Clock
  readonly #timers: Timers
  readonly #allowance: TurnAllowance
  readonly #waiting: Waiting[] = []
  #usedMs = 0
  #isResetDue = false
  #isPaused = false

  constructor(clock: Clock, timers: Timers) {
    this.#clock = clock
    this.#timers = timers
    this.#allowance = new TurnAllowance(timers, BYTES_PER_TURN, () => this.#resume())
  }

  /** Counts a large reply. After too many, evaluations wait for the next turn of the event loop. */
  spend(bytes: number): void {
    this.#allowance.spend(bytes)
  }

  /**
   * Calls `evaluate` now, or after the current break. If `isSlow` is true then, the others that
   * wait go first.
   */
  run(evaluate: () => void, isSlow?: () => boolean): void {
    if (this.#isPaused || this.#allowance.isSpent) {
      this.#waiting.push({ evaluate, isSlow })
      return
    }
    const startedAt = this.#clock.monotonic()
    runUnlessDamaged(evaluate)
    this.#usedMs += this.#clock.monotonic() - startedAt
    if (this.#usedMs >= SLICE_MS) this.#pause()
    else if (this.#usedMs >= COUNTED_MS_MIN && !this.#isResetDue) {
      this.#isResetDue = true
      this.#timers.after(0, () => {
        this.#isResetDue = false
        this.#usedMs = 0
      })
    }
  }

  #pause(): void {
    const breakMs = this.#usedMs * BREAK_SHARE
    this.#isPaused = true
    this.#usedMs = 0
    this.#timers.after(breakMs, () => {
      this.#isPaused = false
      this.#resume()
    })
  }

  #resume(): void {
    if (this.#isPaused) return
    const slow: Waiting[] = []
    const others: Waiting[] = []
    for (const waiting of this.#waiting.splice(0))
      (waiting.isSlow?.() ? slow : others).push(waiting)
    for (const { evaluate } of others) this.run(evaluate)
    // The oldest slow evaluation is overtaken only once, so that it cannot starve.
    for (const [i, { evaluate, isSlow }] of slow.entries())
      this.run(evaluate, i === 0 ? undefined : isSlow)
  }
}
