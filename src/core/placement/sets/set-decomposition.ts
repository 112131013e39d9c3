import { assert } from '../../../base/platform/assert.ts'
import { firstIndex } from '../../../base/platform/binary-search.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { roundDown, roundUp } from '../consistent-hashing/balancing.ts'
import { type Layout, type NodeSet, setsOf } from '../consistent-hashing/layout.ts'
import { type Counts, countOf, type Domain, type DomainTree, type Range } from './domain-tree.ts'

/** The numbers of replicas that a node or a machine may hold. They must include its share. */
export type Tolerance = (domain: Domain) => Range

interface DecompositionInput {
  readonly tree: DomainTree
  /** All nodes, in the order that breaks ties. */
  readonly ring: readonly NodeId[]
  /** Its sets are kept where possible. It may name only nodes of `ring`. */
  readonly current: Layout
  readonly tolerance: Tolerance
}

/**
 * Writes the nodes' shares as a sum of few sets, like a greedy Birkhoff-von Neumann decomposition.
 * Each step gives one set as many partitions as it can take while the rest can still be placed.
 * Afterwards some domain is full, or must be in all further sets, so the steps are few.
 *
 * Five nodes should each hold 36 of 60 partitions. The set abc takes 24, because d and e need all
 * the other 36. Then ade, bde and cde take 12 each.
 */
export function decompose(input: DecompositionInput): readonly NodeSet[] {
  const remainder = new Remainder(input)
  const existing = setsOf(input.current).map(({ nodes, size }) => ({ nodes, size }))
  const usable = ({ nodes }: NodeSet) => nodes.filter((node) => remainder.needOf(node) > 0)
  const sets: NodeSet[] = []
  while (remainder.partitions > 0) {
    // Start from the existing set in which most replicas can stay.
    const staying = existing.map((set) => set.size * usable(set).length)
    const origin = existing[staying.indexOf(Math.max(...staying))] as (typeof existing)[number]
    const set = remainder.take(usable(origin))
    origin.size = Math.max(0, origin.size - set.size)
    sets.push(set)
  }
  return sets
}

/** The partitions that have no set yet. They can always be placed within the tolerance. */
class Remainder {
  partitions: number
  readonly #input: DecompositionInput
  #placed: Counts

  constructor(input: DecompositionInput) {
    this.#input = input
    this.partitions = input.current.length
    this.#placed = input.tree.count([])
  }

  /** How many replicas the node lacks. */
  needOf(node: NodeId): number {
    const leaf = this.#input.tree.leafOf(node)
    return Math.max(1, roundDown(leaf.share)) - countOf(this.#placed, leaf)
  }

  /** Takes out a large set, if possible with the `preferred` nodes. */
  take(preferred: readonly NodeId[]): NodeSet {
    const { tree, ring } = this.#input
    const byNeed = ring.toSorted((a, b) => this.needOf(b) - this.needOf(a))
    const nodes = this.#choose(preferred, [...new Set([...preferred, ...byNeed])])
    const members = tree.count(nodes)
    const placedWith = (size: number): Counts =>
      tree.domains.map((domain) => countOf(this.#placed, domain) + size * countOf(members, domain))
    const size = largest(this.partitions, (size) =>
      this.#loads(this.partitions - size, placedWith(size), ring)
    )
    this.#placed = placedWith(size)
    this.partitions -= size
    return { nodes, size }
  }

  /** Fixes the remaining load of each domain, and finds the set that can take most of it. */
  #choose(preferred: readonly NodeId[], order: readonly NodeId[]): readonly NodeId[] {
    const { tree } = this.#input
    const loads = this.#loads(this.partitions, this.#placed, order)
    assert(loads !== undefined, 'the remaining partitions do not fit on the nodes')
    const membersFor = (size: number): Counts | undefined =>
      tree.solve((domain) => {
        const [min, max] = this.#spreadOf(domain)
        const leftBy = (each: number) => countOf(loads, domain) - each * (this.partitions - size)
        return [
          Math.max(min, Math.ceil(leftBy(max) / size)),
          Math.min(max, Math.floor(leftBy(min) / size))
        ]
      }, order)
    // A larger set would have to leave out a preferred node.
    const limits = preferred.map((node) => countOf(loads, tree.leafOf(node)))
    const members = membersFor(largest(Math.min(this.partitions, ...limits), membersFor))
    assert(members !== undefined, 'no set of nodes can take another partition')
    return order.filter((node) => countOf(members, tree.leafOf(node)) > 0)
  }

  /** Loads that place `partitions` more on top of `placed`, if there are any. */
  #loads(partitions: number, placed: Counts, order: readonly NodeId[]): Counts | undefined {
    const { tree, tolerance } = this.#input
    return tree.solve((domain) => {
      const [min, max] = this.#spreadOf(domain)
      const [low, high] = domain.isBounded ? tolerance(domain) : [0, Number.POSITIVE_INFINITY]
      const held = countOf(placed, domain)
      return [Math.max(min * partitions, low - held), Math.min(max * partitions, high - held)]
    }, order)
  }

  /** How many nodes of a set are in the domain. This spreads sets over zones and machines. */
  #spreadOf({ share }: Domain): Range {
    const mean = share / this.#input.current.length
    return [roundDown(mean), roundUp(mean)]
  }
}

/**
 * The largest size up to `max` that has a solution, given that 1 and all sizes between have one.
 */
function largest(max: number, solve: (size: number) => Counts | undefined): number {
  return 1 + firstIndex(max - 1, (i) => solve(i + 2) === undefined)
}
