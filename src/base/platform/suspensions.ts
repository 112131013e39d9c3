/** All sources return milliseconds. */
interface TimeSources {
  /** On Linux and macOS, this clock stops while the machine is suspended. */
  readonly running: () => number
  readonly wall: () => number
  /** Time since boot including suspensions, with a resolution of 10 ms to 1 s, if available. */
  readonly uptime: (() => number) | undefined
}

/** Smaller jumps of the wall clock are ignored. */
const STEP_MS = 500
/** How often the wall clock is read. Reading it every time would double the cost of `elapsed`. */
const CHECK_MS = 5
/**
 * The uptime is read at least this often, so that a jump of the uptime alone, which happens in
 * containers, is not later mistaken for a suspension.
 */
const RESYNC_MS = 10_000

/**
 * Measures elapsed time, including suspensions of the machine.
 *
 * When the wall clock jumps, either the machine was suspended or the clock was set. Only a
 * suspension makes the uptime jump too. The smaller of the two jumps is counted, because in some
 * containers the uptime jumps on its own. If the uptime is unavailable, every forward jump counts
 * as a suspension: giving up a valid lock is safer than using an expired one.
 */
export class SuspendAwareClock {
  readonly #sources: TimeSources
  #suspendedMs = 0
  /** How far the wall clock and the uptime were ahead of `running()` at the last resync. */
  #wallOffset: number
  #uptimeOffset: number
  #resyncAt: number
  #checkAt = 0

  constructor(sources: TimeSources) {
    this.#sources = sources
    const running = sources.running()
    this.#wallOffset = sources.wall() - running
    this.#uptimeOffset = this.#readUptime(running)
    this.#resyncAt = running + RESYNC_MS
  }

  elapsed(): number {
    const running = this.#sources.running()
    if (running >= this.#checkAt) {
      this.#checkAt = running + CHECK_MS
      const wall = this.#sources.wall() - running
      const hasJumped = Math.abs(wall - this.#wallOffset) > STEP_MS
      if (hasJumped || running >= this.#resyncAt) this.#resync(running, wall)
    }
    return running + this.#suspendedMs
  }

  #resync(running: number, wall: number): void {
    const uptime = this.#readUptime(running)
    const wallJump = wall - this.#wallOffset
    const suspendedMs = this.#sources.uptime
      ? Math.min(wallJump, uptime - this.#uptimeOffset)
      : wallJump
    if (suspendedMs > STEP_MS) this.#suspendedMs += suspendedMs
    this.#wallOffset = wall
    this.#uptimeOffset = uptime
    this.#resyncAt = running + RESYNC_MS
  }

  /**
   * Returns the system uptime minus `running`. If the uptime cannot be read, returns the previous
   * difference.
   */
  #readUptime(running: number): number {
    try {
      return (this.#sources.uptime?.() ?? 0) - running
    } catch {
      return this.#uptimeOffset ?? 0
    }
  }
}
