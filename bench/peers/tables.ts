import type { Sample } from '../compare/measure.ts'
import { withRange } from '../compare/report.ts'
import type { Load } from '../load/job.ts'
import { digits, spread, whole } from '../rig/figures.ts'
import { markdown } from '../rig/markdown.ts'
import { AFTER_PAUSE, AT_ONCE } from './first-seconds.ts'
import type { System } from './systems.ts'

type Comparison = readonly [label: string, load: Load, api: string, peer: string, peerApi: string]

const COMPARISONS: readonly Comparison[] = [
  ['HTTP puts', 'put', 'HTTP', 'etcd', 'HTTP'],
  ['HTTP gets', 'get', 'HTTP', 'etcd', 'HTTP'],
  ['HTTP puts on a new cluster, at once', 'put', AT_ONCE, 'etcd', AT_ONCE],
  ['HTTP puts on a new cluster, after a pause', 'put', AFTER_PAUSE, 'etcd', AT_ONCE],
  ['client puts', 'put', 'client', 'etcd', '`etcd3`'],
  ['client gets', 'get', 'client', 'NATS KV', '`@nats-io/kv`'],
  ['transactions over two partitions of one log', 'txn', 'client', 'etcd', '`etcd3`'],
  ['transactions in one partition', 'tagged', 'client', 'etcd', '`etcd3`'],
  ['contended transactions', 'rmw', 'client', 'etcd', '`etcd3`'],
  ['transactions with one counter', 'counter', 'client', 'etcd', '`etcd3`'],
  ['transactions with several counters', 'counters', 'client', 'etcd', '`etcd3`'],
  ['transactions on Zipfian keys', 'zipfian', 'client', 'etcd', '`etcd3`']
]

export function systemsTable(systems: readonly System[], all: readonly Sample[]): string {
  const head = ['system', 'through', 'syncs on a majority', 'reads', 'first puts/s']
  const rows = systems.map(({ name, version, api, syncsOnMajority, reads, first }) => [
    `${name} ${version}`.trim(),
    api,
    syncsOnMajority,
    reads,
    first === undefined ? '-' : whole(first.perSecond),
    ...cellsOf(select(all, name, api, 'put')),
    ...cellsOf(select(all, name, api, 'get'))
  ])
  return markdown([...head, 'puts/s', 'CPU µs/put', 'gets/s', 'CPU µs/get'], rows)
}

/** Ratios are taken within each round, which cancels slow changes in the speed of the machine. */
export function ratiosTable(all: readonly Sample[]): string {
  const rows = COMPARISONS.flatMap(([label, load, api, peer, peerApi]) => {
    const ours = select(all, 'KeyMesh', api, load)
    const theirs = select(all, peer, peerApi, load)
    if (ours.length === 0) return []
    const ratios = ours.map(
      (one, round) => one.perSecond / (theirs[round]?.perSecond ?? Number.NaN)
    )
    const ratio = withRange(ratios, (value) => value.toFixed(2))
    return [[label, ...detailsOf(ours), peer, ...detailsOf(theirs), ratio]]
  })
  const more = ['p99 ms', 'retries', 'CPU µs']
  return markdown(['load', 'KeyMesh calls/s', ...more, 'peer', 'calls/s', ...more, 'ratio'], rows)
}

function select(all: readonly Sample[], name: string, api: string, load: Load): Sample[] {
  return all.filter((one) => one.name === name && one.api === api && one.load === load)
}

/** Like `cellsOf`, with the medians of p99 and of the retries after the rate. */
function detailsOf(samples: readonly Sample[]): string[] {
  const medianOf = (field: 'p99Ms' | 'retries', format: (value: number) => string): string => {
    const values = samples.map((one) => one[field] ?? Number.NaN).filter(Number.isFinite)
    return values.length === 0 ? '-' : format(spread(values).median)
  }
  const retries = medianOf('retries', (value) => value.toFixed(2))
  return cellsOf(samples).toSpliced(1, 0, medianOf('p99Ms', digits), retries)
}

/** The calls per second, and the CPU time per call. */
function cellsOf(samples: readonly Sample[]): string[] {
  if (samples.length === 0) return ['-', '-']
  const cpu = (['nodesMicros', 'clientMicros'] as const).map((side) => {
    const { median } = spread(samples.map((one) => one[side]))
    return Number.isNaN(median) ? '-' : whole(median)
  })
  return [withRange(samples.map(({ perSecond }) => perSecond)), cpu.join(' + ')]
}
