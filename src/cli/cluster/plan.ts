import { toPromise } from '../../client/promises.ts'
import {
  fetchPlacementStatus,
  type PlacementStatusOutcome,
  parseRejection
} from '../../operations/cluster-admin.ts'
import { targetOf } from '../../placement/placement-driver.ts'
import type { ClusterMap, NodeRecord } from '../../protocol/cluster-map.ts'
import type { OperatorChange, PlacementStatus } from '../../protocol/cluster-operation.ts'
import { errorOf, type Failure } from '../../protocol/errors.ts'
import { type GroupId, type NodeId, partitionOfGroup, SYSTEM_GROUP } from '../../protocol/ids.ts'
import { applyClusterChange, candidateNodes } from '../../state/cluster.ts'
import { withRouter } from '../connection.ts'
import { type CommandResult, EXIT, type Invocation } from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { formatTable } from '../table.ts'
import { resolveNodeName } from './change.ts'
import { parseSetting } from './set.ts'
import { shortNames } from './status.ts'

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
}

type NodesByGroup = ReadonlyMap<GroupId, readonly NodeId[]>

export async function plan({ values, connection, signal }: Invocation): Promise<CommandResult> {
  const { timeoutMs } = connection
  const { placement } = await withRouter(connection, signal, (router) =>
    toPromise<PlacementStatusOutcome>(signal, (done) =>
      fetchPlacementStatus(router, { timeoutMs }, done)
    )
  )
  const { map } = placement.view
  const planned = computePlan(placement, parseChanges(values, map.nodes))
  if ('code' in planned) throw errorOf(planned)
  return planResult(planned, map)
}

function parseChanges(
  values: SettingValues,
  nodes: readonly NodeRecord[]
): readonly OperatorChange[] {
  const nodeChanges = (type: 'drain' | 'remove'): OperatorChange[] =>
    ((values.get(type) ?? []) as readonly string[]).map((name) => {
      return { type, node: resolveNodeName(nodes, name) }
    })
  const replicas = values.get('replicas')
  const settings = replicas === undefined ? [] : [parseSetting('replicas', String(replicas))]
  // Apply settings first, because removing a node may require a lower replication factor.
  return [
    ...settings.map((setting) => ({ type: 'set', settings: setting }) as const),
    ...nodeChanges('drain'),
    ...nodeChanges('remove')
  ]
}

export function planResult(planned: ClusterPlan, { settings }: ClusterMap): CommandResult {
  const { moves, nodes } = planned
  const name = shortNames(nodes.map(({ id }) => id))
  const partitionMoves = moves.filter(({ partition }) => partition !== null)
  const copies = partitionMoves.flatMap(({ from, to }) =>
    to.filter((id) => !from.includes(id))
  ).length
  const summary =
    partitionMoves.length === 0
      ? 'no partition moves'
      : `${partitionMoves.length} of ${settings.partitions} partitions would move, ` +
        `${settings.movesMax} at a time; replicas to copy: ${copies}`
  const columns = [
    { header: 'NODE', cell: ({ id }: (typeof nodes)[number]) => name(id) },
    { header: 'REPLICAS', cell: ({ now }: (typeof nodes)[number]) => now },
    { header: 'LATER', cell: ({ later }: (typeof nodes)[number]) => later }
  ]
  return {
    json: () => planned,
    plain: () => `${summary}\n${formatTable(columns, nodes)}`,
    exitCode: EXIT.done
  }
}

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
    map = changed
  }
  return diffPlacements(map, now, targetOf(map, candidateNodes(map.nodes)))
}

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
