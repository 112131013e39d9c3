import type { Failed } from '../load/job.ts'
import { digits, spread, whole } from '../rig/figures.ts'
import { markdown } from '../rig/markdown.ts'
import type { Load } from './loads.ts'

/** A pair makes one call of the added load for this many of the main load. */
export const MAIN_CALLS_PER_ADDED = 10
/** A pair is marked if it keeps less than this share of the rate that its added work explains. */
const KEPT_MIN = 1 / 2

export interface Sample {
  readonly round: number
  readonly main: Load
  /** Undefined if the main load ran alone. */
  readonly beside: Load | undefined
  /** The rate of the main load's calls. */
  readonly perSecond: number
  readonly failed: readonly Failed[]
}

/** A row for each pair, with the medians of its rounds. Rates are compared only within a round. */
export function pairsTable(samples: readonly Sample[]): string {
  const alone = (load: Load | undefined, { round }: Sample): number =>
    samples.find((one) => one.round === round && one.main === load && one.beside === undefined)
      ?.perSecond ?? Number.NaN
  const slowdown = (pair: Sample): number => alone(pair.main, pair) / pair.perSecond
  // An added call may take as much of the machine's time as it does when its load runs alone.
  const explained = (pair: Sample): number =>
    1 + alone(pair.main, pair) / alone(pair.beside, pair) / MAIN_CALLS_PER_ADDED
  const pairs = samples.filter(({ beside }) => beside !== undefined)
  const rows = Map.groupBy(pairs, ({ main, beside }) => `${main} ${beside}`)
    .values()
    .map((rounds) => {
      const { main, beside = '' } = rounds[0] as Sample
      const median = (figure: (pair: Sample) => number): number => spread(rounds.map(figure)).median
      const kept = median((pair) => explained(pair) / slowdown(pair))
      return [
        main,
        beside,
        whole(median((pair) => alone(main, pair))),
        whole(median(({ perSecond }) => perSecond)),
        digits(median(slowdown)),
        digits(median(explained)),
        kept >= KEPT_MIN ? kept.toFixed(2) : `**${kept.toFixed(2)}** collapses`
      ]
    })
  const head = ['load', 'beside', 'calls/s alone', 'in the pair', 'slowdown', 'explained', 'kept']
  return markdown(head, [...rows])
}

export function failureLines(samples: readonly Sample[]): string[] {
  return samples.flatMap((sample) =>
    sample.failed.map(
      ({ code, count, example }) => `${labelOf(sample)}: ${count} failed with ${code}: ${example}`
    )
  )
}

export const labelOf = ({ main, beside }: Sample): string =>
  beside === undefined ? `${main} alone` : `${main} beside ${beside}`
