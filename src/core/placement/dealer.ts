import type { NodeId } from '../../base/protocol/ids.ts'
import { type Costs, heldBy, SIZE_PRECISION_BYTES, sum } from './costs.ts'
import { keyOf, type Layout, type NodeSet } from './layout.ts'
import { interleaved } from './set-matching.ts'

/** Nothing moves between nodes whose loads differ by less than this part of their shares. */
const GAP_MIN = 0.04
/** A move may reverse this much of the gap that it closes. */
const OVERSHOOT_MAX = 0.75
/** A step looks at this many of the fullest sets, and as many of the emptiest. */
const COMPARED_SETS_MAX = 32
/** Each move counts as copying this part of a mean partition more, so that few are preferred. */
const MOVE_OVERHEAD = 0.25

export interface DealLimits {
  /** The partitions that must stay where they are. */
  readonly pinned?: ReadonlySet<number>
  /** The bytes that a node may receive. Default: any. */
  readonly roomOf?: (node: NodeId) => number
}

interface NodeLoad {
  readonly id: NodeId
  /** The cost that it should hold. */
  readonly share: number
  cost: number
  roomBytes: number
}

interface DealtSet {
  readonly nodes: readonly NodeLoad[]
  readonly partitions: Set<number>
  /** Its planned cost, less that of its partitions. */
  vacancy: number
}

interface Move {
  readonly partition: number
  readonly to: DealtSet
  readonly score: number
}

const fillOf = (nodes: readonly NodeLoad[]): number =>
  nodes.reduce((total, { cost, share }) => total + cost / share, 0)

/**
 * Assigns partitions to given sets of nodes by their costs, with few copied bytes. It never forms a
 * set, so the rules for zones and machines hold if they hold for those.
 */
export class Dealer {
  readonly #current: Layout
  readonly #costs: Costs
  readonly #pinned: ReadonlySet<number> | undefined
  readonly #sets: readonly DealtSet[]
  readonly #setOf: DealtSet[] = []
  readonly #overheadBytes: number

