import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import { sum } from '../../../base/platform/sum.ts'
import { SIZE_PRECISION_BYTES } from '../../../base/protocol/cluster/balance.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { keyOf, type Layout, type NodeSet } from '../consistent-hashing/layout.ts'
import { interleaved } from '../sets/set-matching.ts'
import { type Costs, heldBy } from './costs.ts'

/** Nothing moves between nodes whose loads differ by less than this part of their shares. */
const GAP_MIN = 0.04
/** A move may reverse this much of the gap that it closes. */
const OVERSHOOT_MAX = 0.75
/** A step weighs about this many moves, so that it takes no longer in a large cluster. */
const MOVES_PER_STEP = 512
/** The partitions of one set that a step considers: the largest, and a sample of the others. */
const CANDIDATES = 32
/** Each move counts as copying this part of a mean partition more, so that few are preferred. */
const MOVE_OVERHEAD = 0.25
/** A swap copies much more than it shifts, so it needs a node above this multiple of its share. */
const SWAP_FILL_MIN = 1.2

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
  /** Those that may move, the costliest first. */
  readonly partitions: number[]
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

/** The fill of the fullest node of two sets, if one passed `cost` to the other. */
function peakAfter(from: DealtSet, to: DealtSet, cost: number): number {
  const signOf = (node: NodeLoad): number =>
    Number(to.nodes.includes(node)) - Number(from.nodes.includes(node))
  const nodes = [...from.nodes, ...to.nodes]
  return Math.max(...nodes.map((node) => (node.cost + signOf(node) * cost) / node.share))
}

/**
 * Assigns partitions to given sets of nodes by their costs, with few copied bytes. It never forms a
 * set, so the rules for zones and machines hold if they hold for those.
 */
export class Dealer {
  readonly #current: Layout
  readonly #costs: Costs
  readonly #pinned: Set<number>
  readonly #sets: readonly DealtSet[]
  readonly #setOf: DealtSet[] = []
  readonly #overheadBytes: number
  #weighedMoves = 0

