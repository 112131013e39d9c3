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
const LOOK_MS = 10_000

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
export class Suspensions {
  readonly #sources: TimeSources
  #suspendedMs = 0
  /** The wall clock and the uptime less the running time, at the last look. */
  #wall: number
  #uptime: number
  #lookAt: number
  #checkAt = 0

  constructor(sources: TimeSources) {
    this.#sources = sources
    const running = sources.running()
    this.#wall = sources.wall() - running
    this.#uptime = this.#readUptime(running)
    this.#lookAt = running + LOOK_MS
  }

  elapsed(): number {
    const running = this.#sources.running()
    if (running >= this.#checkAt) {
      this.#checkAt = running + CHECK_MS
      const wall = this.#sources.wall() - running
      const isMoved = Math.abs(wall - this.#wall) > STEP_MS
      if (isMoved || running >= this.#lookAt) this.#look(running, wall)
    }
    return running + this.#suspendedMs
  }

  #look(running: number, wall: number): void {
    const uptime = this.#readUptime(running)
    const byWall = wall - this.#wall
    const suspendedMs = this.#sources.uptime ? Math.min(byWall, uptime - this.#uptime) : byWall
    if (suspendedMs > STEP_MS) this.#suspendedMs += suspendedMs
    this.#wall = wall
    this.#uptime = uptime
    this.#lookAt = running + LOOK_MS
  }

  /** A platform that fails to tell it says nothing of a suspension. */
  #readUptime(running: number): number {
    try {
      return (this.#sources.uptime?.() ?? 0) - running
    } catch {
      return this.#uptime ?? 0
    }
  }
}
