import { LATENCY_MS } from '../../../base/platform/metrics.ts'
import { sumOf } from '../../../base/platform/sum.ts'
import { utf8 } from '../../../base/protocol/bytes.ts'
import { partitionOfGroup } from '../../../base/protocol/ids.ts'
import type {
  ClusterHistory,
  ClusterLoad,
  ClusterStats,
  Rates
} from '../../../base/protocol/inspection/api.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { homePrefix, OVERSIZED_ADVICE } from '../../../client/redis/key-layout.ts'
import {
  addCounts,
  type Counts,
  FIELD,
  MINUTE_MS,
  MINUTES
} from '../../../core/server/recording/traffic.ts'
import type { NodeReports, Survey } from './survey.ts'

const MIB = 1024 * 1024

const rounded = (value: number): number => Math.round(value * 100) / 100

export function statsOf(
  { deps }: Survey,
  { reports, unreachable }: NodeReports<'stats'>
): ClusterStats {
  const all = [...reports.values()]
  return {
    time: deps.date(),
    unreachable,
    rates: ratesOf(all.map(({ counts }) => counts)),
    nodes: Array.from(reports, ([id, report]) => {
      const { counts, lag: _lag, events: _events, slow: _slow, ...figures } = report
      const { reads, writes, transactions } = ratesOf([counts])
      return {
        id,
        ...figures,
        startedAt: deps.date(figures.startedAt),
        requests: rounded(reads + writes + transactions)
      }
    }),
    lag: sumByName(
      all.map(({ lag }) => lag),
      [...reports.keys(), ...unreachable]
    ),
    downSince: Object.fromEntries(
      Array.from(deps.events.downSince, ([node, time]) => [node, deps.date(time)])
    )
  }
}

export async function readHistory(survey: Survey): Promise<ClusterHistory> {
  const time = survey.deps.time()
  const firstMinute = Math.floor(time / MINUTE_MS) - MINUTES + 1
  const { reports, unreachable } = await survey.allNodes('history', { firstMinute })
  const all = [...reports.values()]
  const points = Array.from({ length: MINUTES }, (_, i) => {
    const counts = all.map(({ minutes }) => minutes[i] ?? []).filter((one) => one[FIELD.ms])
    return counts.length === 0 ? undefined : ratesOf(counts)
  })
  const names = Object.keys(ratesOf([])) as (keyof Rates)[]
  const series = names.map((name) => [name, points.map((point) => point?.[name] ?? null)])
  return {
    time: survey.deps.date(time),
    unreachable,
    start: survey.deps.date(firstMinute * MINUTE_MS),
    stepMs: MINUTE_MS,
    series: Object.fromEntries(series),
    errorCodes: sumByName(all.map(({ errorCodes }) => errorCodes))
  }
}

export async function readLoad(survey: Survey): Promise<ClusterLoad> {
  const [{ reports, unreachable }, sizes] = await Promise.all([
    survey.allNodes('load', {}),
    readSizes(survey)
  ])
  const requests = sizes.keys.map((keys): number | null => (keys === null ? null : 0))
  const all = [...reports.values()]
  for (const [group, rate] of all.flatMap(({ rates }) => rates)) {
    const partition = partitionOfGroup(group)
    if (partition >= 0) requests[partition] = rounded((requests[partition] ?? 0) + rate)
  }
  const warnings = Array.from(
    new Map(all.flatMap(({ oversized }) => oversized)),
    ([database, bytes]) => ({
      type: 'redis-database-size' as const,
      partition: partitionOf(utf8(homePrefix(database)), requests.length),
      message:
        `Redis database ${database} has outgrown its partition ` +
        `(${Math.round(bytes / MIB)} MiB): ${OVERSIZED_ADVICE}`
    })
  )
  return { time: survey.deps.date(), unreachable, requests, ...sizes, warnings }
}

export async function readSizes(
  survey: Survey,
  wanted = survey.allGroups,
  attempts = 1
): Promise<Pick<ClusterLoad, 'bytes' | 'keys'>> {
  const unknown = () => new Array<number | null>(survey.map.settings.partitions).fill(null)
  const sizes = { bytes: unknown(), keys: unknown() }
  let remaining = wanted
  for (let attempt = 0; attempt < attempts && remaining.length > 0; attempt++) {
    const { reports, missing } = await survey.groups(remaining, 'sizes', (groups) => ({ groups }))
    for (const [group, keys, bytes] of reports.flat()) {
      sizes.keys[partitionOfGroup(group)] = keys
      sizes.bytes[partitionOfGroup(group)] = bytes
    }
    remaining = missing
  }
  return sizes
}

/** Combines the counts of several nodes. Percentiles come from the sum of their histograms. */
export function ratesOf(nodes: readonly Counts[]): Rates {
  const buckets: number[] = []
  for (const counts of nodes) addCounts(buckets, counts.slice(FIELD.latency))
  const rate = (field: number): number =>
    rounded(sumOf(nodes, (counts) => (1_000 * (counts[field] ?? 0)) / (counts[FIELD.ms] || 1)))
  return {
    reads: rate(FIELD.reads),
    writes: rate(FIELD.writes),
    transactions: rate(FIELD.transactions),
    errors: rate(FIELD.errors),
    p50Ms: quantile(buckets, 0.5),
    p99Ms: quantile(buckets, 0.99)
  }
}

/** Interpolates within a bucket, as `histogram_quantile` of Prometheus does. */
function quantile(buckets: readonly number[], share: number): number {
  let rank = share * buckets.reduce((sum, count) => sum + count, 0)
  for (let i = 0; i < buckets.length && rank > 0; i++) {
    const count = buckets[i] as number
    const low = LATENCY_MS[i - 1] ?? 0
    if (rank <= count) return rounded(low + (((LATENCY_MS[i] ?? low) - low) * rank) / count)
    rank -= count
  }
  return 0
}

function sumByName(
  records: readonly Readonly<Record<string, number>>[],
  names: readonly string[] = []
): Record<string, number> {
  const sums = Object.fromEntries(names.map((name) => [name, 0]))
  for (const [name, count] of records.flatMap((record) => Object.entries(record)))
    sums[name] = (sums[name] ?? 0) + count
  return sums
}
