import { spread, whole } from '../rig/figures.ts'
import { commitOf, isInMemory, type Machine, machineLine } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'
import { writeResults } from '../rig/report.ts'
import type { Sample } from './measure.ts'
import { NODES, type Options } from './options.ts'

const HEAD = ['load', 'build', 'calls/s', 'nodes, CPU µs/call', 'client, CPU µs/call']
const COLUMNS = ['perSecond', 'nodesMicros', 'clientMicros'] as const

/** `median (min-max)`, or a dash for what could not be measured. */
export function withRange(values: readonly number[], format = whole): string {
  const { median, min, max } = spread(values)
  return Number.isFinite(median) ? `${format(median)} (${format(min)}-${format(max)})` : '-'
}

/**
 * Three rows per load: the baseline, the current build and their ratio. Ratios are taken within
 * each round, which cancels slow changes in the speed of the machine.
 */
export function comparisonTable(samples: readonly Sample[], baseline: string): string {
  const groups = Map.groupBy(samples, ({ load, api }) => `${load}, ${api}`)
  const rows = [...groups].flatMap(([label, group]) => {
    const before = group.filter(({ name }) => name === baseline)
    const after = group.filter(({ name }) => name !== baseline)
    const ratios = COLUMNS.map((column) => {
      const each = after.map((one, round) => one[column] / (before[round]?.[column] ?? Number.NaN))
      return withRange(each, (ratio) => ratio.toFixed(2))
    })
    return [
      [label, baseline, ...cellsOf(before)],
      ['', after[0]?.name ?? '', ...cellsOf(after)],
      ['', 'ratio', ...ratios]
    ]
  })
  return markdown(HEAD, rows)
}

function cellsOf(samples: readonly Sample[]): string[] {
  return COLUMNS.map((column) => withRange(samples.map((one) => one[column])))
}

/** The settings and the hardware, to print with a table. */
export function conditions(machine: Machine, { inFlight, keys, valueBytes }: Options): string {
  const lines = [
    `${NODES} nodes and the client on one machine, ${inFlight} calls in flight, ` +
      `${whole(keys)} keys, values of ${whole(valueBytes)} bytes.`,
    `${machineLine(machine)}.`
  ]
  if (isInMemory(machine)) lines.push('The data is on tmpfs, where syncs are free: use --dir.')
  return lines.join('\n')
}

/** Writes the file that `--json` names, if any. */
export function writeJson(machine: Machine, options: Options, results: object): void {
  const { json, directory: _, ...settings } = options
  if (json === undefined) return
  const run = { format: 1, at: new Date().toISOString(), commit: commitOf(), machine, settings }
  writeResults(json, { ...run, ...results })
}
