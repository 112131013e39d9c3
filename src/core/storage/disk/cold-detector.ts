/** A read from the page cache is faster, unless the process was not running. */
const SLOW_READ_MS = 0.1
/** Waits add up over this time. */
const PERIOD_MS = 100
/** A cold store is judged again at this interval. */
const COLD_PERIOD_MS = 1_000
/** The share of its time that the main thread may wait for the device. */
const WAIT_SHARE_MAX = 0.1

/**
 * Decides whether reads should be prefetched. Passing a read to another thread costs about as much
 * CPU time as a whole get, so a few misses of the page cache do not justify it.
 *
 * The store turns cold once the main thread has waited too long in one period. It then waits no
 * more, so the wait that prefetching avoids is estimated from the blocks that the device reads.
 *
 * After a miss, the thread may also wait for a core. That time does not count, because prefetching
 * takes more CPU time from a machine that has too little.
 */
export class ColdDetector {
  readonly #countBlocks: () => number
  readonly #coreWaitMs: () => number
  #lastCoreWaitMs = 0
  #isCold = false
  /** The start of the current period, and the blocks that had been read by then. */
  #since = Number.NEGATIVE_INFINITY
  #blocksBefore = 0
  #lastBlocks: number
  #waitedMs = 0
  #msPerBlock = 0

  /**
   * `countBlocks` returns how much the process has read from devices so far, in any unit, and
   * `coreWaitMs` how long the thread has waited for a core.
   */
  constructor(countBlocks: () => number, coreWaitMs: () => number) {
    this.#coreWaitMs = coreWaitMs
    this.#countBlocks = countBlocks
    this.#lastBlocks = countBlocks()
  }

  onBlockingRead(startedAt: number, now: number): void {
    if (now - startedAt < SLOW_READ_MS || this.#isCold) return
    const [before, blocks] = [this.#lastBlocks, this.#countBlocks()]
    this.#lastBlocks = blocks
    if (blocks === before) return
    if (startedAt - this.#since > PERIOD_MS) this.#beginPeriod(startedAt, before)
    this.#waitedMs += Math.max(0, now - startedAt - this.#takeCoreWaitMs())
    if (this.#waitedMs < WAIT_SHARE_MAX * PERIOD_MS) return
    this.#isCold = true
    this.#msPerBlock = this.#waitedMs / (blocks - this.#blocksBefore)
    this.#beginPeriod(now, blocks)
  }

  isCold(now: () => number): boolean {
    if (!this.#isCold) return false
    const [at, since] = [now(), this.#since]
    if (at - since < COLD_PERIOD_MS) return true
    this.#lastBlocks = this.#countBlocks()
    const avoidedMs = this.#msPerBlock * (this.#lastBlocks - this.#blocksBefore)
    this.#isCold = avoidedMs >= (WAIT_SHARE_MAX / 2) * (at - since)
    this.#beginPeriod(at, this.#lastBlocks)
    return this.#isCold
  }

  /** The wait since the last miss. Measuring it before every read would cost too much. */
  #takeCoreWaitMs(): number {
    const before = this.#lastCoreWaitMs
    this.#lastCoreWaitMs = Math.max(before, this.#coreWaitMs())
    return this.#lastCoreWaitMs - before
  }

  #beginPeriod(at: number, blocks: number): void {
    this.#since = at
    this.#blocksBefore = blocks
    this.#waitedMs = 0
  }
}
