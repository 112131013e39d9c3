import type { ClusterMap, Member, Placement } from '../../base/protocol/cluster-map.ts'
import { hasPreferences } from '../../base/protocol/cluster-map.ts'
import type { Merge, PlacementTarget, Split } from '../../base/protocol/cluster-operation.ts'
import type { GroupId, NodeId } from '../../base/protocol/ids.ts'
import { SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import {
  changingLogs,
  groupsByLog,
  LOG_SIZE_MAX,
  logsWanted,
  nodesInLeaderZones
} from '../../base/protocol/log-placement.ts'
import { withMembersOfHosts } from '../state/cluster-logs.ts'

/** The planned nodes of each group, with the preferred leader first. */
export type Target = ReadonlyMap<GroupId, readonly NodeId[]>

/** The next steps towards the target. Each log has at most one, except as the target of merges. */
export interface LogPlan {
  readonly splits: readonly Split[]
  /** Logs that need other nodes, or another preferred leader. */
  readonly moves: readonly PlacementTarget[]
  readonly merges: readonly Merge[]
}

interface Log {
  readonly group: GroupId
  /** The host comes first. */
  readonly partitions: readonly GroupId[]
  readonly nodes: readonly NodeId[]
  readonly size: number
}

/**
 * Lets partitions with the same nodes share a log. To move some of them, it splits them off, moves
 * their log, and merges that with another on the new nodes. It keeps at least `logsWanted` logs,
 * and splits any that are too large.
 */
export function planLogs(map: ClusterMap, target: Target): LogPlan {
  const logs = logsOf(map)
  const splits: Split[] = []
  const whole: Log[] = []
  for (const log of logs) {
    const [, ...parts] = Map.groupBy(log.partitions, (group) =>
      keyOf(target.get(group) ?? log.nodes)
    ).values()
    if (parts.length > 0) splits.push({ log: log.group, parts })
    else whole.push(log)
  }
  const system = logsOf(map, true)
  const desired = new Map([
    ...(choosesLeaders(map, logs) ? withSpreadLeaders(map, whole, logs, target) : []),
    ...(map.settings.leaderZones ? withSpreadLeaders(map, system, system, target) : [])
  ])
  const changes = [...whole, ...system].flatMap(({ group, nodes }) => {
    const wanted = desired.get(group) ?? target.get(group) ?? nodes
    return wanted.join() === nodes.join() ? [] : [{ group, nodes: wanted }]
  })
  const missing = logsWanted(map) - logs.length
  const staying = whole.filter(
    ({ group, nodes }) => keyOf(target.get(group) ?? nodes) === keyOf(nodes)
  )
  // Another leader would delay a merge, and each merge changes which leaders are best.
  const isMerging = missing < 0 && mergesFor(staying, staying.length + missing).length > 0
  const deferred = new Set(isMerging ? staying.map(({ group }) => group) : [])
  const moves = changes.filter(({ group }) => !deferred.has(group))
  const placed = whole.filter((log) => !moves.some(({ group }) => group === log.group))
  if (splits.length === 0 && placed.length === logs.length)
    splits.push(...splitsFor(placed, missing))
  const kept = placed.filter(({ group }) => !splits.some(({ log }) => log === group))
  const merges = missing < 0 ? mergesFor(kept, kept.length + missing) : []
  return { splits, moves: moves.sort((a, b) => a.group - b.group), merges }
}

/** The partitions' logs, or only that of the system group, which is never shared. */
function logsOf(map: ClusterMap, isSystem = false): readonly Log[] {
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

const keyOf = (nodes: readonly NodeId[]): string => nodes.toSorted().join()

/** Otherwise the leaders of the target apply, which knows neither logs nor leader zones. */
const choosesLeaders = (map: ClusterMap, logs: readonly Log[]): boolean =>
  hasPreferences(map) || logs.some(({ partitions }) => partitions.length > 1)

/**
 * A log's preferred leader is in a leader zone, if one of its nodes is. The log keeps that leader,
 * unless another would even out the partitions that the nodes lead per unit of weight. Each such
 * change lowers the sum of load² / weight, so they come to an end.
 */
function withSpreadLeaders(
  map: ClusterMap,
  whole: readonly Log[],
  all: readonly Log[],
  target: Target
): Target {
  const inLeaderZones = nodesInLeaderZones(map)
  const weights = new Map(map.nodes.map(({ id, weight }) => [id, weight]))
  const loads = new Map<NodeId | undefined, number>()
  const loadOf = (node: NodeId): number => loads.get(node) ?? 0
  const add = (node: NodeId | undefined, count: number) =>
    loads.set(node, (loads.get(node) ?? 0) + count)
  for (const { nodes, partitions } of all) add(nodes[0], partitions.length)
  return new Map(
    whole.map(({ group, nodes, partitions }) => {
      const wanted = target.get(group) ?? nodes
      const ordered = [
        ...nodes.filter((node) => wanted.includes(node)),
        ...wanted.filter((node) => !nodes.includes(node))
      ]
      add(nodes[0], -partitions.length)
      const costOf = (node: NodeId): number =>
        (2 * loadOf(node) + partitions.length) / (weights.get(node) ?? 1)
      const preferred = ordered.filter((node) => inLeaderZones.has(node))
      const eligible = preferred.length > 0 ? preferred : ordered
      const leader = eligible.reduce((best, node) => (costOf(node) < costOf(best) ? node : best))
      add(leader, partitions.length)
      return [group, [leader, ...ordered.filter((node) => node !== leader)]]
    })
  )
}

/** The preferred leader of each partition after the splits and moves, but before any merges. */
export function leadersAt(map: ClusterMap, target: Target): readonly NodeId[] {
  let logs = logsOf(map).flatMap((log) => {
    const parts = Map.groupBy(log.partitions, (group) => keyOf(target.get(group) ?? log.nodes))
    return [...parts.values()].map((partitions): Log => {
      return { ...log, group: partitions[0] as GroupId, partitions }
    })
  })
  for (let isSettled = false; !isSettled; ) {
    const desired = choosesLeaders(map, logs) ? withSpreadLeaders(map, logs, logs, target) : target
    isSettled = logs.every(({ group, nodes }) => (desired.get(group) ?? nodes)[0] === nodes[0])
    logs = logs.map((log) => ({ ...log, nodes: desired.get(log.group) ?? log.nodes }))
  }
  return logs.flatMap(({ nodes, partitions }) => partitions.map(() => nodes[0] as NodeId))
}

/**
 * Halves the logs that are too large, and creates `missing` more from those with most partitions.
 */
function splitsFor(logs: readonly Log[], missing: number): readonly Split[] {
  const isTooLarge = ({ size, partitions }: Log): boolean =>
    size >= LOG_SIZE_MAX && partitions.length > 1
  const counts = logs.map((log) => (isTooLarge(log) ? 2 : 1))
  const lengths = logs.map(({ partitions }) => partitions.length)
  distribute(counts, lengths, lengths, logs.length + missing)
  return logs.flatMap(({ group, partitions }, i) => {
    const count = counts[i] as number
    const parts = Map.groupBy(partitions, (_, at) => Math.floor((at * count) / partitions.length))
    return count === 1 ? [] : [{ log: group, parts: [...parts.values()].slice(1) }]
  })
}

/**
 * Merges logs on the same nodes until about `wanted` are left, with similar numbers of partitions.
 */
function mergesFor(logs: readonly Log[], wanted: number): readonly Merge[] {
  const sorted = logs.toSorted((a, b) => b.partitions.length - a.partitions.length)
  const classes = [...Map.groupBy(sorted, ({ nodes }) => keyOf(nodes)).values()]
  const counts = classes.map(() => 1)
  const weights = classes.map((own) =>
    own.reduce((sum, { partitions }) => sum + partitions.length, 0)
  )
  distribute(
    counts,
    weights,
    classes.map(({ length }) => length),
    wanted
  )
  return classes.flatMap((own, i) => {
    const kept: { readonly group: GroupId; length: number; size: number }[] = []
    return own.flatMap(({ group, partitions: { length }, size }) => {
      // The margin keeps a merged log from being split again soon.
      const fitting =
        kept.length < (counts[i] as number)
          ? []
          : kept.filter((one) => one.size + size <= LOG_SIZE_MAX / 2)
      if (fitting.length === 0) {
        kept.push({ group, length, size })
        return []
      }
      const into = fitting.reduce((a, b) => (b.length < a.length ? b : a))
      into.length += length
      into.size += size
      return { log: group, into: into.group }
    })
  })
}

/** Raises `counts` up to `limits` until they add up to `total`, in proportion to `weights`. */
function distribute(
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

/** Whether logs are being split or merged, or are yet to be although no partition moves. */
export function hasLogChanges(map: ClusterMap): boolean {
  const { splits, merges } = planLogs(map, currentTarget(map))
  return splits.length + merges.length + changingLogs(map).size > 0
}

function currentTarget({ placements }: ClusterMap): Target {
  return new Map(placements.map(({ group, members }) => [group, members.map(({ node }) => node)]))
}

/** Gives the first map of a cluster the logs that merges would lead to. */
export function withSharedLogs(first: ClusterMap): ClusterMap {
  const target = currentTarget(first)
  const hosts = new Map(planLogs(first, target).merges.map(({ log, into }) => [log, into]))
  if (hosts.size === 0) return first
  let placements: readonly Placement[] = first.placements.map((one) =>
    hosts.has(one.group) ? { ...one, log: hosts.get(one.group) } : one
  )
  for (;;) {
    const map = { ...first, placements: withMembersOfHosts(placements) }
    const orders = new Map(planLogs(map, target).moves.map(({ group, nodes }) => [group, nodes]))
    if (orders.size === 0) return map
    placements = placements.map((one) => {
      const rankOf = ({ node }: Member): number => orders.get(one.group)?.indexOf(node) ?? 0
      return { ...one, members: one.members.toSorted((a, b) => rankOf(a) - rankOf(b)) }
    })
  }
}
