import type { Cancel, TimeDeps } from '../../../base/platform/clock.ts'
import { Semaphore, type Slot } from '../../../base/platform/semaphore.ts'
import type { Failed, Failure } from '../../../base/protocol/errors.ts'

/**
 * How many scans over many partitions run at once. One such scan can fill a node's guaranteed share
 * of requests, so that the requests of a second scan would be rejected.
 */
const ACTIVE_MAX = 1

/**
 * A FIFO queue for wide scans, which cover so many partitions that they take seconds. If they ran
 * concurrently, they would slow each other down until all of them timed out.
 */
export class ScanSlots {
  readonly #busy: Failure
  readonly #deps: TimeDeps
  readonly #slots = new Semaphore(ACTIVE_MAX)

  constructor(busy: Failure, deps: TimeDeps) {
    this.#busy = busy
    this.#deps = deps
  }

  /** Calls `start` when a slot is free. `done` gets `busy` if none is free within `timeoutMs`. */
  run<Outcome>(
    timeoutMs: number,
    start: (remainingMs: number, finish: (outcome: Outcome) => void) => Cancel,
    done: (outcome: Outcome | Failed) => void
  ): Cancel {
    const { clock, timers } = this.#deps
    const deadline = clock.monotonic() + timeoutMs
    const finish = (outcome: Outcome | Failed): void => {
      this.#slots.leave(slot)
      done(outcome)
    }
    const stopTimer = timers.after(timeoutMs, () => finish({ ok: false, failure: this.#busy }))
    let cancel: Cancel = () => {
      stopTimer()
      this.#slots.leave(slot)
    }
    const begin = (): void => {
      stopTimer()
      cancel = start(Math.max(1, deadline - clock.monotonic()), finish)
    }
    const slot = this.#slots.acquire(begin) as Slot
    if (slot.state === 'granted') begin()
    return () => cancel()
  }
}
