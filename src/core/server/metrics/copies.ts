import { labelled, type Metric } from '../../../base/platform/metrics.ts'
import { cursorKeyOf } from '../../../base/protocol/backup/copy-target.ts'
import { jsonValue, utf8Text } from '../../../base/protocol/bytes.ts'
import { groupOfPartition, hex, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { resultUnlessDamaged } from '../../state/rows/damage.ts'
import type { MetricsSource } from './replicas.ts'

/** Every partition lists all copies, and the leader of a copy's cursor reports that copy. */
export const COPY_METRIC: Metric<MetricsSource> = labelled.gauge(
  'keymesh_copy_timestamp_seconds',
  'Time up to which a prefix has been copied into this cluster, or 0 while it is incomplete.',
  ['prefix'],
  ({ server: { nodeReplicas, membership } }) => {
    const any = [...nodeReplicas.replicas()].find((it) => it.group !== SYSTEM_GROUP && it.hasState)
    const partitions = membership.map?.settings.partitions
    if (any === undefined || partitions === undefined) return []
    return any.state.barriers.copyTargets.all.flatMap(({ prefix }) => {
      const key = cursorKeyOf(prefix)
      const replica = nodeReplicas.get(groupOfPartition(partitionOf(key, partitions)))
      if (replica?.raft.status.role !== 'leader') return []
      const cursor = resultUnlessDamaged(() => replica.tryPeek()?.peek(key))
      const { time } = Object(jsonValue(cursor?.value))
      const labels = [utf8Text(prefix) ?? hex(prefix)]
      return typeof time === 'number' ? { labels, value: time / 1_000 } : []
    })
  }
)
