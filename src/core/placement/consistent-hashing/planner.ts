import { assert } from '../../../base/platform/assert.ts'
import { sumOf } from '../../../base/platform/sum.ts'
import type { ClusterSettings } from '../../../base/protocol/cluster/map.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import {
  Assignment,
  fillMissing,
  fillUnderloaded,
  loadMin,
  type PlannedNode,
  RingNeighbours,
  relieveOverloaded,
  removeSurplus,
  sharesOf,
  spreadOverZones
} from './balancing.ts'
import { HashRing } from './hash-ring.ts'
import type { Layout } from './layout.ts'

export interface PlanInput {
  /** The nodes that may hold replicas (neither draining nor down), in any order. */
  readonly nodes: readonly PlannedNode[]
  readonly settings: Pick<ClusterSettings, 'partitions' | 'replicas'>
  /** The nodes of each partition, preferred leader first. Empty for a new cluster. */
  readonly current: Layout
}

/** A step of an augmenting path: `node` takes the leadership of `partition` from `via.node`. */
interface LeaderPath {
  readonly node: number
  readonly partition: number
  readonly via: LeaderPath | undefined
}

/**
 * Changes the current placement as little as these rules allow, in order of priority:
 * 1. Each partition has the configured number of replicas, at most one per node.
 * 2. The replicas of a partition are in as many zones, then on as many machines, as possible.
 * 3. No node holds more than 1.1 times its share (see `sharesOf`), rounded up.
 * 4. A node that holds less than three quarters of its share is filled up.
 * 5. Leaders are spread as evenly as replicas.
 * The hash ring breaks ties. The result does not depend on the order of `nodes`.
 */
export const plan = (input: PlanInput): Layout => withLeaders(input, planReplicas(input))

/** Puts the preferred leader of each partition first (rule 5 of `plan`). */
export function withLeaders({ nodes, settings, current }: PlanInput, layout: Layout): Layout {
  const { partitions } = settings
  const replicas = Math.min(settings.replicas, nodes.length)
  const sorted = sortedById(nodes)
  const indexes = new Map(sorted.map((node, index) => [node.id, index]))
  const lists = layout.map((ids) => indexesOf(indexes, ids))
  const before = lists.map((_, p) => indexesOf(indexes, current[p] ?? [])[0])
  const assignment = new Assignment(sharesOf(sorted, partitions, replicas), lists)
  const leaders = chooseLeaders(assignment, before, replicas)
  return lists.map((list, partition) => {
    const leader = leaders[partition] as number
    const rest = list.filter((node) => node !== leader)
    return [leader, ...rest].map((node) => (sorted[node] as PlannedNode).id)
  })
}

/** The replicas of `plan`, without the cost of choosing leaders. */
export function planReplicas({ nodes, settings, current }: PlanInput): Layout {
  assert(nodes.length > 0, 'cannot plan a placement without nodes')
  assert(new Set(nodes.map(({ id }) => id)).size === nodes.length, 'the plan contains a node twice')
  const held = Array.from({ length: settings.partitions }, (_, p) => current[p] ?? [])
  return spreadOverMachines(sortedById(nodes), held, Math.min(settings.replicas, nodes.length))
}

const sortedById = (nodes: readonly PlannedNode[]): readonly PlannedNode[] =>
  nodes.toSorted((a, b) => (a.id < b.id ? -1 : a.id > b.id ? 1 : 0))

export const machineOf = ({ id, machine }: PlannedNode): NodeId => machine ?? id

/** A machine without a zone counts as its own zone. */
export const zoneOf = (node: PlannedNode): string => node.zone || machineOf(node)

export const weightOf = (nodes: readonly PlannedNode[]): number =>
  sumOf(nodes, ({ weight = 1 }) => weight)

export const machinesOf = (nodes: readonly PlannedNode[]): Map<NodeId, PlannedNode[]> =>
  Map.groupBy(nodes, machineOf)

/** Assigns replicas to machines, and then the replicas of each machine to its nodes. */
function spreadOverMachines(
  nodes: readonly PlannedNode[],
  current: Layout,
  replicas: number
): NodeId[][] {
  const machines = machinesOf(nodes)
  if (machines.size === nodes.length) return assign(nodes, current, replicas)
  // With fewer machines than replicas, treat each machine as a zone. Every machine, and thus every
  // real zone, then gets a replica of each partition.
  if (machines.size < replicas) {
    return assign(
      nodes.map((node) => ({ ...node, zone: machineOf(node) })),
      current,
      replicas
    )
  }
  const machineById = new Map(nodes.map((node) => [node.id, machineOf(node)]))
  const chosen = assign(
    [...machines].map(([id, own]) => ({ id, zone: own[0]?.zone ?? '', weight: weightOf(own) })),
    current.map((ids) => ids.flatMap((id) => machineById.get(id) ?? [])),
    replicas
  )
  const result = current.map((): NodeId[] => [])
  for (const [machine, own] of machines) {
    const partitions = [...chosen.keys()].filter((p) => chosen[p]?.includes(machine))
    const holders = assign(
      own,
      partitions.map((p) => current[p] ?? []),
      1
    )
    for (const [i, p] of partitions.entries()) result[p]?.push(...(holders[i] ?? []))
  }
  return result
}

/**
 * Assigns replicas to nodes, balancing zones and load (rules 1 to 4 of `plan`). Ignores machines.
 */
