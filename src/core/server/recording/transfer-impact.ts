import { Histogram } from '../../../base/platform/metrics.ts'
import type { HealthReport } from '../../../base/protocol/health/report.ts'
import { LOCAL_COMMIT_MS } from '../../../base/protocol/timing.ts'
import { PACE_STEP_MS } from '../../replication/snapshots/transfer-pace.ts'

/** From 2 ms to 16 s, with four buckets for each doubling. */
const BOUNDS_MS = Array.from({ length: 53 }, (_, i) => 2 ** (1 + i / 4))
const SLOWDOWN_MAX = 1.5
const INTERVAL_MS_MAX = 10_000
/** An interval lasts until it has this many requests, or for INTERVAL_MS_MAX. */
const REQUESTS_MIN = 4
const USUAL_INTERVALS = 40
/** Single slow intervals are common, and those of all nodes would add up. */
const SLOW_INTERVALS_MIN = 2

/**
 * Finds out whether snapshot transfers slow the requests of this node. It compares the p99 of each
 * interval with those of earlier ones, in which no node was sending above its lowest rate. So if
 * the cause is a higher load instead, the senders slow down only until that has become usual.
 */
export class TransferImpact {
  readonly #latencies = new Histogram(BOUNDS_MS)
  #usualMs: readonly number[] = []
  #intervalStart = Number.NEGATIVE_INFINITY
  #slowIntervals = 0

  get isSlowed(): boolean {
    return this.#slowIntervals >= SLOW_INTERVALS_MIN
  }

  record(ms: number): void {
    this.#latencies.observe(ms)
  }

  /** `reports` returns those of all reachable nodes, including this one. */
  tick(now: number, reports: () => readonly HealthReport[]): void {
    const lengthMs = this.#latencies.count < REQUESTS_MIN ? INTERVAL_MS_MAX : PACE_STEP_MS
    if (now - this.#intervalStart < lengthMs) return
    this.#intervalStart = now
    const ms = this.#takeP99Ms()
    const senders = reports().filter(({ snapshots }) => snapshots?.length)
    const isSlow = ms !== undefined && senders.length > 0 && ms > this.#limitMs
    this.#slowIntervals = isSlow ? this.#slowIntervals + 1 : 0
    if (ms !== undefined && senders.every(({ isAtLowestRate }) => isAtLowestRate))
      this.#usualMs = [...this.#usualMs, ms].slice(-USUAL_INTERVALS)
  }

  get #limitMs(): number {
    const sorted = this.#usualMs.toSorted((a, b) => a - b)
    const at = (share: number): number => sorted[Math.floor(share * sorted.length)] as number
    return sorted.length === 0 ? LOCAL_COMMIT_MS : Math.max(SLOWDOWN_MAX * at(0.5), at(0.9))
  }

  /** At least the slowest request is left out. */
  #takeP99Ms(): number | undefined {
    const { counts, count } = this.#latencies
    let bucket = counts.length
    for (let slower = 0; slower <= Math.ceil(count / 100) && bucket > 0;)
      slower += counts[--bucket] as number
    counts.fill(0)
    return count < REQUESTS_MIN ? undefined : (BOUNDS_MS[bucket] ?? BOUNDS_MS.at(-1))
  }
}
