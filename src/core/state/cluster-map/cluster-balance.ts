import { sum } from '../../../base/platform/sum.ts'
import { toFigure } from '../../../base/protocol/bytes.ts'
import { SIZE_PRECISION_BYTES } from '../../../base/protocol/cluster/balance.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { type GroupId, groupOfPartition } from '../../../base/protocol/ids.ts'
import { settingOf } from '../../../base/protocol/settings/values.ts'

// How the cluster map records the sizes and the work of the partitions.

/** At a balancing by load, a share of the work counts this many times a share of the bytes. */
const WORK_FACTOR = 4

export function changeBalanceMode(map: ClusterMap, mode = settingOf(map, 'balance')): ClusterMap {
  if (mode === settingOf(map, 'balance')) return map
  const { bytes } = map.balance ?? {}
  const bySize = mode === 'size' && { isBySize: true, isRequested: true }
  return { ...map, balance: { ...(bytes && { bytes }), ...bySize } }
}

export function requestBalance(map: ClusterMap, work: readonly number[]): ClusterMap | string {
  const { work: _, ...balance } = map.balance ?? {}
  if (!balance.isBySize)
    return 'bad_setting: the setting balance is "count"; set it to "size" first'
  if (work.length > 0 && work.length !== map.settings.partitions)
    return 'bad_setting: balancing by load needs the work of every partition'
  return {
    ...map,
    balance: {
      ...balance,
      ...(work.some(Boolean) && { work: inBytes(work, balance.bytes) }),
      isRequested: true
    }
  }
}

/** The work is converted only once, so that later growth can outweigh it. */
function inBytes(work: readonly number[], bytes: readonly number[] = []): readonly number[] {
  const [allWork, allBytes] = [sum(work), Math.max(SIZE_PRECISION_BYTES, sum(bytes))]
  return work.map((own) => toFigure((WORK_FACTOR * allBytes * own) / allWork))
}

export function setPartitionSizes(
  map: ClusterMap,
  sizes: readonly (readonly [GroupId, number])[]
): ClusterMap {
  const reported = new Map(sizes)
  const known = map.balance?.bytes ?? new Array<number>(map.settings.partitions).fill(0)
  const bytes = known.map((size, partition) => reported.get(groupOfPartition(partition)) ?? size)
  if (bytes.every((size, partition) => size === known[partition])) return map
  return { ...map, balance: { ...map.balance, bytes } }
}

/** Call with new destinations, which answer a request. `plannedFor` is 0 for a layout by count. */
export function withPlannedFor(map: ClusterMap, plannedFor: number): ClusterMap {
  if (map.balance === undefined) return map
  const { isRequested: _, plannedFor: _before, ...balance } = map.balance
  return { ...map, balance: { ...balance, ...(plannedFor > 0 && { plannedFor }) } }
}
