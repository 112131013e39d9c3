import type { Cancel, Clock, Timers } from '../../../base/platform/clock.ts'

/**
 * How many scans over many partitions run at once. One such scan can fill a node's guaranteed share
 * of requests, so that the requests of a second scan would be rejected.
 */
const ACTIVE_MAX = 1

/** Starts a scan, which must call `done` when it ends. */
type StartScan = (timeoutMs: number, done: () => void) => Cancel

/**
 * A FIFO queue for wide scans, which cover so many partitions that they take seconds. If they ran
 * concurrently, they would slow each other down until all of them timed out.
 */
export class ScanSlots {
  readonly #clock: Clock
  readonly #timers: Timers
  readonly #queue = new Set<() => void>()
  #active = 0

  constructor(clock: Clock, timers: Timers) {
    this.#clock = clock
    this.#timers = timers
  }

  /** Calls `start` when a slot is free, or `onTimeout` if none is free within `timeoutMs`. */
  acquire(timeoutMs: number, start: StartScan, onTimeout: () => void): Cancel {
    const deadline = this.#clock.monotonic() + timeoutMs
    let cancel: Cancel
    const begin = (): void => {
      cancel()
      this.#active++
      let isReleased = false
      cancel = start(Math.max(1, deadline - this.#clock.monotonic()), () => {
        if (isReleased) return
        isReleased = true
        this.#active--
        this.#startQueued()
      })
    }
    const stopTimer = this.#timers.after(timeoutMs, () => {
      this.#queue.delete(begin)
      onTimeout()
    })
    cancel = () => {
      stopTimer()
      this.#queue.delete(begin)
    }
    this.#queue.add(begin)
    this.#startQueued()
    return () => cancel()
  }

  #startQueued(): void {
    for (const begin of this.#queue) {
      if (this.#active >= ACTIVE_MAX) return
      this.#queue.delete(begin)
      begin()
    }
  }
}
