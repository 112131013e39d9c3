import { UserError } from '../../cluster/arguments.ts'
import { INK, readmeStyle, toSvg } from '../rig/chart.ts'
import { spread } from '../rig/figures.ts'
import type { Sample } from './measure.ts'
import { twoPhasePercent } from './report.ts'
import { clusterName } from './subject.ts'

/** The part of the file of `--json` that is plotted. */
export interface Results {
  readonly samples: readonly Sample[]
}

const PANELS = [
  { load: 'put', text: 'Puts', subtitle: 'synced by a majority' },
  { load: 'get', text: 'Gets', subtitle: 'strongly consistent' },
  { load: 'txn', text: 'Transactions of two keys', subtitle: 'with the share of two-phase commit' }
] as const
const MAIN_SERIES = 'KeyMesh'

/** Plots the rate of the first API against the number of emulated nodes, as SVG. */
export async function plot({ samples }: Results): Promise<string> {
  const api = samples[0]?.api
  const shown = samples.filter((one) => one.kind === 'emulated' && one.api === api)
  const panels = PANELS.flatMap((panel) => {
    const own = shown.filter(({ load }) => load === panel.load)
    return own.length === 0 ? [] : panelOf(panel, own)
  })
  if (panels.length === 0)
    throw new UserError('the results have no put, get or txn on emulated machines')
  const through = api === 'http' ? 'HTTP' : 'the client library'
  const subtitle = `Through ${through}; median and range of the rounds`
  const style = readmeStyle('Calls per second on emulated machines', subtitle)
  return await toSvg({ ...style, hconcat: panels })
}

function pointOf(rounds: readonly Sample[]) {
  const { nodes, load, variant } = rounds[0] as Sample
  return {
    nodes,
    series: variant ?? MAIN_SERIES,
    label: load === 'txn' && variant === undefined ? twoPhasePercent(rounds) : '',
    ...spread(rounds.map(({ perSecond }) => perSecond))
  }
}

function panelOf({ text, subtitle }: (typeof PANELS)[number], samples: readonly Sample[]) {
  const values = [...Map.groupBy(samples, clusterName).values()].map(pointOf)
  const sizes = [...new Set(values.map(({ nodes }) => nodes))]
  const domain = [...new Set(values.map((point) => point.series))]
  const series = { field: 'series', title: null, scale: { domain } }
  const rate = (field: string) =>
    ({
      field,
      type: 'quantitative',
      title: null,
      scale: { nice: 5 },
      axis: { format: '~s', tickCount: 5 }
    }) as const
  const x = {
    field: 'nodes',
    type: 'quantitative',
    scale: { zero: false, nice: false, padding: 16 },
    axis: { values: sizes, format: 'd', grid: false }
  } as const
  const encoding = { x, y: rate('median'), color: series }
  return {
    title: { text, subtitle, offset: 10 },
    width: 220,
    height: 200,
    data: { values },
    layer: [
      { mark: 'line', encoding } as const,
      { mark: 'rule', encoding: { ...encoding, y: rate('min'), y2: { field: 'max' } } } as const,
      {
        mark: { type: 'point', filled: true, size: 60, opacity: 1 },
        encoding: { ...encoding, shape: series }
      } as const,
      {
        mark: { type: 'text', dy: 15, color: INK },
        encoding: { x, y: rate('min'), text: { field: 'label' } }
      } as const
    ]
  }
}
