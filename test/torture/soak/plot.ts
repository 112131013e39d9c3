import { COLOURS, readmeStyle, toSvg } from '../../../bench/rig/chart.ts'
import { MEASURES, type Sample } from './trends.ts'

export function plotSamples(samples: readonly Sample[], subtitle: string): Promise<string> {
  return toSvg({
    ...readmeStyle('Five nodes under faults, with a steady amount of data', subtitle),
    data: { values: [...samples] },
    columns: 2,
    concat: Object.entries(MEASURES).map(([field, { title }]) => ({
      width: 320,
      height: 140,
      mark: { type: 'line', color: COLOURS.teal, strokeWidth: 1.5 },
      encoding: {
        x: { field: 'minute', type: 'quantitative', title: 'minutes' },
        y: { field, type: 'quantitative', title }
      }
    }))
  })
}
