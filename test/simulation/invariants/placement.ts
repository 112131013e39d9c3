import { sum } from '../../../src/base/platform/sum.ts'
import { logOf } from '../../../src/base/protocol/cluster/log-placement.ts'
import type {
  ClusterMap,
  ClusterSettings,
  NodeRecord,
  Placement
} from '../../../src/base/protocol/cluster/map.ts'
import { type NodeId, partitionOfGroup, SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import {
  type PlannedNode,
  sharesOf
} from '../../../src/core/placement/consistent-hashing/balancing.ts'
import { machinesOf, weightOf } from '../../../src/core/placement/consistent-hashing/planner.ts'
import { planLogs } from '../../../src/core/placement/log-changes/log-planner.ts'
import { IMBALANCE_BYTES_MIN } from '../../../src/core/placement/sizes/costs.ts'
import { currentTarget, layoutOf, targetOf } from '../../../src/core/placement/target.ts'
import { candidateNodes } from '../../../src/core/state/cluster-map/cluster.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

/**
 * Maximum replica count of a node relative to the average; see
 * core/placement/consistent-hashing/balancing.ts.
 */
const IMBALANCE_MAX = 1.1
const BY_COUNT = (load: number, share: number) => load > Math.ceil(share * IMBALANCE_MAX - 1e-9)
const SIZE_RATIO_MAX = 1.2
const BY_SIZE: typeof BY_COUNT = (load, share) => load > SIZE_RATIO_MAX * share + 1

/**
 * Describes why placement has not converged, or returns undefined. After convergence the replicas
 * match the map, the map matches the plan, the load is balanced, and all removals are complete.
 */
export function placementProblem(cluster: SimulatedCluster): string | undefined {
  const map = newestMap(cluster)
  if (map === undefined) return 'no node has a cluster map'
  // A node that depends on a single link must be replaced like a missing one.
  const running = runningMembers(cluster).filter((node) => !isSetAside(node, map))
  const runningIds = new Set(running.map(({ name }) => name))
  const candidates = candidateNodes(map.nodes)
  const missing = candidates.find(({ id }) => !runningIds.has(id))
  const replaceable = candidates.find((node) => !runningIds.has(node.id) && hasSpare(map, node))
  if (replaceable !== undefined && cluster.isElastic)
    return `${replaceable.id} is missing and has not been replaced`
  // A node may stay in state `removing` while the node that should get its replicas is missing.
  const stuck = map.nodes.find(
    ({ id, state }) =>
      runningIds.has(id) && (state === 'down' || (state === 'removing' && missing === undefined))
  )
  if (stuck !== undefined) return `${stuck.id} is still ${stuck.state}`
  for (const placement of map.placements) {
    const problem = misplaced(running, placement, runningIds)
    if (problem !== undefined) return `group ${placement.group}: ${problem}`
  }
  return missing === undefined ? (unplanned(map) ?? unbalanced(running, map)) : undefined
}

function isSetAside({ name, server }: SimulatedNode, map: ClusterMap): boolean {
  // Older releases lack the method.
  if (server?.health?.hasSingleLink?.(name) !== true) return false
  const linked = map.nodes.filter(({ id }) => server.detector.hasLink(id))
  return machinesOf(linked).size === 2
}

/** Whether other nodes can take the replicas of `node` without sharing more machines. */
function hasSpare({ nodes, settings }: ClusterMap, node: NodeRecord): boolean {
  const candidates = candidateNodes(nodes)
  const others = candidates.filter((other) => other !== node)
  if (others.length < settings.replicas) return false
  return (
    machinesOf(candidates).size !== settings.replicas ||
    machinesOf(others).size === settings.replicas
  )
}

/**
 * Returns the running members, including those whose disk has damage that they have not noticed.
 */
function runningMembers({ nodes }: SimulatedCluster): readonly SimulatedNode[] {
  return nodes.filter(({ absence, server }) => absence === undefined && server?.membership.isMember)
}

function misplaced(
  running: readonly SimulatedNode[],
  placement: Placement,
  runningIds: ReadonlySet<NodeId>
): string | undefined {
  const { group, members } = placement
  const target = members.map(({ node }) => node).sort()
  if (!target.every((node) => runningIds.has(node))) return undefined
  const holders: NodeId[] = []
  for (const { name, server } of running) {
    const replica = server?.nodeReplicas.get(group)
    if (replica === undefined) continue
    holders.push(name)
    const { raft, log } = replica
    if (log.group !== logOf(placement))
      return `${name} has it in log ${log.group}, not ${logOf(placement)}`
    const named = raft.configuration.members.map(({ node, voter }) => (voter ? node : `(${node})`))
    const all = named.sort().join(' ')
    if (all !== target.join(' ')) {
      return `${name} has the members ${all}; expected ${target.join(' ')}`
    }
  }
  const held = holders.sort().join(' ')
  return held === target.join(' ') ? undefined : `hosted on ${held}, not on ${target.join(' ')}`
}

function unplanned(map: ClusterMap): string | undefined {
  if (map.wantsRegrouping || map.destinations) return 'the planner still has a target in the map'
  const { splits, moves, merges } = planLogs(map, targetOf(map))
  const [step] = [...splits, ...moves, ...merges, ...map.placements.filter(({ change }) => change)]
  return step && `the planner still has this step: ${JSON.stringify(step)}`
}

/** The partitions that `nodes` hold. The system group does not count. */
type LoadOf = (nodes: readonly PlannedNode[]) => number

/** Judges the replicas that the nodes hold, without asking the planner for its spares. */
function unbalanced(running: readonly SimulatedNode[], map: ClusterMap): string | undefined {
  const { bytes = [], plannedFor } = map.balance ?? {}
  // A layout by size is judged in units of its largest partition, which cannot be divided.
  const largest = Math.max(IMBALANCE_BYTES_MIN, ...bytes)
  const sizeOf = (group: number): number =>
    plannedFor ? (bytes[partitionOfGroup(group)] || 1) / largest : 1
  const loadOf: LoadOf = (own) =>
    running
      .filter(({ name }) => own.some(({ id }) => id === name))
      .flatMap(({ server }) => [...(server?.nodeReplicas.replicas() ?? [])])
      .filter(({ group }) => group !== SYSTEM_GROUP)
      .reduce((sum, { group }) => sum + sizeOf(group), 0)
  const { settings } = map
  const nodes = candidateNodes(map.nodes)
  const problems = legalSpares(nodes, settings, loadOf).map(
    (spares) =>
      overloaded(without(nodes, spares), settings, loadOf, plannedFor ? BY_SIZE : BY_COUNT) ??
      omittedMove(map, without(nodes, spares))
  )
  return problems.includes(undefined) ? undefined : problems[0]
}

/**
 * Every selection of empty nodes that may be the spares: it costs no whole set, and no zone or
 * machine that could have a replica of its own.
 */
function legalSpares(
  nodes: readonly PlannedNode[],
  { spares, replicas }: ClusterSettings,
  loadOf: LoadOf
): PlannedNode[][] {
  const countMax = spares && nodes.length > replicas ? nodes.length % replicas : 0
  const machineOf = ({ id, machine }: PlannedNode): string => machine ?? id
  const spreadOf = (own: readonly PlannedNode[]): string =>
    [own.map(machineOf), own.map((node) => node.zone || machineOf(node))]
      .map((domains) => Math.min(replicas, new Set(domains).size))
      .join()
  const selections: PlannedNode[][] = [[]]
  for (const empty of nodes.filter((node) => loadOf([node]) === 0))
    selections.push(...selections.filter((it) => it.length < countMax).map((it) => [...it, empty]))
  return selections.filter((it) => spreadOf(without(nodes, it)) === spreadOf(nodes))
}

const without = (nodes: readonly PlannedNode[], others: readonly PlannedNode[]): PlannedNode[] =>
  nodes.filter((node) => !others.includes(node))

/**
 * The machines, with the number of partitions that each should hold. Its nodes divide that by
 * weight. Too few machines act as zones instead.
 */
function unitsOf(nodes: readonly PlannedNode[], settings: ClusterSettings) {
  const replicas = Math.min(settings.replicas, nodes.length)
  const machines = [...machinesOf(nodes)]
  const units =
    machines.length < replicas
      ? nodes.map((node) => ({ ...node, zone: node.machine ?? node.id, own: [node] }))
      : machines.map(([id, own]) => ({ id, zone: own[0]?.zone ?? '', weight: weightOf(own), own }))
  const shares = sharesOf(units, settings.partitions, replicas)
  return units.map(({ id, own }, i) => ({ id, own, share: shares[i]?.ideal ?? 0 }))
}

/**
 * Describes a node with too many bytes for which single partitions are no excuse: a tenth of its
 * bytes could go to other sets of nodes, and no receiver would exceed its share.
 */
function omittedMove(map: ClusterMap, nodes: readonly PlannedNode[]): string | undefined {
  const { bytes, isBySize } = map.balance ?? {}
  if (!isBySize || bytes === undefined) return undefined
  const layout = layoutOf(map, currentTarget(map))
  const heldBy = (id: NodeId): number => sum(bytes.filter((_, p) => layout[p]?.includes(id)))
  const shares = unitsOf(nodes, map.settings).flatMap(({ own, share }) => {
    const perWeight = (share * sum(bytes)) / bytes.length / weightOf(own)
    return own.map((node) => [node.id, perWeight * weightOf([node])] as const)
  })
  for (const [id, share] of shares) {
    if (heldBy(id) <= Math.max(SIZE_RATIO_MAX * share, share + IMBALANCE_BYTES_MIN)) continue
    const room = new Map(shares.map(([other, its]) => [other, its - heldBy(other)]))
    const movable = bytes.filter((size, p) => {
      const receivers = layout
        .filter((set) => layout[p]?.includes(id) && !set.includes(id))
        .map((set) => set.filter((other) => !layout[p]?.includes(other)))
        .find((added) => added.every((other) => (room.get(other) ?? 0) >= size))
      for (const other of receivers ?? []) room.set(other, (room.get(other) ?? 0) - size)
      return receivers !== undefined
    })
    if (sum(movable) >= heldBy(id) / 10)
      return `${id} holds too many bytes; the sizes are ${bytes} on ${layout.join(' ')}`
  }
  return undefined
}

/** Describes a node or a machine with too many partitions. */
function overloaded(
  nodes: readonly PlannedNode[],
  settings: ClusterSettings,
  loadOf: LoadOf,
  exceeds: typeof BY_COUNT
): string | undefined {
  const { partitions } = settings
  const replicas = Math.min(settings.replicas, nodes.length)
  const meanSize = loadOf(nodes) / (partitions * replicas)
  for (const { id, own, share } of unitsOf(nodes, settings)) {
    const load = loadOf(own)
    if (
      exceeds(load, meanSize * share) ||
      own.some((it) => exceeds(loadOf([it]), (load * weightOf([it])) / weightOf(own)))
    )
      return `${id} or its machine holds more than its share of ${partitions} partitions`
  }
  return undefined
}

export function newestMap({ intactNodes }: SimulatedCluster): ClusterMap | undefined {
  let newest: ClusterMap | undefined
  for (const { server } of intactNodes) {
    const map = server?.membership.map
    if (map !== undefined && map.epoch > (newest?.epoch ?? 0)) newest = map
  }
  return newest
}
