import type { TopLevelSpec } from 'vega-lite'
import { AXIS_COLOURS, COLOURS, FONT, INK, toSvg } from '../rig/chart.ts'
import { whole } from '../rig/figures.ts'
import { LOADS } from './job.ts'
import { type Figures, type Percentiles, type Results, sum } from './results.ts'
import { apiName } from './table.ts'

const API_COLOURS = { client: COLOURS.teal, http: COLOURS.blue, etcd: COLOURS.orange }
const LOAD_NAMES = {
  put: 'put',
  get: 'strong get',
  eventual: 'eventual get',
  mix: '80 % get',
  lock: 'lock and unlock',
  handover: 'hand-over',
  txn: '2 puts',
  tagged: '2 puts, 1 partition',
  rmw: '2 reads, 2 puts',
  counter: '1 counter',
  counters: '3 counters',
  zipfian: '2 Zipfian keys'
}
const PERCENTILES: readonly (readonly [keyof Percentiles, string])[] = [
  ['p50', 'p50'],
  ['p99', 'p99'],
  ['p999', 'p99.9']
]
const WIDTH = 150

/** Plots throughput and latency of each API at one concurrency level, as SVG. */
export async function plot(results: Results): Promise<string> {
  const shown = results.figures.filter((one) => one.refused === null && isShown(one, results))
  return await toSvg(specOf(shown, results))
}

/** Selects the middle concurrency level, so that each API has one bar per load. */
function isShown({ api, inFlight }: Figures, { figures }: Results): boolean {
  const same = figures.filter((one) => one.api === api).map((one) => one.inFlight)
  const numbers = [...new Set(same)].sort((a, b) => a - b)
  return inFlight === numbers[Math.floor((numbers.length - 1) / 2)]
}

function specOf(shown: readonly Figures[], results: Results): TopLevelSpec {
  return {
    $schema: 'https://vega.github.io/schema/vega-lite/v6.json',
    title: titleOf(results),
    data: { values: shown.flatMap(rows) },
    vconcat: [throughput(shown), latency(shown)],
    resolve: { scale: { color: 'independent', shape: 'independent' } },
    spacing: 8,
    padding: 12,
    config: {
      font: FONT,
      view: { stroke: null },
      axis: axisStyle(),
      header: { labelColor: INK, titleColor: INK, labelFontSize: 13, labelFontWeight: 600 },
      legend: { labelColor: INK, titleColor: INK, labelFontSize: 13, symbolSize: 140 }
    }
  }
}

function titleOf({ settings, machine, commit, at }: Results) {
  const { nodes, keys, valueBytes } = settings
  // Keep these lines short: Vega estimates their width, and widens the chart to fit.
  const subtitle = [
    `${nodes} nodes on one machine with ${machine.cores} cores; each write synced by a majority`,
    `${whole(keys)} keys, ${valueBytes}-byte values; commit ${commit}, ${at.slice(0, 10)}`
  ]
  const style = { color: INK, subtitleColor: INK, fontSize: 16, subtitleFontSize: 12 }
  const text = 'Operations per second and latency'
  return { text, subtitle, ...style, anchor: 'start' as const, offset: 16, subtitlePadding: 6 }
}

function axisStyle() {
  return { ...AXIS_COLOURS, labelFontSize: 12, titleFontSize: 12, ticks: false }
}

/** A row for each percentile; bars use those of the first. */
function rows(one: Figures) {
  return PERCENTILES.map(([field, percentile]) => ({
    who: `${apiName(one.api)} ×${one.inFlight}`,
    load: LOAD_NAMES[one.load],
    perSecond: one.perSecond.median,
    min: one.perSecond.min,
    max: one.perSecond.max,
    label: whole(one.perSecond.median),
    percentile,
    ms: one.ms[field],
    failed: sum(one.failed.map(({ count }) => count))
  }))
}

function whoScale(shown: readonly Figures[]) {
  const domain: string[] = []
  const range: string[] = []
  for (const { api, inFlight } of shown) {
    const who = `${apiName(api)} ×${inFlight}`
    if (domain.includes(who)) continue
    domain.push(who)
    range.push(API_COLOURS[api])
  }
  return { domain, range }
}

const COLUMN = {
  field: 'load',
  type: 'nominal' as const,
  sort: LOADS.map((load) => LOAD_NAMES[load]),
  header: { title: null, orient: 'top' as const }
}

function throughput(shown: readonly Figures[]) {
  const scale = whoScale(shown)
  const x = { field: 'who', type: 'nominal' as const, sort: scale.domain, axis: null }
  const y = { field: 'perSecond', type: 'quantitative' as const, title: 'operations per second' }
  const color = {
    field: 'who',
    type: 'nominal' as const,
    scale,
    legend: { title: null, orient: 'top' as const, symbolType: 'square' as const }
  }
  return {
    transform: [{ filter: "datum.percentile === 'p50'" }],
    facet: { column: COLUMN },
    spec: {
      width: WIDTH,
      height: 190,
      layer: [
        {
          mark: { type: 'bar' as const, cornerRadiusEnd: 3, width: { band: 0.8 } },
          encoding: { x, y, color }
        },
        {
          mark: { type: 'rule' as const, color: INK, strokeWidth: 1.5 },
          encoding: { x, y: { ...y, field: 'min' }, y2: { field: 'max' } }
        },
        {
          mark: { type: 'text' as const, dy: -9, fontSize: 11, color: INK },
          encoding: { x, y: { ...y, field: 'max' }, text: { field: 'label' } }
        }
      ]
    }
  }
}

/** Grid lines at powers of ten. */
function decades(shown: readonly Figures[]): number[] {
  const most = Math.max(1, ...shown.map(({ ms }) => ms.p999))
  return Array.from({ length: 3 + Math.ceil(Math.log10(most)) }, (_, i) => 10 ** (i - 2))
}

function latency(shown: readonly Figures[]) {
  const scale = whoScale(shown)
  const names = PERCENTILES.map(([, name]) => name)
  const x = { field: 'percentile', sort: names, title: null, axis: { labelAngle: 0 } }
  const who = { field: 'who', type: 'nominal' as const }
  return {
    facet: { column: { ...COLUMN, header: { title: null, labels: false } } },
    spec: {
      width: WIDTH,
      height: 190,
      mark: { type: 'line' as const, point: { size: 60, filled: true }, strokeWidth: 2 },
      encoding: {
        x: { ...x, type: 'ordinal' as const },
        y: {
          field: 'ms',
          type: 'quantitative' as const,
          title: 'milliseconds (logarithmic)',
          scale: { type: 'log' as const, nice: true },
          axis: { format: '~r', values: decades(shown) }
        },
        color: { ...who, scale, legend: null },
        shape: { ...who, scale: { domain: scale.domain }, legend: null }
      }
    }
  }
}
