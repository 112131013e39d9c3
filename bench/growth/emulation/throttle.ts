/** Counters of a thread, in real milliseconds. */
export interface ThreadTimes {
  readonly now: number
  readonly cpu: number
  /** Time that the event loop has waited for events. */
  readonly idle: number
}

export interface Thread {
  times(): ThreadTimes
  block(ms: number): void
}

/** The kernel cannot time shorter waits, so they are added to the next one. */
const WAIT_MS_MIN = 0.25
/** A busy thread makes up for this much time that it woke up late or waited for a core. */
const CATCH_UP_MS_MAX = 5
/** Polling for events counts as a little idle time even if some are ready. */
const POLL_MS_MAX = 0.05

/** Makes the work of a thread take `slowdown` times its CPU time. */
export class Throttle {
  readonly #thread: Thread
  readonly #slowdown: number
  #last: ThreadTimes
  #finishesAt: number

  constructor(thread: Thread, slowdown: number) {
    this.#thread = thread
    this.#slowdown = slowdown
    this.#last = thread.times()
    this.#finishesAt = this.#last.now
  }

  /** Blocks until the slower processor would have finished the work done so far. */
  wait(): void {
    const times = this.#thread.times()
    const idleMs = times.idle - this.#last.idle
    const catchUpMs = idleMs > POLL_MS_MAX ? 0 : CATCH_UP_MS_MAX
    const startedAt = Math.max(this.#finishesAt, this.#last.now + idleMs - catchUpMs)
    this.#finishesAt = startedAt + this.#slowdown * (times.cpu - this.#last.cpu)
    this.#last = times
    if (this.#finishesAt - times.now < WAIT_MS_MIN) return
    this.#thread.block(this.#finishesAt - times.now)
    // The CPU time of blocking is not part of the emulated work.
    this.#last = this.#thread.times()
  }
}
