import { assert } from '../../../base/platform/assert.ts'
import { sum } from '../../../base/platform/sum.ts'
import { formatRoundedSize } from '../../../base/platform/units.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type {
  ClusterChange,
  OperatorChange,
  PlacementStatus
} from '../../../base/protocol/cluster/operation.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import { type NodeId, partitionOfGroup, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { parseRejection } from '../../../client/operations/cluster/cluster-admin.ts'
import { applyClusterChange, candidateNodes } from '../../state/cluster-map/cluster.ts'
import { planLogs } from '../log-changes/log-planner.ts'
import { logsOf } from '../logs.ts'
import { roomAfterMoves } from '../moves/room.ts'
import { heldBy } from '../sizes/costs.ts'
import { currentTarget, layoutOf, planTarget, type Target, targetOf } from '../target.ts'
import { relayRefusal } from './last-relays.ts'

interface PlannedMove {
  /** Null for the system group. */
  readonly partition: number | null
  readonly from: readonly NodeId[]
  readonly to: readonly NodeId[]
}

/** The number of replicas that a move creates. The system group does not count. */
export const copiesOf = ({ partition, from, to }: PlannedMove): number =>
  partition === null ? 0 : to.filter((node) => !from.includes(node)).length

export interface ClusterPlan {
  /** The partitions whose replica set changes. Leadership transfers are not listed. */
  readonly moves: readonly PlannedMove[]
  /** The number of partition replicas on each node, before and after the moves. */
  readonly nodes: readonly { readonly id: NodeId; readonly now: number; readonly later: number }[]
  readonly logs: { readonly now: number; readonly later: number }
  /** For changes of leader zones or weights: the partitions that each node should lead. */
  readonly leaders?: ClusterPlan['nodes']
  /** The bytes on each node, if the map has sizes. */
  readonly sizes?: ClusterPlan['nodes']
  /** After a balancing by load: the share of the work that each node's partitions had then. */
  readonly work?: ClusterPlan['nodes']
  /**
   * The share of the transactions on two random keys that need two-phase commit, unless it stays 0.
   * `withSpares` is set if spares would lower it much.
   */
  readonly twoPhase?: { readonly now: number; readonly later: number; readonly withSpares?: number }
}

/** Splits, moves, merges and leader changes each take only a few rounds. */
const ROUNDS_MAX = 100
/** Spares cost capacity, so they must save this share of two-phase commits to be named. */
const SPARES_GAIN_MIN = 0.2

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
  // A learner does not have the data yet.
  const moving = view.moving.map(
    ({ group, members }) => [group, members.filter(({ voter }) => voter).map(nodeOf)] as const
  )
  const now = new Map([...placed, ...moving])
  if (changes.length === 0) {
    const planned = waiting.map(({ group, nodes }) => [group, nodes] as const)
    return diffPlacements(view.map, now, mapAt(view.map, new Map([...placed, ...planned])))
  }
  let { map } = view
  for (const change of changes) {
    const changed = applyClusterChange(map, change)
    if (typeof changed === 'string') return parseRejection(changed)
    const refusal = relayRefusal({ ...view, map }, change)
    if (refusal !== undefined) return failure('too_few_nodes', refusal)
    map = changed
  }
  const roomBytesOf = roomAfterMoves(map, {
    roomBytesOf: (node) => view.reports?.get(node)?.roomBytes ?? 0,
    votersInMove: (log) => now.get(log)
  })
  const outcome = mapAt(map, planTarget(map, [], roomBytesOf).groups)
  const plan = diffPlacements(map, now, outcome)
  if (!changes.some(isPreference)) return plan
  const leadersOf = (at: ClusterMap) => layoutOf(at, currentTarget(at)).map(([first]) => first)
  const [before, after] = [leadersOf(map), leadersOf(outcome)]
  const leaders = plan.nodes.map(({ id }) => {
    const count = (all: readonly unknown[]): number => all.filter((node) => node === id).length
    return { id, now: count(before), later: count(after) }
  })
  return { ...plan, leaders }
}

