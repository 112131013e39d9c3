import type { TimeDeps } from '../../../base/platform/clock.ts'

/** An idle rate limiter saves up at most this many milliseconds' worth of bytes. */
const BURST_MS = 50
/** A waiting sender notices a new rate within this time. */
const WAIT_MS_MAX = 100

interface RateLimiterOptions extends TimeDeps {
  readonly bytesPerSecond: () => number
}

/** A token bucket shared by all transfers of a node, so that the rate holds for their sum. */
export class RateLimiter {
  /** The cost of all chunks so far. */
  spentBytes = 0
  readonly #options: RateLimiterOptions
  readonly #waiting: (() => number)[] = []
  /** The bytes that may be sent now. Negative after a chunk that exceeded the balance. */
  #balance = 0
  #refilledAt = Number.NEGATIVE_INFINITY
  #isRunning = false

  constructor(options: RateLimiterOptions) {
    this.#options = options
  }

  /**
   * Calls `send` when the rate allows, possibly at once. `send` must return the cost of the chunk
   * that it sent, in bytes.
   */
  enqueue(send: () => number): void {
    this.#waiting.push(send)
    if (!this.#isRunning) this.#run()
  }

  /** Counts bytes that bypassed the queue. */
  spend(bytes: number): void {
    this.#balance -= bytes
    this.spentBytes += bytes
  }

  #run(): void {
    this.#isRunning = true
    while (this.#waiting.length > 0) {
      const waitMs = this.#waitMs()
      if (waitMs > 0) {
        // The wait is bounded, so that a new rate limit takes effect quickly.
        this.#options.timers.after(Math.min(waitMs, WAIT_MS_MAX), () => this.#run())
        return
      }
      this.spend(this.#waiting.shift()?.() ?? 0)
    }
    this.#isRunning = false
  }

  #waitMs(): number {
    const { clock, bytesPerSecond } = this.#options
    const now = clock.monotonic()
    const perMs = bytesPerSecond() / 1_000
    const refilled = this.#balance + (now - this.#refilledAt) * perMs
    this.#balance = Math.min(refilled, BURST_MS * perMs)
    this.#refilledAt = now
    return this.#balance >= 0 ? 0 : Math.ceil(-this.#balance / perMs)
  }
}
