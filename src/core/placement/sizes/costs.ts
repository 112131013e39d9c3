import { sum } from '../../../base/platform/sum.ts'
import { type Balance, SIZE_PRECISION_BYTES } from '../../../base/protocol/cluster/balance.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type { Layout } from '../consistent-hashing/layout.ts'
import type { PlanInput } from '../consistent-hashing/planner.ts'
import { treeOf } from '../sets/set-planner.ts'

const MIB = 1024 * 1024
/** A node is too full above this multiple of its share. */
export const RATIO_MAX = 1.15
/** A smaller imbalance is not worth a move. */
export const IMBALANCE_BYTES_MIN = 256 * MIB

/** What the partitions cost, and how much of that each node should hold. */
export interface Costs {
  /** What a copy of each partition takes. */
  readonly bytes: readonly number[]
  /** The same, raised for a partition's work, and at most what one set of nodes should hold. */
  readonly costs: readonly number[]
  /** The fraction of all partitions that each node should have a replica of. */
  readonly shares: ReadonlyMap<NodeId, number>
  /** The largest such fraction that a whole set of nodes has. */
  readonly setShare: number
}

export function costsOf(input: PlanInput, { bytes: sizes = [], work = [] }: Balance): Costs {
  const { partitions, replicas } = input.settings
  const tree = treeOf(input)
  const shares = new Map(input.nodes.map(({ id }) => [id, tree.leafOf(id).share / partitions]))
  const least = SIZE_PRECISION_BYTES / partitions
  const bytes = Array.from({ length: partitions }, (_, p) => sizes[p] ?? 0)
  const raised = bytes.map((size, p) => Math.max(least, size, work[p] ?? 0))
  const setShare = [...shares.values()].sort((a, b) => b - a)[replicas - 1] ?? 1
  return { bytes, costs: capped(raised, setShare), shares, setShare }
}

/**
 * Lowers the largest costs until none exceeds `share` of their sum. Such a partition fills a set of
 * its own, and what it has beyond that must not raise the shares of the other sets.
 */
function capped(costs: readonly number[], share: number): readonly number[] {
  let rest = sum(costs)
  let max = Number.POSITIVE_INFINITY
  for (const [count, cost] of costs.toSorted((a, b) => b - a).entries()) {
    max = (share * rest) / (1 - count * share)
    if (cost <= max) break
    // With fewer partitions than sets, all end up equal.
    max = cost
    rest -= cost
  }
  return costs.map((cost) => Math.min(cost, max))
}

/** The sum of `amounts` on each node. */
export function heldBy(layout: Layout, amounts: readonly number[]): Map<NodeId, number> {
  const held = new Map<NodeId, number>()
  for (const [p, nodes] of layout.entries())
    for (const node of nodes) held.set(node, (held.get(node) ?? 0) + (amounts[p] as number))
  return held
}

/** How far a node is above its share: as a multiple of it, and in the unit of the costs. */
export interface Excess {
  readonly ratio: number
  readonly cost: number
}

/** The fullest node comes first. */
export function excessesOf(layout: Layout, { costs, shares }: Costs): readonly Excess[] {
  const [held, total] = [heldBy(layout, costs), sum(costs)]
  return Array.from(shares, ([node, share]) => {
    const cost = held.get(node) ?? 0
    return { ratio: cost / (share * total), cost: cost - share * total }
  }).sort((a, b) => b.ratio - a.ratio)
}
