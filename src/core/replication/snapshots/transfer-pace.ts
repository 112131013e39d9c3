import type { TimeDeps } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { MOVE_RATE_AUTO } from '../../../base/protocol/limits.ts'
import { RECENT_MS, STATUS_MS } from '../../../base/protocol/timing.ts'
import { RateLimiter } from './rate-limiter.ts'

/** Nodes judge the latency of their requests at this interval, and senders react as often. */
export const PACE_STEP_MS = STATUS_MS / 2

const MIB = 1024 * 1024
const BYTES_PER_SECOND = { first: 16 * MIB, min: 4 * MIB }
/** The factors of one step. The rate rises slowly if requests were slowed recently. */
const FACTOR = { slowed: 0.5, careful: 1.1, fast: 1.5 }
/**
 * Each row counts as at least this many bytes, because small rows cost more CPU than their size
 * suggests. At a low fixed rate it counts as less, to allow ROWS_PER_SECOND_MIN.
 */
const ROW_BYTES = { auto: 512, fixed: 2_048 }
const ROWS_PER_SECOND_MIN = 16_384

export interface TransferPaceDeps extends TimeDeps {
  /** The setting `moveBytesPerSecond`. */
  readonly rateSetting: () => number
  /** Whether any node reports that transfers slow its requests. */
  readonly areRequestsSlowed: () => boolean
  /** The bytes that this node has appended to its log so far. */
  readonly loggedBytes: () => number
}

/**
 * Sets the rate of all transfers of a node. With the setting `auto`, it follows TCP's congestion
 * control, with slow requests anywhere in the cluster in the place of lost packets. That covers any
 * resource that the transfers share with requests: a thread, a disk, a link or a machine.
 */
export class TransferPace {
  readonly limiter: RateLimiter
  readonly #deps: TransferPaceDeps
  #autoRate = BYTES_PER_SECOND.first
  #isAtLowestRate = false
  #slowedAt = Number.NEGATIVE_INFINITY
  #sentAt = Number.NEGATIVE_INFINITY
  #last = { at: Number.NEGATIVE_INFINITY, spentBytes: 0, loggedBytes: 0 }

  constructor(deps: TransferPaceDeps) {
    this.#deps = deps
    this.limiter = new RateLimiter({ ...deps, bytesPerSecond: () => this.bytesPerSecond })
  }

  get bytesPerSecond(): number {
    return this.#isAuto ? this.#autoRate : this.#deps.rateSetting()
  }

  /** Also true while the transfers wait for their receivers. */
  get isAtLowestRate(): boolean {
    return this.#isAuto && this.#isAtLowestRate
  }

  get #isAuto(): boolean {
    return this.#deps.rateSetting() === MOVE_RATE_AUTO
  }

  /** What a chunk counts against the rate, in bytes. */
  costOf(bytes: number, rows: number): number {
    const fixed = Math.min(ROW_BYTES.fixed, this.bytesPerSecond / ROWS_PER_SECOND_MIN)
    return Math.max(bytes, rows * (this.#isAuto ? ROW_BYTES.auto : fixed))
  }

  tick(now: number): void {
    const last = this.#last
    if (now - last.at < PACE_STEP_MS) return
    const [{ spentBytes }, loggedBytes] = [this.limiter, this.#deps.loggedBytes()]
    const perSecond = (bytes: number): number => (1_000 * bytes) / (now - last.at)
    this.#last = { at: now, spentBytes, loggedBytes }
    // At a lower rate, the entries that follow a snapshot would outgrow it.
    const lowest = Math.max(BYTES_PER_SECOND.min, perSecond(loggedBytes - last.loggedBytes))
    this.#autoRate = Math.max(lowest, this.#nextRate(now, perSecond(spentBytes - last.spentBytes)))
    this.#isAtLowestRate = this.#autoRate === lowest || spentBytes === last.spentBytes
  }

  #nextRate(now: number, reached: number): number {
    const rate = this.#autoRate
    if (reached === 0) return now - this.#sentAt < RECENT_MS ? rate : BYTES_PER_SECOND.first
    this.#sentAt = now
    if (this.#deps.areRequestsSlowed()) {
      probe('replication: slow requests lower the rate of snapshots')
      this.#slowedAt = now
      return FACTOR.slowed * Math.min(rate, reached)
    }
    // Something else limits the transfers, so a higher rate would be untested.
    if (2 * reached < rate) return rate
    return rate * (now - this.#slowedAt < RECENT_MS ? FACTOR.careful : FACTOR.fast)
  }
}