  /** The `size` of a set is its planned part of all costs, in units of a mean partition. */
  constructor(current: Layout, sets: readonly NodeSet[], costs: Costs, limits: DealLimits = {}) {
    const { pinned, roomOf = () => Number.POSITIVE_INFINITY } = limits
    this.#current = current
    this.#costs = costs
    this.#pinned = pinned
    this.#overheadBytes =
      (MOVE_OVERHEAD * Math.max(SIZE_PRECISION_BYTES, sum(costs.bytes))) / current.length
    const total = sum(costs.costs)
    const loads = new Map<NodeId, NodeLoad>()
    for (const [id, share] of costs.shares)
      loads.set(id, { id, share: share * total, cost: 0, roomBytes: roomOf(id) })
    this.#sets = sets.map(({ nodes, size }) => ({
      nodes: nodes.map((id) => loads.get(id) as NodeLoad),
      partitions: new Set(),
      vacancy: (size * total) / current.length
    }))
    const byKey = new Map(sets.map(({ nodes }, i) => [keyOf(nodes), this.#sets[i]]))
    const displaced: number[] = []
    for (const partition of interleaved(current)) {
      const set = byKey.get(keyOf(current[partition] ?? []))
      if (set === undefined) displaced.push(partition)
      else this.#assign(partition, set)
    }
    for (const partition of displaced.sort((a, b) => this.#costOf(b) - this.#costOf(a)))
      this.#assign(partition, this.#nearestVacancy(partition))
  }

  get layout(): Layout {
    return this.#setOf.map(({ nodes }) => nodes.map(({ id }) => id))
  }

  /** Each move lowers the sum of cost² ÷ share over all nodes, so the moves come to an end. */
  evenOut(): this {
    for (let move = this.#bestMove(); move !== undefined; move = this.#bestMove())
      this.#assign(move.partition, move.to)
    return this
  }

  /** Moves partitions off `node` until it holds at most `bytesMax`, as far as others have room. */
  shed(node: NodeId, bytesMax: number): this {
    const has = ({ nodes }: DealtSet): boolean => nodes.some(({ id }) => id === node)
    const others = this.#sets.filter((set) => !has(set))
    const held = this.#sets.filter(has).flatMap(({ partitions }) => [...partitions])
    let excess = (heldBy(this.layout, this.#costs.bytes).get(node) ?? 0) - bytesMax
    // First those that stay within the excess, from the largest down, and then the larger ones.
    const rankOf = (p: number): number => this.#bytesOf(p) * (this.#bytesOf(p) <= excess ? -1 : 1)
    for (const partition of held.sort((a, b) => rankOf(a) - rankOf(b))) {
      if (excess <= 0 || this.#bytesOf(partition) < this.#overheadBytes) continue
      others.sort((a, b) => fillOf(a.nodes) - fillOf(b.nodes))
      const to = others.find((set) => this.#mayMove(partition, set))
      if (to === undefined) continue
      this.#assign(partition, to)
      excess -= this.#bytesOf(partition)
    }
    return this
  }

  #nearestVacancy(partition: number): DealtSet {
    const vacant = this.#sets.filter(({ vacancy }) => 2 * vacancy >= this.#costOf(partition))
    const copiesTo = (set: DealtSet): number => this.#copies(partition, set)
    return (vacant.length > 0 ? vacant : this.#sets).reduce((best, set) =>
      (copiesTo(set) - copiesTo(best) || best.vacancy - set.vacancy) < 0 ? set : best
    )
  }

  #bestMove(): Move | undefined {
    const sets = this.#sets.toSorted((a, b) => fillOf(b.nodes) - fillOf(a.nodes))
    let best: Move | undefined
    for (const from of sets.filter((set) => set.partitions.size > 0).slice(0, COMPARED_SETS_MAX))
      for (const to of sets.slice(-COMPARED_SETS_MAX)) best = this.#betterMove(from, to, best)
    return best
  }

  /** The score of a move is its gain per copied byte. */
  #betterMove(from: DealtSet, to: DealtSet, known: Move | undefined): Move | undefined {
    const gap = fillOf(from.nodes) - fillOf(to.nodes)
    if (gap <= GAP_MIN) return known
    const senders = from.nodes.filter((node) => !to.nodes.includes(node))
    if (gap <= GAP_MIN * senders.length) return known
    const receivers = to.nodes.filter((node) => !from.nodes.includes(node))
    const gapPerCost = sum([...senders, ...receivers].map(({ share }) => 1 / share))
    let best = known
    for (const partition of from.partitions) {
      const cost = this.#costOf(partition)
      if (cost * gapPerCost > (1 + OVERSHOOT_MAX) * gap) continue
      const copies = Math.max(0, this.#copies(partition, to) - this.#copies(partition, from))
      const gain = cost * (2 * gap - cost * gapPerCost)
      const score = gain / (copies * this.#bytesOf(partition) + this.#overheadBytes)
      if (score > (best?.score ?? 0) && this.#mayMove(partition, to))
        best = { partition, to, score }
    }
    return best
  }

  #mayMove(partition: number, { nodes }: DealtSet): boolean {
    const hasRoom = (node: NodeLoad): boolean =>
      !this.#needsCopy(partition, node) || node.roomBytes > this.#bytesOf(partition)
    return !this.#pinned?.has(partition) && nodes.every(hasRoom)
  }

  #assign(partition: number, to: DealtSet): void {
    const from = this.#setOf[partition]
    if (from?.partitions.delete(partition)) this.#count(partition, from, -1)
    to.partitions.add(partition)
    this.#count(partition, to, 1)
    this.#setOf[partition] = to
  }

  #count(partition: number, set: DealtSet, sign: 1 | -1): void {
    set.vacancy -= sign * this.#costOf(partition)
    for (const node of set.nodes) {
      node.cost += sign * this.#costOf(partition)
      if (this.#needsCopy(partition, node)) node.roomBytes -= sign * this.#bytesOf(partition)
    }
  }

  #copies(partition: number, { nodes }: DealtSet): number {
    let copies = 0
    for (const node of nodes) if (this.#needsCopy(partition, node)) copies++
    return copies
  }

  #needsCopy(partition: number, { id }: NodeLoad): boolean {
    return !this.#current[partition]?.includes(id)
  }

  #costOf(partition: number): number {
    return this.#costs.costs[partition] as number
  }

  #bytesOf(partition: number): number {
    return this.#costs.bytes[partition] as number
  }
}
