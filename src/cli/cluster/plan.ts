import { promised } from '../../client/promises.ts'
import { askProspect, type ProspectOutcome, refusalOf } from '../../operations/cluster-admin.ts'
import { targetOf } from '../../placement/placement-driver.ts'
import type { ClusterMap, NodeRecord } from '../../protocol/cluster-map.ts'
import type { OperatorChange, Prospect } from '../../protocol/cluster-operation.ts'
import { errorOf, type Failure } from '../../protocol/errors.ts'
import { type GroupId, type NodeId, partitionOfGroup, SYSTEM_GROUP } from '../../protocol/ids.ts'
import { changedMap, homesOf } from '../../state/cluster.ts'
import { withDriver } from '../connection.ts'
import { type Answer, type ClientCall, EXIT } from '../result.ts'
import type { Given } from '../settings.ts'
import { table } from '../table.ts'
import { nodeNamed } from './change.ts'
import { settingOf } from './set.ts'
import { shortNames } from './status.ts'

/** `keymesh cluster plan`: what moves, or would if the cluster were changed. */
export async function plan({ given, connection, signal }: ClientCall): Promise<Answer> {
  const { timeoutMs } = connection
  const { prospect } = await withDriver(connection, signal, (driver) =>
    promised<ProspectOutcome>(signal, (done) => askProspect(driver, { timeoutMs }, done))
  )
  const { map } = prospect.view
  const planned = planOf(prospect, changesIn(given, map.nodes))
  if ('code' in planned) throw errorOf(planned)
  return listPlan(planned, map)
}

function changesIn(given: Given, nodes: readonly NodeRecord[]): readonly OperatorChange[] {
  const named = (type: 'drain' | 'remove'): OperatorChange[] =>
    ((given.get(type) ?? []) as readonly string[]).map((name) => {
      return { type, node: nodeNamed(nodes, name) }
    })
  const replicas = given.get('replicas')
  const settings = replicas === undefined ? [] : [settingOf('replicas', String(replicas))]
  // Fewer replicas may be what makes room for a node to go.
  return [
    ...settings.map((one) => ({ type: 'set', settings: one }) as const),
    ...named('drain'),
    ...named('remove')
  ]
}

export function listPlan(planned: ClusterPlan, { settings }: ClusterMap): Answer {
  const { moves, nodes } = planned
  const name = shortNames(nodes.map(({ id }) => id))
  const ofKeys = moves.filter(({ partition }) => partition !== null)
  const copies = ofKeys.flatMap(({ from, to }) => to.filter((id) => !from.includes(id))).length
  const summary =
    ofKeys.length === 0
      ? 'no partition moves'
      : `${ofKeys.length} of ${settings.partitions} partitions get other replicas, ` +
        `${settings.movesMax} at a time; ${copies} copies to make`
  const columns = [
    { head: 'NODE', of: ({ id }: (typeof nodes)[number]) => name(id) },
    { head: 'REPLICAS', of: ({ now }: (typeof nodes)[number]) => now },
    { head: 'LATER', of: ({ later }: (typeof nodes)[number]) => later }
  ]
  return {
    json: () => planned,
    plain: () => `${summary}\n${table(columns, nodes)}`,
    exitCode: EXIT.done
  }
}

/** Who keeps a partition, and who will. */
export interface PlannedMove {
  /** `null`: the system group, which knows the cluster. */
  readonly partition: number | null
  readonly from: readonly NodeId[]
  readonly to: readonly NodeId[]
}

export interface ClusterPlan {
  /**
   * Of partitions whose replicas change; those that get another leader alone are not among them.
   */
  readonly moves: readonly PlannedMove[]
  /** How many partitions each node has a replica of, and will have. */
  readonly nodes: readonly { readonly id: NodeId; readonly now: number; readonly later: number }[]
}

type Keepers = ReadonlyMap<GroupId, readonly NodeId[]>

/**
 * Where replicas would go if `changes` were made now; without any, where they are going. A change
 * that would be refused is refused here, too.
 */
export function planOf(
  { view, waiting }: Prospect,
  changes: readonly OperatorChange[]
): ClusterPlan | Failure {
  const { placements } = view.map
  const placed = placements.map(({ group, members }) => [group, members.map(nodeOf)] as const)
  const moving = view.moving.map(({ group, members }) => [group, members.map(nodeOf)] as const)
  const now = new Map([...placed, ...moving])
  if (changes.length === 0) {
    const planned = waiting.map(({ group, nodes }) => [group, nodes] as const)
    return planBetween(view.map, now, new Map([...placed, ...planned]))
  }
  let { map } = view
  for (const change of changes) {
    const changed = changedMap(map, change)
    if (typeof changed === 'string') return refusalOf(changed)
    map = changed
  }
  return planBetween(map, now, targetOf(map, homesOf(map.nodes)))
}

function planBetween(map: ClusterMap, now: Keepers, then: Keepers): ClusterPlan {
  const moves: PlannedMove[] = []
  for (const [group, from] of now) {
    const to = then.get(group) ?? from
    if (to.length === from.length && to.every((id) => from.includes(id))) continue
    moves.push({ partition: group === SYSTEM_GROUP ? null : partitionOfGroup(group), from, to })
  }
  const nodes = map.nodes
    .filter(({ state }) => state !== 'removed')
    .map(({ id }) => ({ id, now: held(now, id), later: held(then, id) }))
  return { moves, nodes }
}

function held(keepers: Keepers, id: NodeId): number {
  let count = 0
  for (const [group, nodes] of keepers) if (group !== SYSTEM_GROUP && nodes.includes(id)) count++
  return count
}

function nodeOf({ node }: { readonly node: NodeId }): NodeId {
  return node
}
