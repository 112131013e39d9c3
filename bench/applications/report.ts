import { withRange } from '../compare/report.ts'
import type { Failed } from '../load/job.ts'
import { digits, spread, whole } from '../rig/figures.ts'
import { markdown } from '../rig/markdown.ts'
import type { Subject } from './subjects.ts'

type Named = Pick<Subject, 'system' | 'layout'>

/** One turn of one subject. bench/results/README.md describes the fields. */
export interface Sample extends Named {
  /** From 1. The warm-up has 0. */
  readonly round: number
  readonly perSecond: number
  readonly p99Ms: number
  readonly attemptsPerCommit: number
  readonly nodesMicros: number
  readonly clientMicros: number
  readonly failed: readonly Failed[]
  readonly isSettled: boolean
}

const FAULTS_SHOWN = 5

export const labelOf = ({ system, layout }: Named): string =>
  layout === undefined ? system : `${system}, ${layout}`

/**
 * A row for each subject, and a column of ratios for each system but the first. Ratios are taken
 * within a round, and between builds with the same keys.
 */
export function resultsTable(samples: readonly Sample[]): string {
  const measured = samples.filter(({ round }) => round > 0)
  const baselines = [...new Set(samples.map(({ system }) => system))].slice(1)
  const ratio = (sample: Sample, baseline: string): number => {
    const other = measured.find(
      ({ system, round, layout = sample.layout }) =>
        system === baseline && round === sample.round && layout === sample.layout
    )
    return other === undefined || other === sample ? Number.NaN : sample.perSecond / other.perSecond
  }
  const rows = [...new Set(samples.map(labelOf))].map((label) => {
    const turns = measured.filter((sample) => labelOf(sample) === label)
    const median = (figure: (turn: Sample) => number): number => spread(turns.map(figure)).median
    const ratios = baselines.map((baseline) => turns.map((turn) => ratio(turn, baseline)))
    return [
      label,
      withRange(turns.map(({ perSecond }) => perSecond)),
      ...ratios.map((each) => withRange(each, (value) => value.toFixed(2))),
      digits(median(({ p99Ms }) => p99Ms)),
      digits(median(({ attemptsPerCommit }) => attemptsPerCommit)),
      digits(median(({ nodesMicros }) => nodesMicros / 1_000)),
      digits(median(({ clientMicros }) => clientMicros / 1_000))
    ]
  })
  const costs = ['p99 ms', 'attempts/commit', 'nodes, CPU ms', 'client, CPU ms']
  return markdown(
    ['subject', 'per second', ...baselines.map((name) => `÷ ${name}`), ...costs],
    rows
  )
}

export function progressLine(sample: Sample): string {
  const { round, perSecond, attemptsPerCommit, nodesMicros, clientMicros, isSettled } = sample
  const cpu = `${digits(nodesMicros / 1_000)} + ${digits(clientMicros / 1_000)} ms of CPU`
  return (
    `${round === 0 ? 'warm-up' : `round ${round}`}: ${labelOf(sample)}: ${whole(perSecond)}/s, ` +
    `${digits(attemptsPerCommit)} attempts, ${cpu}${isSettled ? '' : '; the nodes are still busy'}`
  )
}

export function failureLines(samples: readonly Sample[]): string[] {
  return samples.flatMap((sample) =>
    sample.failed.map(
      ({ code, count, example }) => `${labelOf(sample)}: ${count} failed with ${code}: ${example}`
    )
  )
}

export function auditLines(subject: Named, faults: readonly string[]): string[] {
  if (faults.length === 0) return [`${labelOf(subject)}: the books are exact`]
  const first = faults.slice(0, FAULTS_SHOWN).map((fault) => `  ${fault}`)
  return [`${labelOf(subject)}: the books are WRONG; faults: ${whole(faults.length)}`, ...first]
}
