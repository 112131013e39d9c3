import { labelled, type Metric, type Sample } from '../../../base/platform/metrics.ts'
import { sum } from '../../../base/platform/sum.ts'
import { groupOfPartition } from '../../../base/protocol/ids.ts'
import { mainCauseOf } from '../../../base/protocol/inspection/causes.ts'
import type { MetricsSource } from './replicas.ts'

const LISTED_MAX = 3

const highest = (samples: readonly (Sample & { readonly value: number })[]): readonly Sample[] =>
  samples.toSorted((a, b) => b.value - a.value).slice(0, LISTED_MAX)

export const PARTITION_METRICS: readonly Metric<MetricsSource>[] = [
  labelled.gauge(
    'keymesh_largest_partition_bytes',
    'The three largest partitions on this node, without history; absent with little data.',
    ['partition'],
    ({ server: { membership, nodeReplicas } }) => {
      const samples = (membership.map?.balance?.bytes ?? []).flatMap((value, partition) =>
        nodeReplicas.get(groupOfPartition(partition)) ? { labels: [`${partition}`], value } : []
      )
      return highest(samples)
    }
  ),
  labelled.gauge(
    'keymesh_busiest_partition_work_ratio',
    'The three largest shares of the work that this node served in the last ten minutes.',
    ['partition', 'cause'],
    ({ server }) => {
      const all = [...server.requestLog.records.work.recent(server.deps.clock.monotonic())]
      const total = sum(all.map(([, { amount }]) => amount))
      // Only admins may see the names of keys and tags.
      const samples = all.map(([partition, work]) => ({
        labels: [`${partition}`, mainCauseOf(work)?.kind ?? 'many'],
        value: work.amount / total
      }))
      return highest(samples)
    }
  )
]
