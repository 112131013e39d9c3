import type { Timers } from './clock.ts'

/** Runs tasks in order, and lets the event loop handle I/O whenever they have used up a budget. */
export class TurnLimiter {
  readonly #timers: Timers
  readonly #budget: number
  readonly #queue: (() => void)[] = []
  #spent = 0
  #isScheduled = false

  /** Each task costs 1, plus what it passes to `spend`. */
  constructor(timers: Timers, budget: number) {
    this.#timers = timers
    this.#budget = budget
  }

  get waiting(): number {
    return this.#queue.length
  }

  /** Runs `task` now if the budget allows, and otherwise queues it for a later turn. */
  run(task: () => void): void {
    if (this.#queue.length > 0 || this.#spent >= this.#budget) {
      this.#queue.push(task)
      return
    }
    this.spend(1)
    task()
  }

  spend(cost: number): void {
    this.#spent += cost
    if (this.#spent < this.#budget || this.#isScheduled) return
    this.#isScheduled = true
    // Use a timer, because `soon` could run the callback in the same turn.
    this.#timers.after(0, () => this.#resume())
  }

  #resume(): void {
    this.#isScheduled = false
    this.#spent = 0
    while (this.#spent < this.#budget && this.#queue.length > 0) {
      this.spend(1)
      this.#queue.shift()?.()
    }
  }
}
