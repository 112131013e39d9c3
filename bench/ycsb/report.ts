import { digits, spread, whole } from '../rig/figures.ts'
import { markdown } from '../rig/markdown.ts'
import type { Footprint, Sample, Written } from './measure.ts'
import type { Recording } from './recorder.ts'

const MIB = 2 ** 20
const INTERVALS_MAX = 15
/** The waiting subjects are reported if they use more than this share of a core. */
const WAITING_CORES_MAX = 0.15

/** One line with the figures of a measurement, followed by indented remarks. */
export function sampleLines(sample: Sample): string {
  const { subject, workload, offeredPerSecond: offered, ms, cachedKey } = sample
  const { writtenPerByte: perByte, writtenPerSecond: perSecond } = sample
  const latency = `p50 ${digits(ms.p50)}, p99 ${digits(ms.p99)}, p99.9 ${digits(ms.p999)} ms`
  const both = ({ machine, charged }: Written, unit: number): string =>
    `${(machine / unit).toFixed(1)} (${(charged / unit).toFixed(1)})`
  const parts = [
    offered === undefined ? `${whole(sample.perSecond)}/s` : `at ${whole(offered)}/s ${latency}`,
    `CPU ${whole(sample.nodesMicros)} + ${whole(sample.clientMicros)} µs`,
    `a node writes ${both(perSecond, 1_000_000)} MB/s`
  ]
  if (perByte !== undefined) parts.push(`${both(perByte, 1)} bytes per byte`)
  if (sample.evicted !== undefined || sample.readBytesPerCall >= 1_000)
    parts.push(`${(sample.readBytesPerCall / 1_000).toFixed(1)} kB read per call`)
  if (cachedKey !== undefined) parts.push(`cached key p50 ${digits(cachedKey.ms.p50)} ms`)
  const line = `${workload.padEnd(10)}${subject.padEnd(13)}${parts.join('; ')}`
  return [line, ...remarksOn(sample)].join('\n    ')
}

function remarksOn(sample: Sample): string[] {
  const { settleSeconds, waitingCores, cachedKey } = sample
  const remarks: string[] = []
  if (sample.workload === 'load' || sample.workload === 'A-loaded') {
    const intervalSeconds = Math.ceil(sample.seconds / INTERVALS_MAX)
    const rates = ratesOverTime(sample, intervalSeconds).map(whole)
    remarks.push(`per second, in intervals of ${intervalSeconds} s: ${rates.join('  ')}`)
  }
  if (failuresOf(sample) > 0)
    remarks.push(
      `${failuresOf(sample)} calls FAILED: ${sample.firstError ?? cachedKey?.firstError}`
    )
  if (!sample.isSettled && settleSeconds > 0)
    remarks.push(`the nodes were still busy ${whole(settleSeconds)} s later`)
  else if (settleSeconds >= 2) remarks.push(`the nodes were idle ${whole(settleSeconds)} s later`)
  if (waitingCores > WAITING_CORES_MAX)
    remarks.push(`the waiting subjects used ${waitingCores.toFixed(2)} cores`)
  if (sample.evicted === 'unmapped')
    remarks.push(
      'only partly cold: evicting the pages that the nodes have mapped needs CAP_SYS_NICE'
    )
  return remarks
}

export function failuresOf({ failed, cachedKey }: Sample): number {
  return failed + (cachedKey?.failed ?? 0)
}

/** Calls per second in consecutive intervals, of which the last may be shorter. */
export function ratesOverTime(
  { callsBySecond, seconds }: Pick<Recording, 'callsBySecond' | 'seconds'>,
  intervalSeconds: number
): number[] {
  return Array.from({ length: Math.ceil(seconds / intervalSeconds) }, (_, i) => {
    const from = i * intervalSeconds
    const calls = callsBySecond.slice(from, from + intervalSeconds).reduce((sum, n) => sum + n, 0)
    return calls / Math.min(intervalSeconds, seconds - from)
  })
}

export function footprintLine({ subject, nodes }: Footprint): string {
  const each = (field: keyof Footprint['nodes'][number]): string =>
    nodes.map((node) => whole(node[field] / MIB)).join(' / ')
  const disk = `${each('diskBytes')} on disk, of which the log ${each('logBytes')}`
  return `${subject}, MiB per node: ${disk}; ${each('privateBytes')} of private memory`
}

export type Rate = Pick<Sample, 'subject' | 'workload' | 'offeredPerSecond' | 'perSecond'>

/**
 * The median rates of the closed loops. The ratios are to the last subject, which is etcd if it was
 * measured, and otherwise the other commit.
 */
export function peakRates(samples: readonly Rate[]) {
  const all = samples.filter(
    ({ workload, offeredPerSecond }) => workload !== 'warm-up' && offeredPerSecond === undefined
  )
  const rounds = Map.groupBy(all, ({ workload, subject }) => `${workload} ${subject}`)
  const peaks = Array.from(rounds.values(), (own) => ({
    ...(own[0] as Rate),
    perSecond: spread(own.map(({ perSecond }) => perSecond)).median
  }))
  const subjects = [...new Set(peaks.map(({ subject }) => subject))]
  const baseline = subjects.at(-1)
  const rates = peaks.map(({ subject, workload, perSecond }) => {
    const other = peaks.find((one) => one.workload === workload && one.subject === baseline)
    const hasRatio = other !== undefined && subject !== baseline
    const ratio = hasRatio ? (perSecond / other.perSecond).toFixed(2) : undefined
    return { subject, workload, perSecond, ratio }
  })
  return { subjects, baseline, rates }
}

export function ratesTable(samples: readonly Rate[]): string {
  const { subjects, baseline, rates } = peakRates(samples)
  const compared = subjects.slice(0, -1)
  const rows = [...Map.groupBy(rates, ({ workload }) => workload)].map(([workload, own]) => {
    const of = (subject: string) => own.find((one) => one.subject === subject)
    const perSecond = subjects.map((subject) => whole(of(subject)?.perSecond ?? 0))
    return [workload, ...perSecond, ...compared.map((subject) => of(subject)?.ratio ?? '-')]
  })
  const ratios = compared.map((subject) => `${subject} ÷ ${baseline}`)
  return markdown(['calls per second', ...subjects, ...ratios], rows)
}
