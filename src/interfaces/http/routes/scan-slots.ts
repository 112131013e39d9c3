import type { Cancel, Clock, Timers } from '../../../base/platform/clock.ts'
import { Semaphore, type Slot } from '../../../base/platform/semaphore.ts'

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
  readonly #slots = new Semaphore(ACTIVE_MAX)

  constructor(clock: Clock, timers: Timers) {
    this.#clock = clock
    this.#timers = timers
  }

  /** Calls `start` when a slot is free, or `onTimeout` if none is free within `timeoutMs`. */
  acquire(timeoutMs: number, start: StartScan, onTimeout: () => void): Cancel {
    const deadline = this.#clock.monotonic() + timeoutMs
    const leave = (): void => this.#slots.leave(slot)
    const stopTimer = this.#timers.after(timeoutMs, () => {
      leave()
      onTimeout()
    })
    let cancel: Cancel = () => {
      stopTimer()
      leave()
    }
    const begin = (): void => {
      stopTimer()
      cancel = start(Math.max(1, deadline - this.#clock.monotonic()), leave)
    }
    const slot = this.#slots.acquire(begin) as Slot
    if (slot.state === 'granted') begin()
    return () => cancel()
  }
}
