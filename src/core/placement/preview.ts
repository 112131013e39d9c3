import type { ClusterMap } from '../../base/protocol/cluster-map.ts'
import type { OperatorChange, PlacementStatus } from '../../base/protocol/cluster-operation.ts'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import {
  type GroupId,
  type NodeId,
  partitionOfGroup,
  SYSTEM_GROUP
} from '../../base/protocol/ids.ts'
import { parseRejection } from '../../client/operations/cluster/cluster-admin.ts'
import { applyClusterChange } from '../state/cluster.ts'
import { relayRefusal } from './last-relays.ts'
import { leadersAt } from './log-planner.ts'
import { targetOf } from './target.ts'

interface PlannedMove {
  /** Null for the system group. */
  readonly partition: number | null
  readonly from: readonly NodeId[]
  readonly to: readonly NodeId[]
}

export interface ClusterPlan {
  /** The partitions whose replica set changes. Leadership transfers are not listed. */
  readonly moves: readonly PlannedMove[]
  /** The number of partition replicas on each node, before and after the moves. */
  readonly nodes: readonly { readonly id: NodeId; readonly now: number; readonly later: number }[]
  /** For changes of leader zones or weights: the partitions that each node should lead. */
  readonly leaders?: ClusterPlan['nodes']
}

type NodesByGroup = ReadonlyMap<GroupId, readonly NodeId[]>

/**
 * Computes the replica moves that `changes` would cause. If `changes` is empty, returns the moves
 * that are running or waiting. Returns a Failure if the cluster would reject a change.
 */
export function computePlan(
  { view, waiting }: PlacementStatus,
  changes: readonly OperatorChange[]
): ClusterPlan | Failure {
  const { placements } = view.map
  const placed = placements.map(({ group, members }) => [group, members.map(nodeOf)] as const)
  const moving = view.moving.map(({ group, members }) => [group, members.map(nodeOf)] as const)
  const now = new Map([...placed, ...moving])
  if (changes.length === 0) {
    const planned = waiting.map(({ group, nodes }) => [group, nodes] as const)
    return diffPlacements(view.map, now, new Map([...placed, ...planned]))
  }
  let { map } = view
  for (const change of changes) {
    const changed = applyClusterChange(map, change)
    if (typeof changed === 'string') return parseRejection(changed)
    const refusal = relayRefusal({ ...view, map }, change)
    if (refusal !== undefined) return failure('too_few_nodes', refusal)
    map = changed
  }
  const target = targetOf(map)
  const plan = diffPlacements(map, now, target)
  if (!changes.some(isPreference)) return plan
  const before = placed.flatMap(([group, [first]]) => (group === SYSTEM_GROUP ? [] : [first]))
  const after = leadersAt(map, target)
  const leaders = plan.nodes.map(({ id }) => {
    const count = (all: readonly unknown[]): number => all.filter((node) => node === id).length
    return { id, now: count(before), later: count(after) }
  })
  return { ...plan, leaders }
}

const isPreference = (change: OperatorChange): boolean =>
  change.type === 'weight' || (change.type === 'set' && change.settings.leaderZones !== undefined)

function diffPlacements(map: ClusterMap, now: NodesByGroup, target: NodesByGroup): ClusterPlan {
  const moves: PlannedMove[] = []
  for (const [group, from] of now) {
    const to = target.get(group) ?? from
    if (to.length === from.length && to.every((id) => from.includes(id))) continue
    moves.push({ partition: group === SYSTEM_GROUP ? null : partitionOfGroup(group), from, to })
  }
  const nodes = map.nodes
    .filter(({ state }) => state !== 'removed')
    .map(({ id }) => ({ id, now: countReplicas(now, id), later: countReplicas(target, id) }))
  return { moves, nodes }
}

function countReplicas(nodesByGroup: NodesByGroup, id: NodeId): number {
  let count = 0
  for (const [group, nodes] of nodesByGroup)
    if (group !== SYSTEM_GROUP && nodes.includes(id)) count++
  return count
}

function nodeOf({ node }: { readonly node: NodeId }): NodeId {
  return node
}
