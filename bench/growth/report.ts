import { withRange } from '../compare/report.ts'
import { sum } from '../load/results.ts'
import { digits, spread, whole } from '../rig/figures.ts'
import { markdown } from '../rig/markdown.ts'
import { retriesOf } from './cluster-state.ts'
import type { Sample } from './measure.ts'
import { clusterName } from './subject.ts'

interface Warning {
  readonly applies: (sample: Sample) => boolean
  readonly text: string
}

const MACHINE_BUSY_MAX = 0.7
const GENERATOR_BUSY_MAX = 0.85
/** Calls complete in batches, so a rate from fewer is imprecise. */
const CALLS_PER_CALLER_MIN = 3
/** A warning about more measurements names only their clusters. */
const LISTED_ROWS_MAX = 8

const WARNINGS: readonly Warning[] = [
  {
    applies: ({ kind, machineBusy }) => kind === 'emulated' && machineBusy > MACHINE_BUSY_MAX,
    text: 'processes competed for the cores; stop other programs or raise --slowdown'
  },
  {
    applies: ({ generatorBusy }) => generatorBusy > GENERATOR_BUSY_MAX,
    text: 'the load generator used most of a core, and may have limited the rate'
  },
  {
    applies: ({ calls, callers }) => calls < CALLS_PER_CALLER_MIN * callers,
    text: `callers completed fewer than ${CALLS_PER_CALLER_MIN} calls each; raise --seconds`
  }
]

const workloadOf = ({ load, api }: Sample): string => `${load}, ${api}`
const rowOf = (sample: Sample): string => `${workloadOf(sample)}, ${clusterName(sample)}`

/**
 * One row per load and cluster. Multiples of the first cluster are taken within each round, which
 * cancels slow changes in the speed of the machine.
 */
export function growthTable(samples: readonly Sample[]): string {
  const rows = [...Map.groupBy(samples, workloadOf)].flatMap(([workload, group]) => {
    const clusters = Map.groupBy(group, clusterName)
    const [baseline = []] = clusters.values()
    return [...clusters].map(([name, rounds]) => [workload, name, ...cellsOf(rounds, baseline)])
  })
  const head = ['load', 'nodes', 'logs', 'calls/s', 'multiple', 'p99 ms', 'retries']
  return markdown([...head, 'recovered', 'aborted', 'CPU µs/call', 'MiB/node', 'two-phase'], rows)
}

function cellsOf(rounds: readonly Sample[], baseline: readonly Sample[]): string[] {
  const multiples = rounds.map((one, i) => one.perSecond / (baseline[i]?.perSecond ?? Number.NaN))
  const started = sum(rounds.map((one) => one.started))
  const share = (count: 'recovered' | 'aborted'): string =>
    started === 0 ? '-' : `${((100 * sum(rounds.map((one) => one[count]))) / started).toFixed(2)}%`
  const retries = retriesOf({ started, aborted: sum(rounds.map((one) => one.aborted)) })
  const micros = spread(rounds.map((one) => one.nodesMicros)).median
  return [
    [...new Set(rounds.map((one) => one.logs))].join(', '),
    withRange(rounds.map((one) => one.perSecond)),
    rounds === baseline ? '1' : withRange(multiples, (multiple) => multiple.toFixed(2)),
    digits(spread(rounds.map((one) => one.p99Ms)).median),
    Number.isNaN(retries) ? '-' : retries.toFixed(2),
    share('recovered'),
    share('aborted'),
    Number.isFinite(micros) ? whole(micros) : '-',
    whole(Math.max(...rounds.flatMap((one) => one.residentBytes)) / 2 ** 20),
    twoPhasePercent(rounds)
  ]
}

/** Of the committed transactions that span partitions. */
export function twoPhasePercent(rounds: readonly Sample[]): string {
  const committed = sum(rounds.map(({ started, aborted }) => started - aborted))
  const oneEntry = sum(rounds.map((one) => one.oneEntry))
  return committed <= 0 ? '-' : `${Math.round(100 * (1 - oneEntry / committed))}%`
}

/** Reasons to distrust the figures, each with the rows that it affects. */
export function warningsOf(samples: readonly Sample[]): string[] {
  const doubts = WARNINGS.flatMap(({ applies, text }) => {
    const affected = samples.filter(applies)
    const names = (nameOf: typeof rowOf): string => [...new Set(affected.map(nameOf))].join('; ')
    const where = `${affected.length} of ${samples.length} measurements`
    if (affected.length === 0) return []
    return `${text} (${where}: ${names(affected.length > LISTED_ROWS_MAX ? clusterName : rowOf)})`
  })
  const failures = samples.flatMap((sample) =>
    sample.failed.map(
      ({ count, code, example }) =>
        `${count} calls failed with ${code} (${rowOf(sample)}): ${example}`
    )
  )
  return [...doubts, ...failures]
}
