import { groupsByLog } from '../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { type GroupId, type NodeId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { keyOf } from './consistent-hashing/layout.ts'

export interface Log {
  readonly group: GroupId
  /** The host comes first. */
  readonly partitions: readonly GroupId[]
  readonly nodes: readonly NodeId[]
  readonly size: number
}

/** The partitions' logs, or only that of the system group, which is never shared. */
export function logsOf(map: ClusterMap, isSystem = false): readonly Log[] {
  const groups = isSystem ? undefined : groupsByLog(map)
  return map.placements.flatMap(({ group, members, log, size = 0 }) => {
    if (log !== undefined || (group === SYSTEM_GROUP) !== isSystem) return []
    return {
      group,
      partitions: groups?.get(group) ?? [group],
      nodes: members.map(({ node }) => node),
      size
    }
  })
}

export const countPartitions = (logs: readonly Log[]): number =>
  logs.reduce((sum, { partitions }) => sum + partitions.length, 0)

/**
 * Divides `total` among the sets of nodes by their partitions. A set's `count` is at least 1, and
 * at most the number of its `own` logs, of which the largest comes first.
 */
export function apportion(
  logs: readonly Log[],
  total: number
): readonly { readonly own: readonly Log[]; readonly count: number }[] {
  const sorted = logs.toSorted((a, b) => b.partitions.length - a.partitions.length)
  const sets = [...Map.groupBy(sorted, ({ nodes }) => keyOf(nodes)).values()]
  const limits = sets.map(({ length }) => length)
  const counts = total < logs.length ? sets.map(() => 1) : limits
  distribute(counts, sets.map(countPartitions), limits, total)
  return sets.map((own, i) => ({ own, count: counts[i] as number }))
}

/** Raises `counts` up to `limits` until they add up to `total`, in proportion to `weights`. */
export function distribute(
  counts: number[],
  weights: readonly number[],
  limits: readonly number[],
  total: number
): void {
  const shareOf = (i: number): number =>
    (counts[i] as number) < (limits[i] as number)
      ? (weights[i] as number) / (counts[i] as number)
      : 0
  for (let sum = counts.reduce((a, b) => a + b, 0); sum < total; sum++) {
    let best = 0
    for (let i = 1; i < counts.length; i++) if (shareOf(i) > shareOf(best)) best = i
    if (counts.length === 0 || shareOf(best) === 0) return
    counts[best] = (counts[best] as number) + 1
  }
}
