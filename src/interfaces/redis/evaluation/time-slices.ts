import type { Clock, Timers } from '../../../base/platform/clock.ts'
import { runUnlessDamaged } from '../../../core/state/damage.ts'

/** Once evaluations have taken this long without a break, the next one waits. */
export const SLICE_MS = 50
/** The length of the break, relative to the time that the evaluations took. */
const BREAK_SHARE = 0.25
/** After this much evaluation time, a timer resets the count in the next event-loop turn. */
const COUNTED_MS_MIN = 5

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
  readonly #waiting: Waiting[] = []
  #usedMs = 0
  #isResetDue = false
  #isPaused = false

  constructor(clock: Clock, timers: Timers) {
    this.#clock = clock
    this.#timers = timers
  }

  /**
   * Calls `evaluate` now, or after the current break. If `isSlow` is true then, the others that
   * wait go first.
   */
  run(evaluate: () => void, isSlow?: () => boolean): void {
    if (this.#isPaused) {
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
      const slow: Waiting[] = []
      const others: Waiting[] = []
      for (const waiting of this.#waiting.splice(0))
        (waiting.isSlow?.() ? slow : others).push(waiting)
      for (const { evaluate } of others) this.run(evaluate)
      // The oldest slow evaluation is overtaken only once, so that it cannot starve.
      for (const [i, { evaluate, isSlow }] of slow.entries())
        this.run(evaluate, i === 0 ? undefined : isSlow)
    })
  }
}
