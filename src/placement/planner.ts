import { assert } from '../platform/assert.ts'
import type { ClusterSettings, Placement } from '../protocol/cluster-map.ts'
import { groupOfPartition, type NodeId, type ReplicaId, SYSTEM_GROUP } from '../protocol/ids.ts'
import {
  Assignment,
  fillMissing,
  fillUnderloaded,
  type PlannedNode,
  RingNeighbours,
  relieveOverloaded,
  removeSurplus,
  sharesOf,
  spreadOverZones
} from './balancing.ts'
import { HashRing } from './hash-ring.ts'

export type { PlannedNode }

export interface PlanInput {
  /** Those that may hold replicas, in any order: neither draining nor given up. */
  readonly nodes: readonly PlannedNode[]
  readonly settings: Pick<ClusterSettings, 'partitions' | 'replicas'>
  /** Per partition its replicas, the preferred leader first; empty: there are none yet. */
  readonly current: readonly (readonly NodeId[])[]
}

export interface Plan {
  /** As `current`. */
  readonly desired: readonly (readonly NodeId[])[]
  /**
   * Partitions whose replicas change, in order; one whose leader alone changes is not among them.
   */
  readonly moves: readonly Move[]
}

export interface Move {
  readonly partition: number
  readonly add: readonly NodeId[]
  readonly remove: readonly NodeId[]
}

/**
 * Where the replicas should be: as now, changed as little as these allow, the first first.
 *
 * 1. Each partition has its number of replicas (or all nodes, if they are fewer).
 * 2. They stand in different zones as far as there are zones.
 * 3. No node holds more than its share (see sharesOf) and a tenth, rounded up.
 * 4. A node that holds less than three quarters of its share is filled up.
 * 5. Leaders are spread as evenly as replicas.
 *
 * The order of the ring breaks ties. The same input gives the same plan, whatever the order of its
 * nodes. It only plans: what is, stands in the cluster map and in each group's own configuration.
 */
export function plan({ nodes, settings, current }: PlanInput): Plan {
  assert(nodes.length > 0, 'a plan without nodes')
  const { partitions } = settings
  const replicas = Math.min(settings.replicas, nodes.length)
  const sorted = [...nodes].sort((a, b) => (a.id < b.id ? -1 : a.id > b.id ? 1 : 0))
  const indexes = new Map(sorted.map((node, index) => [node.id, index]))
  assert(indexes.size === nodes.length, 'a node twice in a plan')
  const lists = Array.from({ length: partitions }, (_, p) => indexesOf(indexes, current[p] ?? []))
  const before = lists.map((list) => list[0])

  const assignment = new Assignment(sharesOf(sorted, partitions, replicas), lists)
  const neighbours = new RingNeighbours(new HashRing(sorted))
  removeSurplus(assignment, replicas)
  fillMissing(assignment, neighbours, replicas)
  const underloaded = underloadedNodes(assignment)
  relieveOverloaded(assignment, neighbours, underloaded)
  fillUnderloaded(assignment, neighbours, underloaded)
  spreadOverZones(assignment, neighbours)

  const leaders = chooseLeaders(assignment, before, replicas)
  const desired = lists.map((list, partition) => {
    const leader = leaders[partition] as number
    const rest = list.filter((node) => node !== leader)
    return [leader, ...rest].map((node) => (sorted[node] as PlannedNode).id)
  })
  return { desired, moves: movesBetween(current, desired) }
}

/**
 * The first placement of a cluster: the system group on five nodes, three or one, as there are, and
 * every partition. Replica ids are given out from `firstReplicaId` on; `nextReplica` is the next
 * free.
 */
export function initialPlacement(
  nodes: readonly PlannedNode[],
  settings: Pick<ClusterSettings, 'partitions' | 'replicas'>,
  firstReplicaId: ReplicaId
): { placements: readonly Placement[]; nextReplica: ReplicaId } {
  let nextReplica = firstReplicaId
  const members = (ids: readonly NodeId[]): Placement['members'] =>
    ids.map((node) => ({ replica: nextReplica++, node, voter: true }))
  const placements: Placement[] = [{ group: SYSTEM_GROUP, members: members(planSystem(nodes, [])) }]
  const { desired } = plan({ nodes, settings, current: [] })
  for (const [partition, ids] of desired.entries()) {
    placements.push({ group: groupOfPartition(partition), members: members(ids) })
  }
  return { placements, nextReplica }
}

/**
 * How many of so many nodes should keep the system group: five, three or one. An even member more
 * would tolerate no more losses, and cost one more copy of every entry.
 */
export function systemReplicas(nodes: number): number {
  return nodes >= 5 ? 5 : nodes >= 3 ? 3 : 1
}

/** Who should keep the system group. */
export function planSystem(
  nodes: readonly PlannedNode[],
  current: readonly NodeId[]
): readonly NodeId[] {
  const settings = { partitions: 1, replicas: systemReplicas(nodes.length) }
  return plan({ nodes, settings, current: [current] }).desired[0] ?? []
}

/** Nodes that may hold replicas no more are left out. */
function indexesOf(indexes: ReadonlyMap<NodeId, number>, ids: readonly NodeId[]): number[] {
  const found = new Set<number>()
  for (const id of ids) {
    const index = indexes.get(id)
    if (index !== undefined) found.add(index)
  }
  return [...found]
}

const UNDERLOADED_RATIO = 0.75

function underloadedNodes(assignment: Assignment): ReadonlySet<number> {
  const isUnderloaded = (node: number): boolean =>
    assignment.load(node) < Math.floor(assignment.share(node).ideal * UNDERLOADED_RATIO)
  return new Set([...assignment.shares.keys()].filter(isUnderloaded))
}

function movesBetween(
  current: readonly (readonly NodeId[])[],
  desired: readonly (readonly NodeId[])[]
): readonly Move[] {
  const moves: Move[] = []
  for (const [partition, target] of desired.entries()) {
    const existing = current[partition] ?? []
    const add = target.filter((id) => !existing.includes(id))
    const remove = existing.filter((id) => !target.includes(id))
    if (add.length > 0 || remove.length > 0) moves.push({ partition, add, remove })
  }
  return moves
}

/** A way to a node that can lead one more: `node` leads `partition`, and frees what `via` wants. */
interface LeaderPath {
  readonly node: number
  readonly partition: number
  readonly via: LeaderPath | undefined
}

/**
 * Chooses who of each partition's replicas leads it: none more than its load divided by the number
 * of replicas, rounded up. Such a choice always exists (let every replica lead its fraction; where
 * a fractional solution within whole bounds exists, a whole one does). Who leads now (`before`)
 * goes on where that allows.
 */
export function chooseLeaders(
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
  /** Per partition; -1: none yet. */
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

  /** The shortest exchange of leaders that gives `partition` one, if any does. */
  augment(partition: number, bound: (node: number) => number): void {
    const seen = new Set<number>()
    const steps = this.#replicasOf(partition, undefined, seen)
    for (const step of steps) {
      if (this.partitionsLedBy(step.node).size < bound(step.node)) return this.#applyPath(step)
      for (const other of this.partitionsLedBy(step.node)) {
        steps.push(...this.#replicasOf(other, step, seen))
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
