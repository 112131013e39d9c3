import Table from 'cli-table3'
import { at, whole } from '../../bench/rig/figures.ts'
import type { RoundReport } from './round.ts'

export interface Outcome {
  readonly reports: readonly RoundReport[]
  /** The reason for each fault that this system cannot inject. */
  readonly skipped: ReadonlyMap<string, string>
  readonly anomalies: readonly string[]
  readonly options: { readonly seed: string }
  readonly usesNamespaces: boolean
  readonly tookMs: number
}

const COLUMNS = [
  'fault',
  'rounds',
  'injected',
  'answered',
  'failed',
  'unknown',
  'committed',
  'recovery, ms',
  'cleanup, ms'
] as const

export function formatSummary(outcome: Outcome): string {
  const { reports, skipped, anomalies, usesNamespaces } = outcome
  const table = new Table({
    head: [...COLUMNS],
    style: { head: [], border: [] },
    chars: { mid: '', 'left-mid': '', 'mid-mid': '', 'right-mid': '' },
    colAligns: COLUMNS.map((_, i) => (i === 0 ? 'left' : 'right'))
  })
  for (const name of new Set(reports.map(({ fault }) => fault))) {
    table.push(
      row(
        name,
        reports.filter(({ fault }) => fault === name)
      )
    )
  }
  table.push(row('all', reports))
  const minutes = (outcome.tookMs / 60_000).toFixed(1)
  const network = usesNamespaces ? 'namespaces' : 'proxies'
  return [
    table.toString(),
    `transaction status queries: ${formatQueryResults(reports)}`,
    ...[...skipped].map(([name, why]) => `skipped ${name}: ${why}`),
    `${minutes} minutes, seed ${outcome.options.seed}, ${network}`,
    anomalies.length === 0 ? 'verdict: no anomaly' : `verdict: ${anomalies.length} ANOMALIES`
  ].join('\n')
}

function formatQueryResults(reports: readonly RoundReport[]): string {
  const counts = (['committed', 'aborted', 'pending', 'gone', 'unanswered'] as const).map(
    (state) => {
      const count = reports.reduce((sum, { queryResults }) => sum + queryResults[state], 0)
      return `${state} ${whole(count)}`
    }
  )
  return counts.join(', ')
}

function row(name: string, reports: readonly RoundReport[]): string[] {
  const sum = (of: (report: RoundReport) => number): string =>
    whole(reports.reduce((total, report) => total + of(report), 0))
  return [
    name,
    whole(reports.length),
    sum(({ injections }) => injections),
    sum(({ counts }) => counts.ok),
    sum(({ counts }) => counts.failed),
    sum(({ counts }) => counts.unknown),
    sum(({ transactions }) => transactions.ok),
    formatTimes(reports.flatMap(({ healedMs }) => healedMs ?? [])),
    formatTimes(reports.flatMap(({ cleanupMs }) => cleanupMs ?? []))
  ]
}

function formatTimes(times: readonly number[]): string {
  const sorted = times.toSorted((a, b) => a - b)
  if (sorted.length === 0) return ''
  return `${whole(at(sorted, 0.5))}, at most ${whole(sorted.at(-1) ?? 0)}`
}
