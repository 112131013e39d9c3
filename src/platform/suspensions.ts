/** Three ways to measure time, in ms. */
export interface TimeSources {
  /** Goes on while the machine runs, and on Linux and macOS not while it is suspended. */
  readonly running: () => number
  readonly wall: () => number
  /**
   * Since the start of the machine, suspensions included, in steps of 10 ms to 1 s. Undefined: this
   * platform does not tell.
   */
  readonly uptime: (() => number) | undefined
}

/** A wall clock that moved by less was not set, nor was the machine suspended for long. */
const STEP_MS = 500
/** While it runs, the wall clock is read so often: each read takes as long as one of `running`. */
const CHECK_MS = 5
/** `uptime` takes 20 us. It is read so often without a reason, to notice when its base changes. */
const RESYNC_MS = 10_000

/**
 * Elapsed time that goes on while the machine is suspended. A suspension moves the wall clock
 * against the running time; only then the uptime is read, which says whether it was one, or the
 * clock was set.
 *
 * In some containers the uptime is that of the container, read from a file system that may be
 * replaced while they run: what it jumps by counts only as far as the wall clock moved, too. Where
 * there is none a wall clock that goes forward is taken for a suspension: to take a lock for lost
 * without need is better than to keep it without right.
 */
export class SuspendAwareClock {
  readonly #sources: TimeSources
  #suspendedMs = 0
  /** The wall clock and the uptime less the running time, at the last look. */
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

  /** A platform that fails to tell it says nothing of a suspension. */
  #readUptime(running: number): number {
    try {
      return (this.#sources.uptime?.() ?? 0) - running
    } catch {
      return this.#uptimeOffset ?? 0
    }
  }
}
