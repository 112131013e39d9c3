import { assert } from '../../../base/platform/assert.ts'
import { sum } from '../../../base/platform/sum.ts'
import type { HashRing } from './hash-ring.ts'

/** How many of a partition's nearest nodes on the hash ring are tried before all other nodes. */
const RING_WALK_MAX = 32
/** `spreadOverZones` gives up after failing this often to find room for a replica. */
const FAILED_SEARCHES_MAX = 16
const LOAD_FACTOR_MAX = 1.1
const LOAD_FACTOR_MIN = 0.75
/** Absorbs floating-point error before rounding. */
const EPSILON = 1e-9
/** This many bisection steps reach full floating-point precision. */
const BISECTION_STEPS = 100

export const roundDown = (share: number): number => Math.floor(share + EPSILON)
export const roundUp = (share: number): number => Math.ceil(share - EPSILON)

/** A node with fewer replicas is underloaded. */
export const loadMin = (share: number): number => roundDown(share * LOAD_FACTOR_MIN)
/** A node with more replicas is overloaded. */
export const loadMax = (share: number): number => roundUp(share * LOAD_FACTOR_MAX)

interface Hop {
  /** The preceding hop in a chain of replica moves; undefined for the first hop. */
  readonly previous: Hop | undefined
  readonly node: number
  /** The partition that moves from `previous.node` to `node`. */
  readonly partition: number
}

export interface PlannedNode {
  readonly id: string
  /** The failure domain. If empty, the node is a domain of its own. */
  readonly zone: string
  /** The id of the first node on the same machine; undefined for that node itself. */
  readonly machine?: string | undefined
  /** Capacity relative to the others. Default 1. */
  readonly weight?: number | undefined
}

export interface Share {
  /** Index of the node's failure domain. */
  readonly zone: number
  /** The fractional number of replicas that the node should hold. */
  readonly ideal: number
  readonly low: number
  /** The maximum: `ideal` times LOAD_FACTOR_MAX, rounded up. */
  readonly bound: number
}

interface Bucket {
  readonly weight: number
  readonly min: number
  readonly max: number
}

/** Caches the nodes nearest to each partition on the ring, nearest first. */
export class RingNeighbours {
  readonly #ring: HashRing
  readonly #walks = new Map<number, readonly number[]>()

  constructor(ring: HashRing) {
    this.#ring = ring
  }

  nearest(partition: number): readonly number[] {
    return this.#walks.getOrInsertComputed(partition, () =>
      this.#ring.walk(`partition ${partition}`, RING_WALK_MAX)
    )
  }

  /** The rank of `node` among the nearest nodes, or RING_WALK_MAX if it is further away. */
  distance(partition: number, node: number): number {
    const index = this.nearest(partition).indexOf(node)
    return index < 0 ? RING_WALK_MAX : index
  }
}

/**
 * Removes surplus replicas. Each is taken from the most loaded node in the zones that hold the most
 * replicas of its partition.
 */
export function removeSurplus(assignment: Assignment, replicas: number): void {
  for (const [partition, nodes] of assignment.replicas.entries()) {
    while (nodes.length > replicas) {
      const candidates = replicasInFullestZones(assignment, partition)
      assignment.remove(partition, mostLoaded(assignment, candidates))
    }
  }
}

/** Adds missing replicas, starting with the partitions that have the fewest. */
export function fillMissing(
  assignment: Assignment,
  neighbours: RingNeighbours,
  replicas: number
): void {
  for (let count = 0; count < replicas; count++) {
    for (const [partition, nodes] of assignment.replicas.entries()) {
      if (nodes.length === count)
        assignment.add(partition, chooseNewNode(assignment, neighbours, partition))
    }
  }
}

/** Moves replicas off overloaded nodes, preferring underloaded targets, then the least loaded. */
export function relieveOverloaded(
  assignment: Assignment,
  neighbours: RingNeighbours,
  underloaded: ReadonlySet<number>
): void {
  const rankAsTarget = (node: number): number | undefined => {
    if (!assignment.hasCapacity(node)) return undefined
    // Rank the nodes in `underloaded` first, with a bonus that outweighs any difference in load.
    const priority = underloaded.has(node) ? assignment.replicas.length : 0
    return priority - assignment.excess(node)
  }
  for (const node of assignment.shares.keys()) {
    while (assignment.load(node) > assignment.share(node).bound) {
      const tryMoveTo = (to: number): boolean => moveOneReplica(assignment, neighbours, node, to)
      if (tryNodesByRank(assignment, rankAsTarget, tryMoveTo)) continue
      if (freeCapacity(assignment, [node], -1) === undefined) break
    }
  }
}

