import { sum } from '../../base/platform/sum.ts'
import type { Balance } from '../../base/protocol/cluster/balance.ts'
import type { ClusterMap, ClusterSettings, Placement } from '../../base/protocol/cluster/map.ts'
import type { PlacementChange } from '../../base/protocol/cluster/operation.ts'
import {
  type GroupId,
  groupOfPartition,
  type NodeId,
  type ReplicaId,
  SYSTEM_GROUP
} from '../../base/protocol/ids.ts'
import { candidateNodes } from '../state/cluster-map/cluster.ts'
import type { PlannedNode } from './consistent-hashing/balancing.ts'
import { keyOf, type Layout } from './consistent-hashing/layout.ts'
import { planReplicas, planSystem, withLeaders } from './consistent-hashing/planner.ts'
import { type Candidate, withoutSpares } from './consistent-hashing/spares.ts'
import {
  fingerprintOf,
  isClearlyBetter,
  type LayoutInput,
  planByCost,
  planByCount,
  rebalance
} from './sizes/cost-planner.ts'
import { costsOf, IMBALANCE_BYTES_MIN } from './sizes/costs.ts'

/** The planned nodes of each group, with the preferred leader first. */
export type Target = ReadonlyMap<GroupId, readonly NodeId[]>

type Settings = Pick<
  ClusterSettings,
  'partitions' | 'replicas' | 'placement' | 'spares' | 'leaderZones'
>

export interface PlannedTarget {
  readonly groups: Target
  /** See `Balance.plannedFor`. */
  readonly plannedFor?: number | undefined
}

/** Where each group should end up, given the nodes and the settings of `map`. */
export const targetOf = (map: ClusterMap, unusableSpares: readonly NodeId[] = []): Target =>
  planTarget(map, unusableSpares).groups

/** Other spares are used before `unusableSpares`. */
export function planTarget(
  map: ClusterMap,
  unusableSpares: readonly NodeId[],
  roomBytesOf?: LayoutInput['roomBytesOf']
): PlannedTarget {
  const nodes = candidateNodes(map.nodes)
  if (nodes.length === 0) return { groups: new Map() }
  const input = { ...layoutInputOf(map, unusableSpares), roomBytesOf }
  const { layout, plannedFor } = planLayout(input, map.balance ?? {})
  const system = currentTarget(map).get(SYSTEM_GROUP) ?? []
  const groups = targetFrom(layout).set(
    SYSTEM_GROUP,
    planSystem(nodes, map.settings.replicas, system)
  )
  return { groups, plannedFor }
}

export function layoutInputOf(
  map: ClusterMap,
  unusableSpares: readonly NodeId[] = []
): LayoutInput {
  const nodes = candidateNodes(map.nodes).map((node) => ({
    ...node,
    isUnusable: unusableSpares.includes(node.id)
  }))
  const previous = map.wantsRegrouping ? undefined : layoutOf(map, recordedTarget(map))
  return inputWithoutSpares(nodes, map.settings, layoutOf(map, currentTarget(map)), previous)
}

function inputWithoutSpares(
  candidates: readonly Candidate[],
  settings: Settings,
  current: Layout,
  previous?: Layout
): LayoutInput {
  const nodes = settings.spares
    ? withoutSpares(candidates, settings, previous ?? current, previous === undefined)
    : candidates
  return { nodes, settings, current, previous }
}

/**
 * A target that still suits the nodes stays, however the sizes have changed. Only an operator's
 * request or the `Balancer` replaces it.
 */
function planLayout(input: LayoutInput, balance: Balance) {
  const { isBySize, isRequested, plannedFor, bytes = [], work } = balance
  const isWeighed = plannedFor !== undefined || isRequested || sum(bytes) >= IMBALANCE_BYTES_MIN
  if (!isBySize || !isWeighed) return { layout: planByCount(input), plannedFor: undefined }
  const costs = costsOf(input, balance)
  const weighed = (layout: Layout) => ({ layout, plannedFor: fingerprintOf(input) })
  const kept = validTarget(input, plannedFor)
  if (kept === undefined) return weighed(planByCost(input, costs))
  const better = isRequested ? rebalance(input, kept, costs) : undefined
  // Moving only idle partitions away from a busy one would even out the costs, but not the work.
  const helps = better && isClearlyBetter(better, kept, { ...costs, costs: work ?? costs.costs })
  return helps ? weighed(better) : { layout: kept, plannedFor }
}

function validTarget(input: LayoutInput, plannedFor: number | undefined): Layout | undefined {
  if (input.previous === undefined) return undefined
  const kept = { ...input, current: input.previous }
  if (plannedFor !== undefined)
    return plannedFor === fingerprintOf(input) ? withLeaders(kept, kept.current) : undefined
  const isSame = (nodes: readonly NodeId[], p: number) =>
    keyOf(nodes) === keyOf(kept.current[p] ?? [])
  return planReplicas(kept).every(isSame) ? withLeaders(kept, kept.current) : undefined
}

export const targetFrom = (layout: Layout): Map<GroupId, readonly NodeId[]> =>
  new Map(layout.map((nodes, partition) => [groupOfPartition(partition), nodes]))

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
export function targetToRecord(
  map: ClusterMap,
  { groups, plannedFor }: PlannedTarget
): PlacementChange | undefined {
  const { epoch, settings, balance = {} } = map
  const partitions = [...groups].filter(([group]) => group !== SYSTEM_GROUP)
  if (!map.wantsRegrouping && !balance.isRequested && plannedFor === balance.plannedFor) {
    if (settings.placement !== 'sets' && (map.destinations ?? plannedFor) === undefined)
      return undefined
    const recorded = recordedTarget(map)
    if (partitions.every(([group, nodes]) => keyOf(recorded.get(group) ?? []) === keyOf(nodes)))
      return undefined
  }
  const sets = Map.groupBy(partitions, ([, nodes]) => keyOf(nodes))
  const destinations = Array.from(sets.values(), (own) => ({
    nodes: own[0]?.[1] ?? [],
    groups: own.map(([group]) => group)
  }))
  return plannedFor === undefined
    ? { type: 'set-destinations', epoch, destinations }
    : { type: 'set-weighed-destinations', epoch, destinations, plannedFor }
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
  for (const [partition, ids] of planByCount(inputWithoutSpares(nodes, settings, [])).entries()) {
    placements.push({ group: groupOfPartition(partition), members: members(ids) })
  }
  return { placements, nextReplica }
}
