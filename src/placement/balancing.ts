import { assert } from '../platform/assert.ts'
import type { HashRing } from './hash-ring.ts'

/** How far along the ring a partition looks for a node before it asks all of them. */
const RING_WALK_MAX = 32
/** Chains looked for in vain before a plan gives up on spreading: then hardly any exist. */
const FAILED_SEARCHES_MAX = 16

/** The ring as partitions see it: their nearest nodes, nearest first. */
export class RingNeighbours {
  readonly #ring: HashRing
  readonly #walks = new Map<number, readonly number[]>()

  constructor(ring: HashRing) {
    this.#ring = ring
  }

  nearest(partition: number): readonly number[] {
    const cached = this.#walks.get(partition)
    if (cached !== undefined) return cached
    const walk = this.#ring.walk(`partition ${partition}`, RING_WALK_MAX)
    this.#walks.set(partition, walk)
    return walk
  }

  /** How many stand between them; far away all are equal. */
  distance(partition: number, node: number): number {
    const index = this.nearest(partition).indexOf(node)
    return index < 0 ? RING_WALK_MAX : index
  }
}

/** Takes away replicas above the number: from crowded zones first, then from crowded nodes. */
export function removeSurplus(assignment: Assignment, replicas: number): void {
  for (const [partition, nodes] of assignment.replicas.entries()) {
    while (nodes.length > replicas) {
      const candidates = replicasInFullestZones(assignment, partition)
      assignment.remove(partition, mostLoaded(assignment, candidates))
    }
  }
}

/** Gives partitions what they lack, those with the fewest replicas first. */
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

/** Brings every node to its bound: its surplus goes to the `starved`, else to the emptiest. */
export function relieveOverloaded(
  assignment: Assignment,
  neighbours: RingNeighbours,
  underloaded: ReadonlySet<number>
): void {
  const rankAsTarget = (node: number): number | undefined => {
    if (!assignment.hasCapacity(node)) return undefined
    // Below any excess: no node lacks more than all partitions.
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

/** Brings the `starved` to their share with what others have above theirs. */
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

/** Moves replicas out of zones that hold more of their partition than another zone might. */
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
  // No chain leads to room: a replica too many on a node is better than one too few of a partition.
  const emptiest = others.reduce((a, b) => (assignment.excess(b) < assignment.excess(a) ? b : a))
  assert(emptiest !== undefined, 'more replicas than nodes')
  return emptiest
}

/**
 * The node with room (of `among`, if given) that suits `partition` best: in the least crowded zone,
 * then below its share, then nearest on the ring.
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
  // From a node of its own on, lest the far ones always be the first by name.
  for (let i = 0; i < count; i++) if (consider((partition + i) % count)) break
  return found
}

/**
 * Hands one partition from node to node: the one that is best for zones, then the nearest on the
 * ring to where it goes. False: there is none that both allow.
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
 * Tries nodes, the highest rank first (undefined: not at all), until one does. Where one failed the
 * others of its zone, which mostly would too, come last.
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
      const last = failedZones.has(assignment.share(node).zone) ? baseRank - penalty : baseRank
      if (last <= foundRank) continue
      found = node
      foundRank = last
    }
    if (found < 0) return false
    if (attempt(found)) return true
    tried.add(found)
    failedZones.add(assignment.share(found).zone)
  }
}

/** The replicas of `partition` in its most crowded zones. */
function replicasInFullestZones(assignment: Assignment, partition: number): readonly number[] {
  const nodes = assignment.nodesOf(partition)
  const counts = nodes.map((node) => assignment.zoneCount(partition, node))
  const max = Math.max(...counts)
  return nodes.filter((_, i) => counts[i] === max)
}

/** The last of those furthest above their share: the preferred leader stays. */
function mostLoaded(assignment: Assignment, nodes: readonly number[]): number {
  return nodes.reduce((a, b) => (assignment.excess(b) >= assignment.excess(a) ? b : a))
}

/** Which nodes hold which partitions while a plan is made; both by their place. */
export class Assignment {
  readonly shares: readonly Share[]
  /** Per partition, in order of preference. */
  readonly replicas: number[][]
  /** Per node. */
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

  /** How far above (or below: negative) its ideal share the node is. */
  excess(node: number): number {
    return this.load(node) - this.share(node).ideal
  }

  share(node: number): Share {
    const share = this.shares[node]
    assert(share !== undefined, `no node ${node}`)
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
    assert(nodes !== undefined, `no partition ${partition}`)
    return nodes
  }

  /** Replicas of `partition` in the zone of `node`, not counting one on `except`. */
  zoneCount(partition: number, node: number, except = -1): number {
    const { zone } = this.share(node)
    let count = 0
    for (const other of this.nodesOf(partition)) {
      if (other !== except && this.share(other).zone === zone) count++
    }
    return count
  }

  /**
   * Change in how many replicas share a zone if `partition` moved: negative is better spread,
   * positive worse.
   */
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
    assert(this.holds(from, partition) && !this.holds(to, partition), 'an impossible move')
    this.remove(partition, from)
    this.add(partition, to)
  }

  #partitionsOn(node: number): Set<number> {
    const partitionsByNode = this.partitionsByNode[node]
    assert(partitionsByNode !== undefined, `no node ${node}`)
    return partitionsByNode
  }
}

