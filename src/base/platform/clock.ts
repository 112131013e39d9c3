export interface Clock {
  /**
   * Fractional milliseconds since an arbitrary start; never decreases. Unlike timers, this clock
   * keeps counting while the machine is suspended.
   */
  monotonic(): number
  /** Unix time in whole ms. It can jump in either direction, so safety must not rely on it. */
  wall(): number
}

export interface MachineBoot {
  readonly id: number
  /** The machine's uptime when the monotonic clock of this process was 0. */
  readonly uptimeAtStartMs: number
}

export type Cancel = () => void

/** Schedules callbacks. A callback never runs synchronously inside the call that schedules it. */
export interface Timers {
  /** Calls `run` once, after at least `delayMs`. Cancelling twice is harmless. */
  after(delayMs: number, run: () => void): Cancel
  /**
   * Calls `run` at the end of this event-loop turn, after pending input has been handled. This is
   * how the frames, log records and proposals of one turn are batched.
   */
  soon(run: () => void): void
  /** Like `soon`, but after the frames that this turn has sent so far have left. */
  afterOutput(run: () => void): void
  /** Like `soon`, but in a later turn, so that the output of this turn is sent first. */
  nextTurn(run: () => void): void
}

export interface TimeDeps {
  readonly clock: Clock
  readonly timers: Timers
}