/** Fills underloaded nodes up to their share, taking from nodes that exceed their own share. */
export function fillUnderloaded(
  assignment: Assignment,
  neighbours: RingNeighbours,
  underloaded: ReadonlySet<number>
): void {
  const rankAsSource = (node: number): number | undefined =>
    assignment.load(node) > assignment.share(node).low ? assignment.excess(node) : undefined
  for (const node of underloaded) {
    const tryMoveFrom = (from: number): boolean =>
      moveOneReplica(assignment, neighbours, from, node)
    while (assignment.load(node) < assignment.share(node).low) {
      if (!tryNodesByRank(assignment, rankAsSource, tryMoveFrom)) break
    }
  }
}

/** Moves replicas of a partition from its fullest zone to zones that have at least two fewer. */
export function spreadOverZones(assignment: Assignment, neighbours: RingNeighbours): void {
  let failedSearches = 0
  for (const partition of assignment.replicas.keys()) {
    while (failedSearches < FAILED_SEARCHES_MAX) {
      const candidates = replicasInFullestZones(assignment, partition)
      const max = assignment.zoneCount(partition, candidates[0] as number)
      if (max < 2) break
      const better = [...assignment.shares.keys()].filter(
        (node) =>
          !assignment.holds(node, partition) && assignment.zoneCount(partition, node) < max - 1
      )
      if (better.length === 0) break
      const to =
        chooseBestNode(assignment, neighbours, partition, new Set(better)) ??
        freeCapacity(assignment, better, partition)
      if (to === undefined) {
        failedSearches++
        break
      }
      assignment.move(partition, mostLoaded(assignment, candidates), to)
    }
  }
}

function chooseNewNode(
  assignment: Assignment,
  neighbours: RingNeighbours,
  partition: number
): number {
  const found = chooseBestNode(assignment, neighbours, partition)
  if (found !== undefined) return found
  const others = [...assignment.shares.keys()].filter((node) => !assignment.holds(node, partition))
  const freedNode = freeCapacity(assignment, others, partition)
  if (freedNode !== undefined) return freedNode
  // No capacity can be freed. Overloading a node is better than missing a replica.
  const emptiest = others.reduce((a, b) => (assignment.excess(b) < assignment.excess(a) ? b : a))
  assert(emptiest !== undefined, 'the plan has more replicas than nodes')
  return emptiest
}

/**
 * Chooses a node with free capacity. Prefers the zone with the fewest replicas of `partition`, then
 * a node below its share, then the nearest node on the ring.
 */
function chooseBestNode(
  assignment: Assignment,
  neighbours: RingNeighbours,
  partition: number,
  among?: ReadonlySet<number>
): number | undefined {
  let found: number | undefined
  let foundCost = Number.POSITIVE_INFINITY
  const consider = (node: number): boolean => {
    if (assignment.holds(node, partition) || !assignment.hasCapacity(node)) return false
    if (among !== undefined && !among.has(node)) return false
    const satisfied = assignment.load(node) < assignment.share(node).low ? 0 : 1
    const cost = assignment.zoneCount(partition, node) * 2 + satisfied
    if (cost < foundCost) {
      found = node
      foundCost = cost
    }
    return foundCost === 0
  }
  for (const node of neighbours.nearest(partition)) if (consider(node)) return node
  const count = assignment.shares.length
  // Each partition starts at a different node, so that low node ids are not favoured.
  for (let i = 0; i < count; i++) if (consider((partition + i) % count)) break
  return found
}

/**
 * Moves the replica that improves the zone spread most; the ring distance to `to` breaks ties.
 * Returns false if no replica can move without making the spread worse.
 */
function moveOneReplica(
  assignment: Assignment,
  neighbours: RingNeighbours,
  from: number,
  to: number
): boolean {
  let found = -1
  let foundCost = 0
  let foundDistance = 0
  for (const partition of assignment.partitionsOf(from)) {
    if (assignment.holds(to, partition)) continue
    const cost = assignment.zoneCost(partition, from, to)
    if (cost > 0 || (found >= 0 && cost > foundCost)) continue
    const distance = neighbours.distance(partition, to)
    if (found >= 0 && cost === foundCost && distance >= foundDistance) continue
    found = partition
    foundCost = cost
    foundDistance = distance
  }
  if (found >= 0) assignment.move(found, from, to)
  return found >= 0
}

