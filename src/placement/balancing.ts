import { assert } from '../platform/assert.ts'
import type { Ring } from './hash-ring.ts'

/** How far along the ring a partition looks for a node before it asks all of them. */
const WALK = 32
/** Chains looked for in vain before a plan gives up on spreading: then hardly any exist. */
const VAIN_SEARCHES_MAX = 16

/** The ring as partitions see it: their nearest nodes, nearest first. */
export class Neighbourhood {
  readonly #ring: Ring
  readonly #walks = new Map<number, readonly number[]>()

  constructor(ring: Ring) {
    this.#ring = ring
  }

  of(partition: number): readonly number[] {
    const known = this.#walks.get(partition)
    if (known !== undefined) return known
    const walk = this.#ring.from(`partition ${partition}`, WALK)
    this.#walks.set(partition, walk)
    return walk
  }

  /** How many stand between them; far away all are equal. */
  distance(partition: number, node: number): number {
    const place = this.of(partition).indexOf(node)
    return place < 0 ? WALK : place
  }
}

/** Takes away replicas above the number: from crowded zones first, then from crowded nodes. */
export function trim(assignment: Assignment, replicas: number): void {
  for (const [partition, nodes] of assignment.replicas.entries()) {
    while (nodes.length > replicas) {
      const crowded = crowdedOf(assignment, partition)
      assignment.remove(partition, fullest(assignment, crowded))
    }
  }
}

/** Gives partitions what they lack, those with the fewest replicas first. */
export function fillMissing(assignment: Assignment, near: Neighbourhood, replicas: number): void {
  for (let count = 0; count < replicas; count++) {
    for (const [partition, nodes] of assignment.replicas.entries()) {
      if (nodes.length === count) assignment.add(partition, newcomer(assignment, near, partition))
    }
  }
}

/** Brings every node to its bound: its surplus goes to the `starved`, else to the emptiest. */
export function shed(
  assignment: Assignment,
  near: Neighbourhood,
  starved: ReadonlySet<number>
): void {
  const emptiness = (node: number): number | undefined => {
    if (!assignment.hasRoom(node)) return undefined
    // Below any excess: no node lacks more than all partitions.
    const first = starved.has(node) ? assignment.replicas.length : 0
    return first - assignment.excess(node)
  }
  for (const node of assignment.shares.keys()) {
    while (assignment.load(node) > assignment.share(node).bound) {
      const give = (to: number): boolean => handOver(assignment, near, node, to)
      if (tryEach(assignment, emptiness, give)) continue
      if (makeRoom(assignment, [node], -1) === undefined) break
    }
  }
}

/** Brings the `starved` to their share with what others have above theirs. */
export function level(
  assignment: Assignment,
  near: Neighbourhood,
  starved: ReadonlySet<number>
): void {
  const plenty = (node: number): number | undefined =>
    assignment.load(node) > assignment.share(node).low ? assignment.excess(node) : undefined
  for (const node of starved) {
    const take = (from: number): boolean => handOver(assignment, near, from, node)
    while (assignment.load(node) < assignment.share(node).low) {
      if (!tryEach(assignment, plenty, take)) break
    }
  }
}

/** Moves replicas out of zones that hold more of their partition than another zone might. */
export function spread(assignment: Assignment, near: Neighbourhood): void {
  let vain = 0
  for (const partition of assignment.replicas.keys()) {
    while (vain < VAIN_SEARCHES_MAX) {
      const crowded = crowdedOf(assignment, partition)
      const most = assignment.zoneCount(partition, crowded[0] as number)
      if (most < 2) break
      const better = [...assignment.shares.keys()].filter(
        (node) =>
          !assignment.holds(node, partition) && assignment.zoneCount(partition, node) < most - 1
      )
      if (better.length === 0) break
      const to =
        best(assignment, near, partition, new Set(better)) ??
        makeRoom(assignment, better, partition)
      if (to === undefined) {
        vain++
        break
      }
      assignment.move(partition, fullest(assignment, crowded), to)
    }
  }
}

