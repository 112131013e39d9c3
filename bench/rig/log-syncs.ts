import { UserError } from '../../cluster/arguments.ts'
import { at, rounded } from './figures.ts'

/** The log syncs of all nodes during an interval. */
export interface LogSyncs {
  readonly count: number
  readonly meanMs: number
  /** Interpolated linearly within a histogram bucket. */
  readonly p50Ms: number
}

/** Counters since the start of the nodes. */
export interface SyncCounts {
  readonly sumMs: number
  /** Cumulative, as in /metrics: `count` syncs took at most `ms`. */
  readonly buckets: readonly { readonly ms: number; readonly count: number }[]
}

const NAME = 'keymesh_log_sync_duration_seconds'
const BUCKET = new RegExp(`^${NAME}_bucket\\{.*le="([^"]+)".*\\} (\\S+)$`, 'gm')
const SUM = new RegExp(`^${NAME}_sum(?:\\{.*\\})? (\\S+)$`, 'm')

/** Sums the counters of all nodes. */
export async function syncCounts(urls: readonly string[]): Promise<SyncCounts> {
  const each = await Promise.all(urls.map(countsOf))
  return {
    sumMs: each.reduce((sum, { sumMs }) => sum + sumMs, 0),
    buckets: (each[0]?.buckets ?? []).map(({ ms }, i) => {
      const count = each.reduce((sum, { buckets }) => sum + (buckets[i]?.count ?? 0), 0)
      return { ms, count }
    })
  }
}

async function countsOf(url: string): Promise<SyncCounts> {
  const response = await fetch(`${url}/metrics`)
  const text = await response.text()
  if (!response.ok) throw new UserError(`${url}/metrics answers ${response.status}: ${text}`)
  const buckets = [...text.matchAll(BUCKET)].map(([, bound, count]) => {
    return {
      ms: bound === '+Inf' ? Number.POSITIVE_INFINITY : Number(bound) * 1_000,
      count: Number(count)
    }
  })
  const sum = SUM.exec(text)?.[1]
  if (buckets.length === 0 || sum === undefined) throw new UserError(`${url}: no ${NAME}`)
  return { sumMs: Number(sum) * 1_000, buckets }
}

/** Sums the syncs of several intervals, each given by the counters before and after it. */
export function syncsBetween(
  intervals: readonly (readonly [before: SyncCounts, after: SyncCounts])[]
): LogSyncs {
  const sumMs = total(intervals, ({ sumMs }) => sumMs)
  const bounds = (intervals[0]?.[0].buckets ?? []).map(({ ms }) => ms)
  const counts = bounds.map((_, i) => total(intervals, ({ buckets }) => buckets[i]?.count ?? 0))
  const count = counts.at(-1) ?? 0
  const meanMs = rounded(sumMs / Math.max(1, count))
  return { count, meanMs, p50Ms: rounded(middle(bounds, counts)) }
}

function total(
  intervals: readonly (readonly [SyncCounts, SyncCounts])[],
  of: (counts: SyncCounts) => number
): number {
  return intervals.reduce((sum, [before, after]) => sum + of(after) - of(before), 0)
}

function middle(bounds: readonly number[], cumulative: readonly number[]): number {
  const half = (cumulative.at(-1) ?? 0) / 2
  const i = cumulative.findIndex((count) => count >= half && count > 0)
  if (i < 0) return 0
  const [from, to] = [bounds[i - 1] ?? 0, bounds[i] ?? 0]
  const [below, upTo] = [cumulative[i - 1] ?? 0, cumulative[i] ?? 0]
  // The last bucket has no upper bound.
  return Number.isFinite(to) ? at([from, to], (half - below) / (upTo - below)) : from
}