/**
 * Calls `attempt` on each ranked node, highest rank first, until one succeeds. When a node fails,
 * the others in its zone are tried last, because they usually fail too.
 */
function tryNodesByRank(
  assignment: Assignment,
  rank: (node: number) => number | undefined,
  attempt: (node: number) => boolean
): boolean {
  const tried = new Set<number>()
  const failedZones = new Set<number>()
  const penalty = assignment.replicas.length * 4
  for (;;) {
    let found = -1
    let foundRank = Number.NEGATIVE_INFINITY
    for (const node of assignment.shares.keys()) {
      if (tried.has(node)) continue
      const baseRank = rank(node)
      if (baseRank === undefined) continue
      const nodeRank = failedZones.has(assignment.share(node).zone) ? baseRank - penalty : baseRank
      if (nodeRank <= foundRank) continue
      found = node
      foundRank = nodeRank
    }
    if (found < 0) return false
    if (attempt(found)) return true
    tried.add(found)
    failedZones.add(assignment.share(found).zone)
  }
}

function replicasInFullestZones(assignment: Assignment, partition: number): readonly number[] {
  const nodes = assignment.nodesOf(partition)
  const counts = nodes.map((node) => assignment.zoneCount(partition, node))
  const max = Math.max(...counts)
  return nodes.filter((_, i) => counts[i] === max)
}

/** On a tie, returns the last node, so that the preferred leader (listed first) is not moved. */
function mostLoaded(assignment: Assignment, nodes: readonly number[]): number {
  return nodes.reduce((a, b) => (assignment.excess(b) >= assignment.excess(a) ? b : a))
}

/** The working state of a plan. Nodes and partitions are identified by array index. */
export class Assignment {
  readonly shares: readonly Share[]
  /** The nodes of each partition, in order of preference. */
  readonly replicas: number[][]
  readonly partitionsByNode: readonly Set<number>[]

  constructor(shares: readonly Share[], replicas: number[][]) {
    this.shares = shares
    this.replicas = replicas
    this.partitionsByNode = shares.map(() => new Set<number>())
    for (const [partition, nodes] of replicas.entries()) {
      for (const node of nodes) this.partitionsByNode[node]?.add(partition)
    }
  }

  load(node: number): number {
    return this.#partitionsOn(node).size
  }

  excess(node: number): number {
    return this.load(node) - this.share(node).ideal
  }

  share(node: number): Share {
    const share = this.shares[node]
    assert(share !== undefined, `node ${node} is not in the plan`)
    return share
  }

  hasCapacity(node: number): boolean {
    return this.load(node) < this.share(node).bound
  }

  holds(node: number, partition: number): boolean {
    return this.#partitionsOn(node).has(partition)
  }

  partitionsOf(node: number): ReadonlySet<number> {
    return this.#partitionsOn(node)
  }

  nodesOf(partition: number): number[] {
    const nodes = this.replicas[partition]
    assert(nodes !== undefined, `partition ${partition} is not in the plan`)
    return nodes
  }

  /** Counts the replicas of `partition` in the zone of `node`, ignoring the node `except`. */
  zoneCount(partition: number, node: number, except = -1): number {
    const { zone } = this.share(node)
    let count = 0
    for (const other of this.nodesOf(partition)) {
      if (other !== except && this.share(other).zone === zone) count++
    }
    return count
  }

  /** The effect of a move on the zone spread: negative is better, positive is worse. */
  zoneCost(partition: number, from: number, to: number): number {
    return this.zoneCount(partition, to, from) - this.zoneCount(partition, from, from)
  }

  add(partition: number, node: number): void {
    this.nodesOf(partition).push(node)
    this.#partitionsOn(node).add(partition)
  }

  remove(partition: number, node: number): void {
    const nodes = this.nodesOf(partition)
    nodes.splice(nodes.indexOf(node), 1)
    this.#partitionsOn(node).delete(partition)
  }

  move(partition: number, from: number, to: number): void {
    assert(
      this.holds(from, partition) && !this.holds(to, partition),
      `cannot move partition ${partition} from node ${from} to node ${to}`
    )
    this.remove(partition, from)
    this.add(partition, to)
  }

  #partitionsOn(node: number): Set<number> {
    const partitionsByNode = this.partitionsByNode[node]
    assert(partitionsByNode !== undefined, `node ${node} is not in the plan`)
    return partitionsByNode
  }
}

