import { UserError } from '../../cluster/arguments.ts'
import { AXIS_COLOURS, COLOURS, FONT, INK, toSvg } from '../rig/chart.ts'
import { whole } from '../rig/figures.ts'
import type { Options } from './options.ts'
import { peakRates, type Rate } from './report.ts'
import { WORKLOADS } from './workloads.ts'

/** The part of the file of `--json` that is plotted. */
export interface Results {
  readonly commit: string
  readonly settings: Pick<Options, 'records' | 'values' | 'valueBytes' | 'nodes'>
  readonly samples: readonly Rate[]
}

/** Plots the rate of each subject in each workload, as SVG. */
export async function plot({ commit, settings, samples }: Results): Promise<string> {
  const { subjects, rates } = peakRates(samples)
  if (!rates.some(({ workload }) => workload === 'load'))
    throw new UserError('the results are not those of ycsb')
  const { records, values, valueBytes, nodes } = settings
  const kind = values === 'json' ? 'JSON' : values
  const data = `${whole(records)} ${kind} values of ${whole(valueBytes)} bytes`
  const bars = rates.map(({ subject, workload, perSecond, ratio }) => {
    const label = `${whole(perSecond)}${ratio === undefined ? '' : ` (${ratio}×)`}`
    return { subject, title: titleOf(workload), perSecond, label }
  })
  const titles = [...new Set(bars.map(({ title }) => title))].sort()
  const series = { field: 'subject', title: null, scale: { domain: subjects } }
  return await toSvg({
    title: {
      text: 'Calls per second in the YCSB workloads',
      subtitle: `${data}; ${nodes} ${nodes === 1 ? 'node' : 'nodes'}; commit ${commit}`,
      fontSize: 16,
      offset: 16
    },
    width: 520,
    height: { step: 14 },
    data: { values: bars },
    encoding: {
      x: { field: 'perSecond', type: 'quantitative', title: null, axis: { tickCount: 5 } },
      y: { field: 'title', title: null, sort: titles, axis: { ticks: false, labelPadding: 8 } },
      yOffset: series
    },
    layer: [
      { mark: 'bar', encoding: { color: series } },
      {
        mark: { type: 'text', align: 'left', dx: 4, color: INK },
        encoding: { text: { field: 'label' } }
      }
    ],
    padding: 12,
    config: {
      font: FONT,
      view: { stroke: null },
      title: { color: INK, subtitleColor: INK, anchor: 'start', subtitleFontSize: 12 },
      axis: { ...AXIS_COLOURS, labelFontSize: 12, labelLimit: 0 },
      legend: { labelColor: INK, labelFontSize: 13, labelLimit: 0, orient: 'bottom' },
      range: { category: Object.values(COLOURS) }
    }
  })
}

function titleOf(workload: Rate['workload']): string {
  if (workload === 'load' || workload === 'warm-up') return workload
  const [letter, ...variant] = workload.split('-')
  return `${letter}: ${[WORKLOADS[workload].about, ...variant].join(', ')}`
}
