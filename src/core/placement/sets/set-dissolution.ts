import type { NodeId } from '../../../base/protocol/ids.ts'
import { loadMax, loadMin } from '../consistent-hashing/balancing.ts'
import { countCopies, keyOf, type Layout } from '../consistent-hashing/layout.ts'
import type { Domain, DomainTree } from './domain-tree.ts'

interface Limits {
  readonly tree: DomainTree
  readonly current: Layout
  /** The most replicas that may be copied, starting from `current`. */
  readonly budget: number
}

/**
 * Spends what `layout` leaves of the budget on dissolving sets, the smallest first. Their
 * partitions join other sets whose nodes have room.
 */
export function dissolveSets(layout: Layout, { tree, current, budget }: Limits): Layout {
  const result = [...layout]
  const loads = new Loads(tree, layout)
  const sets = new Map(layout.map((nodes) => [keyOf(nodes), { nodes, partitions: [] as number[] }]))
  for (const [partition, nodes] of layout.entries())
    sets.get(keyOf(nodes))?.partitions.push(partition)
  const copiesOf = (partition: number, nodes: readonly NodeId[]): number =>
    nodes.filter((node) => !current[partition]?.includes(node)).length
  let copies = countCopies(current, layout)
  const move = (partition: number, to: readonly NodeId[]): void => {
    const from = result[partition] ?? []
    copies += copiesOf(partition, to) - copiesOf(partition, from)
    loads.move(from, to)
    result[partition] = to
  }
  let remaining = [...sets.values()].sort((a, b) => b.partitions.length - a.partitions.length)
  for (const set of remaining.toReversed()) {
    const others = remaining.filter((other) => other !== set)
    const isDissolved = set.partitions.every((partition) => {
      const [best] = others
        .filter(({ nodes }) => loads.allows(set.nodes, nodes))
        .sort((a, b) => copiesOf(partition, a.nodes) - copiesOf(partition, b.nodes))
      if (best !== undefined) move(partition, best.nodes)
      return best !== undefined && copies <= budget
    })
    for (const partition of set.partitions) {
      if (isDissolved) sets.get(keyOf(result[partition] ?? []))?.partitions.push(partition)
      else move(partition, set.nodes)
    }
    if (isDissolved) remaining = others
  }
  return result
}

/** The number of replicas in each domain. */
class Loads {
  readonly #tree: DomainTree
  readonly #counts: number[]

  constructor(tree: DomainTree, layout: Layout) {
    this.#tree = tree
    this.#counts = [...tree.count(layout.flat())]
  }

  move(from: readonly NodeId[], to: readonly NodeId[]): void {
    for (const node of from) this.#tree.add(this.#counts, node, -1)
    for (const node of to) this.#tree.add(this.#counts, node, 1)
  }

  allows(from: readonly NodeId[], to: readonly NodeId[]): boolean {
    const isWithinBounds = ({ index, share, isBounded }: Domain): boolean => {
      const load = this.#counts[index] as number
      return !isBounded || (load >= loadMin(share) && load <= loadMax(share))
    }
    this.move(from, to)
    const isAllowed = [...from, ...to].every((node) =>
      this.#tree.pathOf(node).every(isWithinBounds)
    )
    this.move(to, from)
    return isAllowed
  }
}