function assign(nodes: readonly PlannedNode[], current: Layout, replicas: number): NodeId[][] {
  const indexes = new Map(nodes.map((node, index) => [node.id, index]))
  const lists = current.map((ids) => indexesOf(indexes, ids))
  const assignment = new Assignment(sharesOf(nodes, lists.length, replicas), lists)
  const neighbours = new RingNeighbours(new HashRing(nodes))
  removeSurplus(assignment, replicas)
  fillMissing(assignment, neighbours, replicas)
  const underloaded = underloadedNodes(assignment)
  relieveOverloaded(assignment, neighbours, underloaded)
  fillUnderloaded(assignment, neighbours, underloaded)
  spreadOverZones(assignment, neighbours)
  return lists.map((list) => list.map((node) => (nodes[node] as PlannedNode).id))
}

/**
 * The size of the system group, which must survive whatever the partitions survive with `replicas`.
 * It is odd, since an even size tolerates no extra failure.
 */
export function systemReplicas(nodes: readonly PlannedNode[], replicas: number): number {
  const machines = [...machinesOf(nodes).values()]
  const zones = [...Map.groupBy(machines, (own, i) => own[0]?.zone || i).values()]
  // With three zones of which two have a single machine, the third would hold three of five.
  const isLopsided = zones.length === 3 && zones.filter(({ length }) => length > 1).length === 1
  const wanted = Math.max(replicas, machines.length >= 5 && !isLopsided ? 5 : 3)
  const size = Math.min(wanted, nodes.length)
  return size % 2 === 1 ? size : Math.max(1, size - 1)
}

export function planSystem(
  nodes: readonly PlannedNode[],
  replicas: number,
  current: readonly NodeId[]
): readonly NodeId[] {
  const settings = { partitions: 1, replicas: systemReplicas(nodes, replicas) }
  return plan({ nodes, settings, current: [current] })[0] ?? []
}

/** Converts node ids to indexes. Drops ids without an index: those nodes must not hold replicas. */
function indexesOf(indexes: ReadonlyMap<NodeId, number>, ids: readonly NodeId[]): number[] {
  return [...new Set(ids.flatMap((id) => indexes.get(id) ?? []))]
}

function underloadedNodes(assignment: Assignment): ReadonlySet<number> {
  const isUnderloaded = (node: number): boolean =>
    assignment.load(node) < loadMin(assignment.share(node).ideal)
  return new Set([...assignment.shares.keys()].filter(isUnderloaded))
}

/**
 * Chooses a leader for each partition so that no node leads more than its load divided by
 * `replicas`, rounded up. A solution always exists, by the integrality theorem for flows. Current
 * leaders (`before`) stay where possible.
 */
function chooseLeaders(
  assignment: Assignment,
  before: readonly (number | undefined)[],
  replicas: number
): readonly number[] {
  const choice = new LeaderAssignment(assignment)
  const atMost = (node: number): number => Math.ceil(assignment.load(node) / replicas)
  const atLeast = (node: number): number => Math.floor(assignment.load(node) / replicas)
  for (const [partition, node] of before.entries()) {
    if (node === undefined || !assignment.holds(node, partition)) continue
    if (choice.partitionsLedBy(node).size < atMost(node)) choice.assign(node, partition)
  }
  for (const bound of [atLeast, atMost]) {
    for (const [partition, leader] of choice.leaders.entries()) {
      if (leader < 0) choice.augment(partition, bound)
    }
  }
  return choice.leaders
}

class LeaderAssignment {
  /** The leader of each partition, or -1 if it has none yet. */
  readonly leaders: number[]
  readonly #assignment: Assignment
  readonly #led: readonly Set<number>[]

  constructor(assignment: Assignment) {
    this.#assignment = assignment
    this.leaders = assignment.replicas.map(() => -1)
    this.#led = assignment.shares.map(() => new Set())
  }

  partitionsLedBy(node: number): Set<number> {
    return this.#led[node] as Set<number>
  }

  assign(node: number, partition: number): void {
    const before = this.leaders[partition] as number
    if (before >= 0) this.partitionsLedBy(before).delete(partition)
    this.leaders[partition] = node
    this.partitionsLedBy(node).add(partition)
  }

  /** Gives `partition` a leader along the shortest augmenting path, if there is one. */
  augment(partition: number, bound: (node: number) => number): void {
    const seen = new Set<number>()
    const steps = this.#replicasOf(partition, undefined, seen)
    const hasRoom = ({ node }: LeaderPath): boolean => this.partitionsLedBy(node).size < bound(node)
    const direct = steps.find(hasRoom)
    if (direct !== undefined) return this.#applyPath(direct)
    for (const step of steps) {
      for (const other of this.partitionsLedBy(step.node)) {
        const next = this.#replicasOf(other, step, seen)
        const last = next.find(hasRoom)
        if (last !== undefined) return this.#applyPath(last)
        steps.push(...next)
      }
    }
  }

  #replicasOf(partition: number, via: LeaderPath | undefined, seen: Set<number>): LeaderPath[] {
    const nodes = this.#assignment.nodesOf(partition).filter((node) => !seen.has(node))
    for (const node of nodes) seen.add(node)
    return nodes.map((node) => ({ node, partition, via }))
  }

  #applyPath(last: LeaderPath): void {
    for (let step: LeaderPath | undefined = last; step !== undefined; step = step.via) {
      this.assign(step.node, step.partition)
    }
  }
}