function newcomer(assignment: Assignment, near: Neighbourhood, partition: number): number {
  const found = best(assignment, near, partition)
  if (found !== undefined) return found
  const others = [...assignment.shares.keys()].filter((node) => !assignment.holds(node, partition))
  const room = makeRoom(assignment, others, partition)
  if (room !== undefined) return room
  // No chain leads to room: a replica too many on a node is better than one too few of a partition.
  const emptiest = others.reduce((a, b) => (assignment.excess(b) < assignment.excess(a) ? b : a))
  assert(emptiest !== undefined, 'more replicas than nodes')
  return emptiest
}

/**
 * The node with room (of `among`, if given) that suits `partition` best: in the least crowded zone,
 * then below its share, then nearest on the ring.
 */
function best(
  assignment: Assignment,
  near: Neighbourhood,
  partition: number,
  among?: ReadonlySet<number>
): number | undefined {
  let found: number | undefined
  let foundCost = Number.POSITIVE_INFINITY
  const consider = (node: number): boolean => {
    if (assignment.holds(node, partition) || !assignment.hasRoom(node)) return false
    if (among !== undefined && !among.has(node)) return false
    const satisfied = assignment.load(node) < assignment.share(node).low ? 0 : 1
    const cost = assignment.zoneCount(partition, node) * 2 + satisfied
    if (cost < foundCost) {
      found = node
      foundCost = cost
    }
    return foundCost === 0
  }
  for (const node of near.of(partition)) if (consider(node)) return node
  const count = assignment.shares.length
  // From a node of its own on, lest the far ones always be the first by name.
  for (let i = 0; i < count; i++) if (consider((partition + i) % count)) break
  return found
}

/**
 * Hands one partition from node to node: the one that is best for zones, then the nearest on the
 * ring to where it goes. False: there is none that both allow.
 */
