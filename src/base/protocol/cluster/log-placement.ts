import type { GroupId, LogId, NodeId } from '../ids.ts'
import type { ClusterMap, Placement } from './map.ts'

/** The id of the log that holds the partition. */
export const logOf = ({ group, log }: Placement): LogId => log ?? group

export function placementOf({ placements }: ClusterMap, group: GroupId): Placement | undefined {
  const found = placements[group]
  return found?.group === group ? found : placements.find((one) => one.group === group)
}

const LOGS_OF_GROUPS = new WeakMap<ClusterMap, readonly LogId[]>()

/** The log of each group, indexed by the group. */
export function logsOfGroups(map: ClusterMap): readonly LogId[] {
  const known = LOGS_OF_GROUPS.get(map)
  if (known !== undefined) return known
  const logs: LogId[] = []
  for (const placement of map.placements) logs[placement.group] = logOf(placement)
  LOGS_OF_GROUPS.set(map, logs)
  return logs
}

/** The groups in each log, with the host first. */
export function groupsByLog({ placements }: ClusterMap): ReadonlyMap<LogId, readonly GroupId[]> {
  const logs = new Map<GroupId, GroupId[]>()
  for (const { group, log } of placements) if (log === undefined) logs.set(group, [group])
  for (const { group, log } of placements) if (log !== undefined) logs.get(log)?.push(group)
  return logs
}

/** The logs that take part in a split or a merge. */
export function changingLogs({ placements }: ClusterMap): ReadonlySet<LogId> {
  return new Set(placements.flatMap(({ group, change }) => (change ? [group, change.log] : [])))
}

/** Empty if there are no leader zones. */
export function nodesInLeaderZones({ settings, nodes }: ClusterMap): ReadonlySet<NodeId> {
  const { leaderZones = [] } = settings
  return new Set(nodes.filter(({ zone }) => leaderZones.includes(zone)).map(({ id }) => id))
}