interface Hop {
  /** Undefined: one of the nodes asked for. */
  readonly previous: Hop | undefined
  readonly node: number
  /** What `before.node` hands to `node`. */
  readonly partition: number
}

/**
 * Makes room for one more replica on one of `wanted`, all of them at their bounds, by handing
 * others on, node to node, to one that has room: the shortest chain, no zone worse for it. Returns
 * which; undefined if there is no such chain. Leaves `fixed` where it is.
 */
export function freeCapacity(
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

/** A partition that moved twice in one chain would be judged by where it no longer is. */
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

/** A node as the planner sees it; NodeRecord is one. */
export interface PlannedNode {
  readonly id: string
  /** Failure domain; empty: a domain of its own. */
  readonly zone: string
  /** Capacity relative to the others. Default 1. */
  readonly weight?: number
}

export interface Share {
  /** Place of the node's failure domain. */
  readonly zone: number
  /** Replicas it would hold if they could be cut: the average, as far as zones allow. */
  readonly ideal: number
  readonly low: number
  /** Never more than this: the ideal and a tenth. */
  readonly bound: number
}

const LOAD_FACTOR_MAX = 1.1
/** Against 1.1 * 10 being a hair more than 11. */
const EPSILON = 1e-9

/**
 * What each node should hold of `partitions` times `replicas`. The replicas of a partition are
 * dealt to zones in turn, so that with enough zones no two share one. A zone too small for its part
 * by weight therefore holds what it must, and the others share the rest: zones go before evenness.
 */
export function sharesOf(
  nodes: readonly PlannedNode[],
  partitions: number,
  replicas: number
): readonly Share[] {
  assert(replicas <= nodes.length, `${replicas} replicas on ${nodes.length} nodes`)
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
      const bound = Math.min(partitions, Math.ceil(ideal * LOAD_FACTOR_MAX - EPSILON))
      shares[node] = { zone, ideal, low: Math.floor(ideal + EPSILON), bound }
    }
  }
  return shares
}

function zonesOf(nodes: readonly PlannedNode[]): readonly number[][] {
  const zones = new Map<string, number[]>()
  for (const [i, { id, zone }] of nodes.entries()) {
    const name = zone === '' ? `node ${id}` : `zone ${zone}`
    const members = zones.get(name)
    if (members === undefined) zones.set(name, [i])
    else members.push(i)
  }
  return [...zones.values()]
}

/** How often zones are dealt to until a partition has its replicas: once, if there are enough. */
function replicasPerZoneMax(zones: readonly number[][], replicas: number): number {
  for (let perZone = 1; ; perZone++) {
    if (sum(zones.map((members) => Math.min(members.length, perZone))) >= replicas) return perZone
  }
}

interface Bucket {
  readonly weight: number
  readonly min: number
  readonly max: number
}

/** Enough halvings to tell neighbouring numbers apart. */
const BISECTION_STEPS = 100

/** Shares `total` out by weight, each within its bounds. Requires: the bounds allow it. */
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

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)