function handOver(assignment: Assignment, near: Neighbourhood, from: number, to: number): boolean {
  let found = -1
  let foundCost = 0
  let foundDistance = 0
  for (const partition of assignment.partitionsOf(from)) {
    if (assignment.holds(to, partition)) continue
    const cost = assignment.zoneCost(partition, from, to)
    if (cost > 0 || (found >= 0 && cost > foundCost)) continue
    const distance = near.distance(partition, to)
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
function tryEach(
  assignment: Assignment,
  rank: (node: number) => number | undefined,
  attempt: (node: number) => boolean
): boolean {
  const tried = new Set<number>()
  const failed = new Set<number>()
  const penalty = assignment.replicas.length * 4
  for (;;) {
    let found = -1
    let foundRank = Number.NEGATIVE_INFINITY
    for (const node of assignment.shares.keys()) {
      if (tried.has(node)) continue
      const its = rank(node)
      if (its === undefined) continue
      const last = failed.has(assignment.share(node).zone) ? its - penalty : its
      if (last <= foundRank) continue
      found = node
      foundRank = last
    }
    if (found < 0) return false
    if (attempt(found)) return true
    tried.add(found)
    failed.add(assignment.share(found).zone)
  }
}

/** The replicas of `partition` in its most crowded zones. */
function crowdedOf(assignment: Assignment, partition: number): readonly number[] {
  const nodes = assignment.nodesOf(partition)
  const counts = nodes.map((node) => assignment.zoneCount(partition, node))
  const most = Math.max(...counts)
  return nodes.filter((_, i) => counts[i] === most)
}

/** The last of those furthest above their share: the preferred leader stays. */
function fullest(assignment: Assignment, nodes: readonly number[]): number {
  return nodes.reduce((a, b) => (assignment.excess(b) >= assignment.excess(a) ? b : a))
}

/** Which nodes hold which partitions while a plan is made; both by their place. */
export class Assignment {
  readonly shares: readonly Share[]
  /** Per partition, in order of preference. */
  readonly replicas: number[][]
  /** Per node. */
  readonly held: readonly Set<number>[]

  constructor(shares: readonly Share[], replicas: number[][]) {
    this.shares = shares
    this.replicas = replicas
    this.held = shares.map(() => new Set<number>())
    for (const [partition, nodes] of replicas.entries()) {
      for (const node of nodes) this.held[node]?.add(partition)
    }
  }

  load(node: number): number {
    return this.#held(node).size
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

  hasRoom(node: number): boolean {
    return this.load(node) < this.share(node).bound
  }

  holds(node: number, partition: number): boolean {
    return this.#held(node).has(partition)
  }

  partitionsOf(node: number): ReadonlySet<number> {
    return this.#held(node)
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
    this.#held(node).add(partition)
  }

  remove(partition: number, node: number): void {
    const nodes = this.nodesOf(partition)
    nodes.splice(nodes.indexOf(node), 1)
    this.#held(node).delete(partition)
  }

  move(partition: number, from: number, to: number): void {
    assert(this.holds(from, partition) && !this.holds(to, partition), 'an impossible move')
    this.remove(partition, from)
    this.add(partition, to)
  }

  #held(node: number): Set<number> {
    const held = this.held[node]
    assert(held !== undefined, `no node ${node}`)
    return held
  }
}

interface Hop {
  /** Undefined: one of the nodes asked for. */
  readonly before: Hop | undefined
  readonly node: number
  /** What `before.node` hands to `node`. */
  readonly partition: number
}

/**
 * Makes room for one more replica on one of `wanted`, all of them at their bounds, by handing
 * others on, node to node, to one that has room: the shortest chain, no zone worse for it. Returns
 * which; undefined if there is no such chain. Leaves `fixed` where it is.
 */
export function makeRoom(
  assignment: Assignment,
  wanted: readonly number[],
  fixed: number
): number | undefined {
  const seen = new Set(wanted)
  const queue: Hop[] = wanted.map((node) => ({ before: undefined, node, partition: -1 }))
  for (const hop of queue) {
    for (const partition of assignment.partitionsOf(hop.node)) {
      if (partition === fixed || isOnTheWay(hop, partition)) continue
      for (const node of assignment.shares.keys()) {
        if (seen.has(node) || assignment.holds(node, partition)) continue
        if (assignment.zoneCost(partition, hop.node, node) > 0) continue
        const next = { before: hop, node, partition }
        if (assignment.hasRoom(node)) return handOn(assignment, next)
        seen.add(node)
        queue.push(next)
      }
    }
  }
  return undefined
}

/** A partition that moved twice in one chain would be judged by where it no longer is. */
function isOnTheWay(hop: Hop, partition: number): boolean {
  for (let at: Hop | undefined = hop; at !== undefined; at = at.before) {
    if (at.partition === partition) return true
  }
  return false
}

function handOn(assignment: Assignment, last: Hop): number {
  let hop = last
  while (hop.before !== undefined) {
    assignment.move(hop.partition, hop.before.node, hop.node)
    hop = hop.before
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

const OVERLOAD = 1.1
/** Against 1.1 * 10 being a hair more than 11. */
const HAIR = 1e-9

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
  const rounds = roundsOfDealing(zones, replicas)
  const zoneShares = pour(
    partitions * replicas,
    zones.map((members) => ({
      weight: sum(members.map(weightOf)),
      least: partitions * Math.min(members.length, rounds - 1),
      most: partitions * Math.min(members.length, rounds)
    }))
  )
  const shares: Share[] = []
  for (const [zone, members] of zones.entries()) {
    const vessels = members.map((node) => ({ weight: weightOf(node), least: 0, most: partitions }))
    const parts = pour(zoneShares[zone] as number, vessels)
    for (const [i, node] of members.entries()) {
      const ideal = parts[i] as number
      const bound = Math.min(partitions, Math.ceil(ideal * OVERLOAD - HAIR))
      shares[node] = { zone, ideal, low: Math.floor(ideal + HAIR), bound }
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
function roundsOfDealing(zones: readonly number[][], replicas: number): number {
  for (let rounds = 1; ; rounds++) {
    if (sum(zones.map((members) => Math.min(members.length, rounds))) >= replicas) return rounds
  }
}

interface Vessel {
  readonly weight: number
  readonly least: number
  readonly most: number
}

/** Enough halvings to tell neighbouring numbers apart. */
const HALVINGS = 100

/** Shares `total` out by weight, each within its bounds. Requires: the bounds allow it. */
function pour(total: number, vessels: readonly Vessel[]): readonly number[] {
  const at = (level: number): readonly number[] =>
    vessels.map(({ weight, least, most }) => Math.min(most, Math.max(least, level * weight)))
  let low = 0
  let high = Math.max(...vessels.map(({ weight, most }) => most / weight))
  for (let i = 0; i < HALVINGS; i++) {
    const level = (low + high) / 2
    if (sum(at(level)) < total) low = level
    else high = level
  }
  return at(high)
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)
