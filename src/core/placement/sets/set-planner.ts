import { firstIndex } from '../../../base/platform/binary-search.ts'
import { loadMax, loadMin, roundDown, roundUp } from '../consistent-hashing/balancing.ts'
import { inRingOrder } from '../consistent-hashing/hash-ring.ts'
import {
  countCopies,
  countSets,
  hasMoves,
  keyOf,
  type Layout
} from '../consistent-hashing/layout.ts'
import { type PlanInput, plan, planReplicas } from '../consistent-hashing/planner.ts'
import { DomainTree } from './domain-tree.ts'
import { decompose, type Tolerance } from './set-decomposition.ts'
import { dissolveSets } from './set-dissolution.ts'
import { matchPartitions } from './set-matching.ts'

// Partitions on the same set of nodes share a log, so fewer sets mean larger batches and fewer
// two-phase commits. The functions here propose several layouts and take the one with the fewest
// sets. Each proposal passes through `plan`, whose rules for zones, machines and loads thus hold.

/** A change may copy this many times the replicas that `plan` would copy. */
const COPY_FACTOR_MAX = 2

const EXACT: Tolerance = ({ share }) => [roundDown(share), roundUp(share)]
/** Can save sets, because nodes with similar shares may hold the same partitions. */
const WIDEST: Tolerance = ({ share }) => [loadMin(share), loadMax(share)]

/** Places the partitions on few sets, however many replicas that copies. */
export function regroup(input: PlanInput): Layout {
  const desired = plan(input)
  if (countSets(desired) === 1) return desired
  const proposals = [...groupings(input, input.current), ...groupings(input, [])]
  return withFewestSets(
    hasMoves(input.current, desired) ? [...proposals, desired] : [desired, ...proposals]
  )
}

/**
 * Adapts the `previous` target, which `input.current` may not have reached yet, to other nodes or
 * settings. A target that still meets the rules stays as it is.
 */
export function adaptSets(input: PlanInput, previous: Layout): Layout {
  const { current } = input
  const minimal = plan({ ...input, current: previous })
  if (!hasMoves(previous, minimal)) return minimal
  const budget = countCopies(current, previous) + COPY_FACTOR_MAX * countCopies(previous, minimal)
  const isAffordable = (layout: Layout): boolean => countCopies(current, layout) <= budget
  const complete = groupings(input, current)
  const best = withFewestSets(complete)
  if (isAffordable(best)) return withFewestSets([best, minimal])
  const limits = { tree: treeOf(input), current, budget }
  const partial = [approach(input, best, isAffordable), minimal].map((layout) =>
    plan({ ...input, current: dissolveSets(layout, limits) })
  )
  return withFewestSets([...complete, ...partial, minimal].filter(isAffordable))
}

export const treeOf = ({ nodes, settings }: PlanInput): DomainTree =>
  new DomainTree(inRingOrder(nodes), settings.partitions, Math.min(settings.replicas, nodes.length))

/** The earliest wins a tie. */
function withFewestSets(layouts: readonly Layout[]): Layout {
  const counts = layouts.map(countSets)
  return layouts[counts.indexOf(Math.min(...counts))] as Layout
}

/** Layouts with few sets that resemble those of `model`, the most even one first. */
function groupings(input: PlanInput, model: Layout): readonly Layout[] {
  const tree = treeOf(input)
  const ring = inRingOrder(input.nodes).map(({ id }) => id)
  return [EXACT, WIDEST].map((tolerance) => {
    const sets = decompose({ tree, ring, current: remainsOf(input, model), tolerance })
    return plan({ ...input, current: matchPartitions(remainsOf(input, input.current), sets) })
  })
}

/** The replicas of each partition that are on nodes of the plan. */
function remainsOf({ nodes, settings }: PlanInput, layout: Layout): Layout {
  const known = new Set(nodes.map(({ id }) => id))
  return Array.from(
    { length: settings.partitions },
    (_, p) => layout[p]?.filter((id) => known.has(id)) ?? []
  )
}

/** Sends as many partitions to their place in `goal` as is affordable. Later changes continue. */
function approach(
  input: PlanInput,
  goal: Layout,
  isAffordable: (layout: Layout) => boolean
): Layout {
  const remains = remainsOf(input, input.current)
  const moves = remains.map((from, partition) => {
    const to = goal[partition] ?? []
    return { partition, from, to, dropped: from.filter((node) => !to.includes(node)).length }
  })
  // Moves that drop few replicas come first, and among those one set is emptied after another.
  const ordered = [...Map.groupBy(moves, ({ from }) => keyOf(from)).values()]
    .sort((a, b) => a.length - b.length)
    .flat()
    .filter(({ from, to }) => keyOf(from) !== keyOf(to))
    .sort((a, b) => a.dropped - b.dropped)
  const after = (count: number): PlanInput => {
    const current = [...remains]
    for (const { partition, to } of ordered.slice(0, count)) current[partition] = to
    return { ...input, current }
  }
  const count = firstIndex(ordered.length, (i) => !isAffordable(planReplicas(after(i + 1))))
  return plan(after(count))
}