const isPreference = (change: OperatorChange): boolean =>
  change.type === 'weight' || (change.type === 'set' && change.settings.leaderZones !== undefined)

/** The map after all splits, moves and merges that lead to `target`. */
function mapAt(start: ClusterMap, target: Target): ClusterMap {
  let map = start
  const apply = (change: ClusterChange): void => {
    const changed = applyClusterChange(map, change)
    assert(typeof changed !== 'string', `the planner's step is refused: ${changed}`)
    map = changed
  }
  for (let round = 0; round < ROUNDS_MAX; round++) {
    for (const [epoch, own] of Map.groupBy(map.placements, ({ change }) => change?.epoch)) {
      const logs = own.map(({ group }) => group)
      if (epoch !== undefined) apply({ type: 'end-log-changes', epoch, logs, isMerged: true })
    }
    const { splits, moves, merges } = planLogs(map, target)
    if (splits.length + moves.length + merges.length === 0) break
    apply({ type: 'place', epoch: map.epoch, targets: moves })
    apply({ type: 'begin-log-changes', epoch: map.epoch, splits, merges })
  }
  return map
}

function diffPlacements(map: ClusterMap, now: Target, outcome: ClusterMap): ClusterPlan {
  const target = currentTarget(outcome)
  const moves: PlannedMove[] = []
  for (const [group, from] of now) {
    const to = target.get(group) ?? from
    if (to.length === from.length && to.every((id) => from.includes(id))) continue
    moves.push({ partition: group === SYSTEM_GROUP ? null : partitionOfGroup(group), from, to })
  }
  const nodes = map.nodes
    .filter(({ state }) => state !== 'removed')
    .map(({ id }) => ({ id, now: countReplicas(now, id), later: countReplicas(target, id) }))
  const perNode = (amounts: readonly number[]): ClusterPlan['nodes'] => {
    const [before, after] = [now, target].map((at) => heldBy(layoutOf(map, at), amounts))
    return nodes.map(({ id }) => ({ id, now: before?.get(id) ?? 0, later: after?.get(id) ?? 0 }))
  }
  const { bytes, work } = map.balance ?? {}
  const allWork = sum(work ?? [])
  return {
    moves,
    nodes,
    logs: { now: logsOf(map).length, later: logsOf(outcome).length },
    ...(bytes && { sizes: perNode(bytes) }),
    ...(work && { work: perNode(work.map((own) => own / allWork)) }),
    ...twoPhaseOf(map, outcome)
  }
}

function twoPhaseOf(map: ClusterMap, outcome: ClusterMap): Pick<ClusterPlan, 'twoPhase'> {
  const shareIn = (at: ClusterMap): number =>
    1 - sum(logsOf(at).map(({ partitions }) => (partitions.length / at.settings.partitions) ** 2))
  const [now, later] = [shareIn(map), shareIn(outcome)]
  if (now + later === 0) return {}
  const hasSurplus = candidateNodes(outcome.nodes).length % outcome.settings.replicas > 0
  const spared =
    hasSurplus && applyClusterChange(outcome, { type: 'set', settings: { spares: true } })
  const withSpares = typeof spared === 'object' ? shareIn(mapAt(spared, targetOf(spared))) : later
  return { twoPhase: { now, later, ...(later - withSpares >= SPARES_GAIN_MIN && { withSpares }) } }
}

function countReplicas(nodesByGroup: Target, id: NodeId): number {
  return [...nodesByGroup].filter(([group, nodes]) => group !== SYSTEM_GROUP && nodes.includes(id))
    .length
}

function nodeOf({ node }: { readonly node: NodeId }): NodeId {
  return node
}

/** Names a node whose disk would become low by the plan, if there is one. */
export function lackOfRoom(
  { sizes = [] }: ClusterPlan,
  { reports }: ClusterView
): string | undefined {
  for (const { id, now, later } of sizes) {
    const report = reports?.get(id)
    const room = report?.roomBytes ?? 0
    if (report === undefined || later - now <= room) continue
    const needed = formatRoundedSize(later - now)
    return `node ${id} would receive ${needed}, but has room for ${formatRoundedSize(room)}`
  }
  return undefined
}
