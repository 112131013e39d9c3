import { UserError } from '../../cluster/arguments.ts'
import type { Sample as PeersSample } from '../compare/measure.ts'
import { AFTER_PAUSE, AT_ONCE } from '../peers/first-seconds.ts'
import { INK, readmeStyle, toSvg } from '../rig/chart.ts'
import { spread, whole } from '../rig/figures.ts'
import type { Options } from './options.ts'
import { peakRates, type Rate } from './report.ts'
import { WORKLOADS } from './workloads.ts'

/** The part of the file of `ycsb --json` that is plotted. */
export interface Results {
  readonly settings: Pick<Options, 'records' | 'values' | 'valueBytes' | 'nodes'>
  readonly samples: readonly Rate[]
}

/** The same for `peers --json`. */
export interface PeersResults {
  readonly settings: { readonly valueBytes: number; readonly firstSeconds: number }
  readonly new: readonly Pick<PeersSample, 'name' | 'api' | 'perSecond'>[]
}

interface Bar {
  readonly subject: string
  readonly title: string
  readonly perSecond: number
  readonly ratio: string | undefined
}

interface Panel {
  readonly text: string
  readonly bars: readonly Bar[]
}

/** Plots the rate of each subject in each workload as SVG, with a panel for each run. */
export async function plot(
  first: Results,
  ...others: readonly (Results | PeersResults)[]
): Promise<string> {
  const main = workloadsPanel(first)
  // `peers` omits the version from the name.
  const etcd = main.bars.find(({ subject }) => subject.startsWith('etcd'))?.subject ?? 'etcd'
  const rest = others.map((run) =>
    'new' in run ? newClusterPanel(run, etcd) : workloadsPanel(run)
  )
  const panels = [main, ...rest]
  const subjects = [...new Set(panels.flatMap(({ bars }) => bars.map(({ subject }) => subject)))]
  return await toSvg({
    ...readmeStyle('Calls per second in the YCSB workloads', 'Each panel has its own scale'),
    vconcat: panels.map((panel) => chartOf(panel, subjects))
  })
}

function workloadsPanel({ settings, samples }: Results): Panel {
  const { rates } = peakRates(samples)
  if (!rates.some(({ workload }) => workload === 'load'))
    throw new UserError('the results are not those of ycsb')
  const { records, values, valueBytes, nodes } = settings
  const kind = values === 'json' ? 'JSON' : values
  const data = `${whole(records)} ${kind} values of ${whole(valueBytes)} bytes`
  const bars = rates.map((rate) => ({ ...rate, title: titleOf(rate.workload) }))
  return { text: `${data} on ${nodes} ${nodes === 1 ? 'node' : 'nodes'}`, bars }
}

function titleOf(workload: Rate['workload']): string {
  if (workload === 'load' || workload === 'updates' || workload === 'warm-up') return workload
  const [letter, ...variant] = workload.split('-')
  return `${letter}: ${[WORKLOADS[workload].about, ...variant].join(', ')}`
}

/** The medians of the rounds. etcd is measured only at once, because a pause does not help it. */
function newClusterPanel({ settings, new: samples }: PeersResults, etcd: string): Panel {
  const medianOf = (name: string, api: string): number => {
    const rounds = samples.filter((one) => one.name === name && one.api === api)
    if (rounds.length === 0) throw new UserError(`the results of peers have no new ${name} cluster`)
    return spread(rounds.map(({ perSecond }) => perSecond)).median
  }
  const theirs = medianOf('etcd', AT_ONCE)
  const barsOf = (title: string, api: string): Bar[] => {
    const ours = medianOf('KeyMesh', api)
    return [
      { subject: 'KeyMesh', title, perSecond: ours, ratio: (ours / theirs).toFixed(2) },
      { subject: etcd, title, perSecond: theirs, ratio: undefined }
    ]
  }
  const { valueBytes, firstSeconds } = settings
  return {
    text: `A new cluster's first ${firstSeconds} s of HTTP puts of ${whole(valueBytes)} bytes`,
    bars: [
      ...barsOf('begun at once', AT_ONCE),
      ...barsOf(`begun after ${firstSeconds} idle seconds`, AFTER_PAUSE)
    ]
  }
}

function chartOf({ text, bars }: Panel, subjects: string[]) {
  const values = bars.map(({ subject, title, perSecond, ratio }) => {
    const label = `${whole(perSecond)}${ratio === undefined ? '' : ` (${ratio}×)`}`
    return { subject, title, perSecond, label }
  })
  const series = { field: 'subject', title: null, scale: { domain: subjects } }
  const encoding = {
    x: { field: 'perSecond', type: 'quantitative', title: null, axis: { tickCount: 5 } },
    y: { field: 'title', title: null, axis: { ticks: false, labelPadding: 8 } },
    yOffset: series
  } as const
  return {
    title: { text, offset: 8, frame: 'group' } as const,
    width: 520,
    height: { step: 14 },
    data: { values },
    layer: [
      { mark: 'bar', encoding: { ...encoding, color: series } } as const,
      {
        mark: { type: 'text', align: 'left', dx: 4, color: INK },
        encoding: { ...encoding, text: { field: 'label' } }
      } as const
    ]
  }
}