  /** The `size` of a set is its planned part of all costs, in units of a mean partition. */
  constructor(current: Layout, sets: readonly NodeSet[], costs: Costs, limits: DealLimits = {}) {
    const { pinned, roomOf = () => Number.POSITIVE_INFINITY } = limits
    this.#current = current
    this.#costs = costs
    this.#pinned = new Set(pinned)
    this.#overheadBytes =
      (MOVE_OVERHEAD * Math.max(SIZE_PRECISION_BYTES, sum(costs.bytes))) / current.length
    const total = sum(costs.costs)
    const loads = new Map<NodeId, NodeLoad>()
    for (const [id, share] of costs.shares)
      loads.set(id, { id, share: share * total, cost: 0, roomBytes: roomOf(id) })
    this.#sets = sets.map(({ nodes, size }) => ({
      nodes: nodes.map((id) => loads.get(id) as NodeLoad),
      partitions: [],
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

  /**
   * Separates two large partitions, although that overfills the receivers. It chooses those whose
   * partitions are small, so that `evenOut` can move some of them back.
   */
  separateLargest(): this {
    const largestIn = ({ partitions: [first] }: DealtSet): number =>
      first === undefined ? 0 : this.#costOf(first)
    const [from] = this.#sets
      .filter(({ partitions }) => partitions.length > 1)
      .sort((a, b) => fillOf(b.nodes) - fillOf(a.nodes))
    const partition = from?.partitions[1]
    if (from === undefined || partition === undefined) return this
    const [to] = this.#destinationsOf(from)
      .filter((set) => this.#mayMove(partition, set))
      .sort((a, b) => largestIn(a) - largestIn(b))
    if (to === undefined) return this
    this.#pinned.add(partition)
    this.#assign(partition, to)
    return this
  }

  /**
   * Swaps the two partitions that leave the fullest of their nodes lowest, if the result is worth
   * the copies. Returns whether it did.
   */
  swap(isWorthwhile: (layout: Layout) => boolean): boolean {
    const peakOf = ({ nodes }: DealtSet): number => Math.max(...nodes.map((node) => fillOf([node])))
    const highest = Math.max(...this.#sets.map(peakOf))
    if (highest <= SWAP_FILL_MIN) return false
    const candidates = (sets: readonly DealtSet[]): number[] =>
      sets.flatMap(({ partitions }) => partitions.slice(0, CANDIDATES / 4)).slice(0, CANDIDATES)
    const emptiestFirst = this.#sets.toSorted((a, b) => peakOf(a) - peakOf(b))
    const others = candidates(emptiestFirst)
    let best: { readonly peak: number; readonly pair?: [number, number] } = {
      peak: highest - GAP_MIN
    }
    for (const large of candidates(this.#sets.filter((set) => peakOf(set) === highest)))
      for (const small of others) {
        const [from, to] = [this.#setOf[large] as DealtSet, this.#setOf[small] as DealtSet]
        const peak = peakAfter(from, to, this.#costOf(large) - this.#costOf(small))
        if (peak < best.peak && this.#mayMove(large, to) && this.#mayMove(small, from))
          best = { peak, pair: [large, small] }
      }
    if (best.pair === undefined) return false
    const [large, small] = best.pair
    const { layout } = this
    const swapped = layout.with(large, layout[small] ?? []).with(small, layout[large] ?? [])
    if (!isWorthwhile(swapped)) return false
    const from = this.#setOf[large] as DealtSet
    this.#assign(large, this.#setOf[small] as DealtSet)
    this.#assign(small, from)
    return true
  }

  /** Moves partitions off `node` until it holds at most `bytesMax`, as far as others have room. */
  shed(node: NodeId, bytesMax: number): this {
    const has = ({ nodes }: DealtSet): boolean => nodes.some(({ id }) => id === node)
    const others = this.#sets.filter((set) => !has(set))
    const held = this.#sets.filter(has).flatMap(({ partitions }) => partitions)
    let excess = (heldBy(this.layout, this.#costs.bytes).get(node) ?? 0) - bytesMax
    const negligible = (MOVE_OVERHEAD * excess) / held.length
    // First those that stay within the excess, from the largest down, and then the larger ones.
    const rankOf = (p: number): number => this.#bytesOf(p) * (this.#bytesOf(p) <= excess ? -1 : 1)
    for (const partition of held.sort((a, b) => rankOf(a) - rankOf(b))) {
      if (excess <= 0 || this.#bytesOf(partition) < negligible) continue
      others.sort((a, b) => fillOf(a.nodes) - fillOf(b.nodes))
      const to = others.find((set) => this.#mayMove(partition, set))
      if (to === undefined) continue
      this.#assign(partition, to)
      excess -= this.#bytesOf(partition)
    }
    return this
  }

  #nearestVacancy(partition: number): DealtSet {
    const withRoom = this.#sets.filter((set) => this.#mayMove(partition, set))
    const sets = withRoom.length > 0 ? withRoom : this.#sets
    const vacant = sets.filter(({ vacancy }) => 2 * vacancy >= this.#costOf(partition))
    const copiesTo = (set: DealtSet): number => this.#copies(partition, set)
    return (vacant.length > 0 ? vacant : sets).reduce((best, set) =>
      (copiesTo(set) - copiesTo(best) || best.vacancy - set.vacancy) < 0 ? set : best
    )
  }

  #bestMove(): Move | undefined {
    const fullestFirst = this.#sets
      .map((set) => ({ set, fill: fillOf(set.nodes) }))
      .sort((a, b) => b.fill - a.fill)
    let best: Move | undefined
    this.#weighedMoves = 0
    for (const { set: from } of fullestFirst.filter(({ set }) => set.partitions.length > 0)) {
      const isDone = (): boolean => best !== undefined && this.#weighedMoves >= MOVES_PER_STEP
      for (const to of this.#destinationsOf(from))
        if (!isDone()) best = this.#betterMove(from, to, best)
      if (isDone()) break
    }
    return best
  }

  /** The emptier sets, by how much emptier their other nodes are. */
  #destinationsOf(from: DealtSet): readonly DealtSet[] {
    const fill = fillOf(from.nodes)
    const gapTo = ({ nodes }: DealtSet): number =>
      (fill - fillOf(nodes)) / nodes.reduce((n, node) => n + Number(!from.nodes.includes(node)), 0)
    return this.#sets
      .map((set) => ({ set, gap: set === from ? 0 : gapTo(set) }))
      .filter(({ gap }) => gap > GAP_MIN)
      .sort((a, b) => b.gap - a.gap)
      .map(({ set }) => set)
  }

  /** The score of a move is its gain per copied byte. */
  #betterMove(from: DealtSet, to: DealtSet, known: Move | undefined): Move | undefined {
    const gap = fillOf(from.nodes) - fillOf(to.nodes)
    const senders = from.nodes.filter((node) => !to.nodes.includes(node))
    const receivers = to.nodes.filter((node) => !from.nodes.includes(node))
    const gapPerCost = sum([...senders, ...receivers].map(({ share }) => 1 / share))
    let best = known
    const { length } = from.partitions
    for (let i = 0; i < length; i += i < CANDIDATES / 4 ? 1 : Math.ceil(length / CANDIDATES)) {
      const partition = from.partitions[i] as number
      this.#weighedMoves++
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
    return nodes.every(hasRoom)
  }

  #assign(partition: number, to: DealtSet): void {
    const from = this.#setOf[partition]
    if (from !== undefined) {
      from.partitions.splice(from.partitions.indexOf(partition), 1)
      this.#count(partition, from, -1)
    }
    const at = indexOfFirst(to.partitions, (other) => this.#costOf(other) < this.#costOf(partition))
    if (!this.#pinned.has(partition)) to.partitions.splice(at, 0, partition)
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
