import type { Sample } from '../compare/measure.ts'
import { withRange } from '../compare/report.ts'
import { digits, spread, whole } from '../rig/figures.ts'
import { markdown } from '../rig/markdown.ts'

export const SYSTEMS = {
  redis: 'Redis',
  redisWithoutWait: 'Redis without `WAITAOF`',
  bare: 'Node.js, sockets only',
  single: 'KeyMesh',
  singlePipelined: 'KeyMesh, pipelined',
  leader: 'KeyMesh, at the leader',
  leaderPipelined: 'KeyMesh, at the leader, pipelined',
  singleClient: 'KeyMesh client, one partition',
  spread: 'KeyMesh, spread',
  spreadPipelined: 'KeyMesh, spread, pipelined',
  spreadClient: 'KeyMesh client, all partitions'
} as const

/** The rows that other rows are compared with. */
const BASELINES: Readonly<Record<string, string>> = {
  [SYSTEMS.bare]: SYSTEMS.singleClient,
  [SYSTEMS.single]: SYSTEMS.singleClient,
  [SYSTEMS.singlePipelined]: SYSTEMS.singleClient,
  [SYSTEMS.leader]: SYSTEMS.singleClient,
  [SYSTEMS.leaderPipelined]: SYSTEMS.singleClient,
  [SYSTEMS.spread]: SYSTEMS.spreadClient,
  [SYSTEMS.spreadPipelined]: SYSTEMS.spreadClient
}

type Figure = (sample: Sample) => number

const rate: Figure = ({ perSecond }) => perSecond
const totalCpu: Figure = ({ nodesMicros, clientMicros }) => nodesMicros + clientMicros

export function tableOf(all: readonly Sample[]): string {
  const groups = Map.groupBy(all, ({ api, name }) => `${api}\t${name}`)
  const rows = Array.from(groups, ([label, samples]) => {
    const [load = '', name = ''] = label.split('\t')
    const median = (figure: Figure, of = samples): number => spread(of.map(figure)).median
    const ratio = (figure: Figure, baseline: string | undefined): string => {
      const others = groups.get(`${load}\t${baseline}`)
      if (others === undefined || others === samples) return ''
      return (median(figure) / median(figure, others)).toFixed(2)
    }
    const cpu = [median((each) => each.nodesMicros), median((each) => each.clientMicros)]
    return [
      load,
      name,
      withRange(samples.map(rate)),
      digits(median(({ p99Ms }) => p99Ms)),
      cpu.map(whole).join(' + '),
      ratio(
        rate,
        name.endsWith('pipelined') || name.includes('client') ? undefined : SYSTEMS.redis
      ),
      ratio(rate, BASELINES[name]),
      ratio(totalCpu, BASELINES[name])
    ]
  })
  const ratios = ['rate ÷ Redis', 'rate ÷ client', 'CPU ÷ client']
  return markdown(['load', 'system', 'per second', 'p99 ms', 'CPU µs', ...ratios], rows)
}
