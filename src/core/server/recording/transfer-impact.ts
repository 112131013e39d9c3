import { Histogram } from '../../../base/platform/metrics.ts'
import type { HealthReport } from '../../../base/protocol/health/report.ts'
import { LOCAL_COMMIT_MS } from '../../../base/protocol/timing.ts'
import { PACE_STEP_MS } from '../../replication/snapshots/transfer-pace.ts'

/** From 2 ms to 16 s, with four buckets for each doubling. */
const BOUNDS_MS = Array.from({ length: 53 }, (_, i) => 2 ** (1 + i / 4))
const SLOWDOWN_MAX = 1.5
/** An interval with fewer requests says nothing. */
const REQUESTS_MIN = 4
/** The usual latency is this quantile of so many earlier intervals. */
const USUAL = { quantile: 0.75, intervals: 40 }

/**
 * Finds out whether snapshot transfers slow the requests of this node. It compares the p99 of each
 * interval with those of earlier ones, in which no node was sending above its lowest rate. So if
 * the cause is a higher load instead, the senders slow down only until that has become usual.
 */
export class TransferImpact {
  isSlowed = false
  readonly #latencies = new Histogram(BOUNDS_MS)
  #usualMs: readonly number[] = []
  #intervalEnd = Number.NEGATIVE_INFINITY

  record(ms: number): void {
    this.#latencies.observe(ms)
  }

  /** `reports` returns those of all reachable nodes, including this one. */
  tick(now: number, reports: () => readonly HealthReport[]): void {
    if (now < this.#intervalEnd) return
    this.#intervalEnd = now + PACE_STEP_MS
    const ms = this.#takeP99Ms()
    this.isSlowed = false
    if (ms === undefined) return
    const senders = reports().filter(({ snapshots }) => snapshots?.length)
    this.isSlowed = senders.length > 0 && ms > this.#limitMs
    if (senders.every(({ isAtLowestRate }) => isAtLowestRate))
      this.#usualMs = [...this.#usualMs, ms].slice(-USUAL.intervals)
  }

  get #limitMs(): number {
    const sorted = this.#usualMs.toSorted((a, b) => a - b)
    const usualMs = sorted[Math.floor(USUAL.quantile * sorted.length)]
    return usualMs === undefined ? LOCAL_COMMIT_MS : SLOWDOWN_MAX * usualMs
  }

  /** At least the slowest request is left out. */
  #takeP99Ms(): number | undefined {
    const { counts, count } = this.#latencies
    let bucket = counts.length
    for (let slower = 0; slower <= Math.ceil(count / 100) && bucket > 0; )
      slower += counts[--bucket] as number
    counts.fill(0)
    return count < REQUESTS_MIN ? undefined : (BOUNDS_MS[bucket] ?? BOUNDS_MS.at(-1))
  }
}
