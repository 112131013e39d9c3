import { at } from '../../../bench/rig/figures.ts'

/** `slack` is a rise that counts as noise whatever the level. */
export const MEASURES = {
  memoryMib: { title: 'private memory, MiB', slack: 10 },
  diskMib: { title: 'disk space, MiB', slack: 10 },
  openFiles: { title: 'open files', slack: 8 },
  p99Ms: { title: 'p99 of an order, ms', slack: 10 }
} as const

export type Measure = keyof typeof MEASURES

/** The state after a round. Each figure of a node is the largest among those that never restart. */
export type Sample = Readonly<Record<Measure | 'minute', number>>

const RISE_MAX = 1.05

/**
 * Describes the measures that keep rising. The first quarter of the run is left out, because
 * caches, logs and the history fill then. A measure rises if the medians of the other three do, by
 * over 5% in all.
 */
export function risingMeasures(samples: readonly Sample[]): string[] {
  const minutes = samples.at(-1)?.minute ?? 0
  const quarters = [1, 2, 3].map((i) =>
    samples.filter(({ minute }) => minute > (i * minutes) / 4 && minute <= ((i + 1) * minutes) / 4)
  )
  if (quarters.some(({ length }) => length === 0)) return ['the run has too few rounds for a trend']
  return Object.entries(MEASURES).flatMap(([name, { title, slack }]) => {
    const median = (some: readonly Sample[]): number =>
      at(
        some.map((sample) => sample[name as Measure]).sort((a, b) => a - b),
        0.5
      )
    const [second = 0, third = 0, last = 0] = quarters.map(median)
    const isRising =
      second < third && third < last && last > Math.max(RISE_MAX * second, second + slack)
    return isRising ? [`${title} keeps rising: ${[second, third, last].map(Math.round)}`] : []
  })
}
