import type {
  ClusterMap,
  ClusterSettings,
  Destination,
  Placement
} from '../../base/protocol/cluster-map.ts'
import {
  type GroupId,
  groupOfPartition,
  type NodeId,
  type ReplicaId,
  SYSTEM_GROUP
} from '../../base/protocol/ids.ts'
import { candidateNodes } from '../state/cluster.ts'
import type { PlannedNode } from './balancing.ts'
import { keyOf, type Layout } from './layout.ts'
import { plan, planSystem } from './planner.ts'
import { adaptSets, regroup } from './set-planner.ts'
import { type Candidate, withoutSpares } from './spares.ts'

/** The planned nodes of each group, with the preferred leader first. */
export type Target = ReadonlyMap<GroupId, readonly NodeId[]>

type Settings = Pick<
  ClusterSettings,
  'partitions' | 'replicas' | 'placement' | 'spares' | 'leaderZones'
>

/**
 * Where each group should end up, given the nodes and the settings of `map`. Other spares are used
 * before `unusableSpares`.
 */
export function targetOf(map: ClusterMap, unusableSpares: readonly NodeId[] = []): Target {
  const { settings } = map
  const nodes = candidateNodes(map.nodes).map((node) => ({
    ...node,
    isUnusable: unusableSpares.includes(node.id)
  }))
  if (nodes.length === 0) return new Map()
  const now = currentTarget(map)
  const previous = map.wantsRegrouping ? undefined : layoutOf(map, recordedTarget(map))
  const layout = planLayout(nodes, settings, layoutOf(map, now), previous)
  const target = new Map(layout.map((ids, partition) => [groupOfPartition(partition), ids]))
  return target.set(SYSTEM_GROUP, planSystem(nodes, settings.replicas, now.get(SYSTEM_GROUP) ?? []))
}

/** Adapts the `previous` target. Without one, the number of copies is not limited. */
function planLayout(
  candidates: readonly Candidate[],
  settings: Settings,
  current: Layout,
  previous?: Layout
): Layout {
  if (settings.placement !== 'sets')
    return plan({ nodes: candidates, settings, current: previous ?? [] }).desired
  const nodes = settings.spares
    ? withoutSpares(candidates, settings, previous ?? current, previous === undefined)
    : candidates
  const input = { nodes, settings, current }
  return previous === undefined ? regroup(input) : adaptSets(input, previous)
}

export const layoutOf = ({ settings }: ClusterMap, target: Target): Layout =>
  Array.from({ length: settings.partitions }, (_, p) => target.get(groupOfPartition(p)) ?? [])

/** The target that moves nothing. */
export function currentTarget({ placements }: ClusterMap): Target {
  return new Map(placements.map(({ group, members }) => [group, members.map(({ node }) => node)]))
}

function recordedTarget(map: ClusterMap): Target {
  const target = new Map(currentTarget(map))
  for (const { nodes, groups } of map.destinations ?? []) {
    for (const group of groups)
      if (keyOf(target.get(group) ?? []) !== keyOf(nodes)) target.set(group, nodes)
  }
  return target
}

/**
 * What the map must record before the moves towards `target` start, if anything. A layout on the
 * way to sets may meet every rule, so the next leader could not tell where the moves were going.
 */
export function destinationsToRecord(
  map: ClusterMap,
  target: Target
): readonly Destination[] | undefined {
  const partitions = [...target].filter(([group]) => group !== SYSTEM_GROUP)
  if (!map.wantsRegrouping) {
    if (map.settings.placement !== 'sets' && map.destinations === undefined) return undefined
    const recorded = recordedTarget(map)
    if (partitions.every(([group, nodes]) => keyOf(recorded.get(group) ?? []) === keyOf(nodes)))
      return undefined
  }
  return Array.from(Map.groupBy(partitions, ([, nodes]) => keyOf(nodes)).values(), (own) => ({
    nodes: own[0]?.[1] ?? [],
    groups: own.map(([group]) => group)
  }))
}

/** The nodes that the setting `spares` keeps empty. They may hold the system group. */
export function spareNodes(map: ClusterMap): ReadonlySet<NodeId> {
  if (!map.settings.spares) return new Set()
  const nodes = candidateNodes(map.nodes)
  const active = withoutSpares(nodes, map.settings, layoutOf(map, recordedTarget(map)), false)
  const used = new Set([...active.map(({ id }) => id), ...layoutOf(map, currentTarget(map)).flat()])
  return new Set(nodes.map(({ id }) => id).filter((id) => !used.has(id)))
}

/** Places all groups of a new cluster. `nextReplica` is the first unused replica id. */
export function initialPlacement(
  nodes: readonly PlannedNode[],
  settings: Settings,
  firstReplicaId: ReplicaId
): { placements: readonly Placement[]; nextReplica: ReplicaId } {
  let nextReplica = firstReplicaId
  const members = (ids: readonly NodeId[]): Placement['members'] =>
    ids.map((node) => ({ replica: nextReplica++, node, voter: true }))
  const placements: Placement[] = [
    { group: SYSTEM_GROUP, members: members(planSystem(nodes, settings.replicas, [])) }
  ]
  for (const [partition, ids] of planLayout(nodes, settings, []).entries()) {
    placements.push({ group: groupOfPartition(partition), members: members(ids) })
  }
  return { placements, nextReplica }
}