/**
 * Frees capacity for one replica on one of `candidates` by the shortest chain of moves that ends at
 * a node with capacity. No move makes the zone spread worse or involves `pinnedPartition`. Returns
 * the freed node, or undefined if there is no such chain.
 */
function freeCapacity(
  assignment: Assignment,
  candidates: readonly number[],
  pinnedPartition: number
): number | undefined {
  const seen = new Set(candidates)
  const queue: Hop[] = candidates.map((node) => ({ previous: undefined, node, partition: -1 }))
  for (const hop of queue) {
    for (const partition of assignment.partitionsOf(hop.node)) {
      if (partition === pinnedPartition || isInChain(hop, partition)) continue
      for (const node of assignment.shares.keys()) {
        if (seen.has(node) || assignment.holds(node, partition)) continue
        if (assignment.zoneCost(partition, hop.node, node) > 0) continue
        const next = { previous: hop, node, partition }
        if (assignment.hasCapacity(node)) return applyChain(assignment, next)
        seen.add(node)
        queue.push(next)
      }
    }
  }
  return undefined
}

/**
 * Whether the chain of moves up to `hop` already moves `partition`. A chain may move a partition
 * only once, because each move's effect on the zone spread is computed without the other moves.
 */
function isInChain(hop: Hop, partition: number): boolean {
  for (let at: Hop | undefined = hop; at !== undefined; at = at.previous) {
    if (at.partition === partition) return true
  }
  return false
}

function applyChain(assignment: Assignment, last: Hop): number {
  let hop = last
  while (hop.previous !== undefined) {
    assignment.move(hop.partition, hop.previous.node, hop.node)
    hop = hop.previous
  }
  return hop.node
}

/**
 * Computes each node's share of the replicas. Spreading a partition over as many zones as possible
 * takes priority over even load, so a small zone may get more than its weight suggests.
 */
export function sharesOf(
  nodes: readonly PlannedNode[],
  partitions: number,
  replicas: number
): readonly Share[] {
  assert(replicas <= nodes.length, `${replicas} replicas do not fit on ${nodes.length} nodes`)
  const weightOf = (node: number): number => nodes[node]?.weight ?? 1
  const zones = zonesOf(nodes)
  const perZone = replicasPerZoneMax(zones, replicas)
  const zoneShares = distribute(
    partitions * replicas,
    zones.map((members) => ({
      weight: sum(members.map(weightOf)),
      min: partitions * Math.min(members.length, perZone - 1),
      max: partitions * Math.min(members.length, perZone)
    }))
  )
  const shares: Share[] = []
  for (const [zone, members] of zones.entries()) {
    const buckets = members.map((node) => ({ weight: weightOf(node), min: 0, max: partitions }))
    const parts = distribute(zoneShares[zone] as number, buckets)
    for (const [i, node] of members.entries()) {
      const ideal = parts[i] as number
      const bound = Math.min(partitions, loadMax(ideal))
      shares[node] = { zone, ideal, low: roundDown(ideal), bound }
    }
  }
  return shares
}

function zonesOf(nodes: readonly PlannedNode[]): readonly number[][] {
  const zones = new Map<string, number[]>()
  for (const [i, { id, zone }] of nodes.entries()) {
    const name = zone === '' ? `node ${id}` : `zone ${zone}`
    zones.getOrInsert(name, []).push(i)
  }
  return [...zones.values()]
}

/**
 * The most replicas of a partition in any one zone, when they are spread as evenly as possible. It
 * is 1 if there are enough zones.
 */
function replicasPerZoneMax(zones: readonly number[][], replicas: number): number {
  for (let perZone = 1; ; perZone++) {
    if (sum(zones.map((members) => Math.min(members.length, perZone))) >= replicas) return perZone
  }
}

/**
 * Splits `total` among the buckets by weight, keeping each share between its `min` and `max`.
 * Requires: sum of `min` <= `total` <= sum of `max`.
 */
function distribute(total: number, buckets: readonly Bucket[]): readonly number[] {
  const at = (level: number): readonly number[] =>
    buckets.map(({ weight, min, max }) => Math.min(max, Math.max(min, level * weight)))
  let low = 0
  let high = Math.max(...buckets.map(({ weight, max }) => max / weight))
  for (let i = 0; i < BISECTION_STEPS; i++) {
    const level = (low + high) / 2
    if (sum(at(level)) < total) low = level
    else high = level
  }
  return at(high)
}
