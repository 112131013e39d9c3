import { sumOf } from '../../../base/platform/sum.ts'
import {
  changingLogs,
  nodesInLeaderZones,
  placementOf
} from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap, Member, Placement } from '../../../base/protocol/cluster/map.ts'
import type { Merge, PlacementTarget, Split } from '../../../base/protocol/cluster/operation.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { settingOf, splitSizeOf } from '../../../base/protocol/settings/values.ts'
import { withMembersOfHosts } from '../../state/cluster-map/cluster-logs.ts'
import { keyOf } from '../consistent-hashing/layout.ts'
import { apportion, countPartitions, distribute, type Log, logsOf } from '../logs.ts'
import { currentTarget, type Target } from '../target.ts'
import { choosesLeaders, withSpreadLeaders } from './log-leaders.ts'

/** The next steps towards the target. Each log has at most one, except as the target of merges. */
export interface LogPlan {
  readonly splits: readonly Split[]
  /** Logs that need other nodes, or another preferred leader. */
  readonly moves: readonly PlacementTarget[]
  readonly merges: readonly Merge[]
}

/**
 * Lets partitions with the same nodes share a log. To move some of them, it splits them off, moves
 * their log, and merges that with another on the new nodes. It keeps the setting `logs` or more,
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
  const missing = settingOf(map, 'logs') - logs.length
  const staying = whole.filter(
    ({ group, nodes }) => keyOf(target.get(group) ?? nodes) === keyOf(nodes)
  )
  // Another leader would delay a merge, and each merge changes which leaders are best.
  const isMerging = missing < 0 && mergesFor(map, staying, staying.length + missing).length > 0
  const deferred = new Set(isMerging ? staying.map(({ group }) => group) : [])
  const moves = changes.filter((move) => !deferred.has(move.group) || entersLeaderZones(map, move))
  const placed = whole.filter((log) => !moves.some(({ group }) => group === log.group))
  if (splits.length === 0 && placed.length === logs.length)
    splits.push(...splitsFor(map, placed, missing))
  const kept = placed.filter(({ group }) => !splits.some(({ log }) => log === group))
  const merges = missing < 0 ? mergesFor(map, kept, kept.length + missing) : []
  return { splits, moves: moves.sort((a, b) => a.group - b.group), merges }
}

/** Such a change does not wait for merges, which a slow or missing node can block for long. */
function entersLeaderZones(map: ClusterMap, { group, nodes }: PlacementTarget): boolean {
  const inZones = nodesInLeaderZones(map)
  const preferred = placementOf(map, group)?.members[0]?.node
  return inZones.has(nodes[0] ?? '') && !inZones.has(preferred ?? '')
}

/**
 * Halves the logs that are too large, and creates `missing` more. Those go to the sets of nodes by
 * their partitions, so that it does not matter which set has split first.
 */
function splitsFor(map: ClusterMap, logs: readonly Log[], missing: number): readonly Split[] {
  const leastOf = ({ size, partitions }: Log): number =>
    size >= splitSizeOf(map) && partitions.length > 1 ? 2 : 1
  const sets = [...Map.groupBy(logs, ({ nodes }) => keyOf(nodes)).values()]
  const totals = sets.map((own) => sumOf(own, leastOf))
  const lengths = sets.map(countPartitions)
  distribute(totals, lengths, lengths, logs.length + missing)
  return sets.flatMap((own, i) => splitInto(own, own.map(leastOf), totals[i] as number))
}

function splitInto(logs: readonly Log[], counts: number[], total: number): readonly Split[] {
  const lengths = logs.map(({ partitions }) => partitions.length)
  distribute(counts, lengths, lengths, total)
  return logs.flatMap(({ group, partitions }, i) => {
    const count = counts[i] as number
    // Alternate, because the lowest partition of a transaction usually coordinates it.
    const parts = Map.groupBy(partitions, (_, at) => at % count)
    return count === 1 ? [] : [{ log: group, parts: [...parts.values()].slice(1) }]
  })
}

/**
 * Merges logs on the same nodes until about `wanted` are left, with similar numbers of partitions.
 */
function mergesFor(map: ClusterMap, logs: readonly Log[], wanted: number): readonly Merge[] {
  return apportion(logs, wanted).flatMap(({ own, count }) => {
    const kept: { readonly group: GroupId; length: number; size: number }[] = []
    return own.flatMap(({ group, partitions: { length }, size }) => {
      // The margin keeps a merged log from being split again soon.
      const fitting =
        kept.length < count ? [] : kept.filter((one) => one.size + size <= splitSizeOf(map) / 2)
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

/** Whether logs are being split or merged, or are yet to be although no partition moves. */
export function hasLogChanges(map: ClusterMap, plan = planLogs(map, currentTarget(map))): boolean {
  return plan.splits.length + plan.merges.length + changingLogs(map).size > 0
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
