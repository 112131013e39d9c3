import { sum } from '../../../base/platform/sum.ts'
import { utf8 } from '../../../base/protocol/bytes.ts'
import type { ClusterSettings } from '../../../base/protocol/cluster/map.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { hash64 } from '../../../base/protocol/keys/partitioning.ts'
import { keyOf, type Layout, type NodeSet, setsOf } from '../consistent-hashing/layout.ts'
import { type PlanInput, plan, withLeaders } from '../consistent-hashing/planner.ts'
import { distribute } from '../logs.ts'
import { adaptSets, regroup } from '../sets/set-planner.ts'
import { type Costs, excessesOf, heldBy, RATIO_MAX } from './costs.ts'
import { Dealer, type DealLimits } from './dealer.ts'

// The planners by count choose the sets of nodes. For that they get equal *slots* in place of the
// partitions, of which each present set holds as many as its partitions cost. The dealer then gives
// the partitions to the chosen sets.

/** A layout replaces a valid one only if it relieves a full node by this part of its load. */
const GAIN_MIN = 0.05
/** More slots would only make the planners by count slow. */
const SLOTS_PER_NODE = 16
/** A node without room for its share gets this part of its room, so that writes still fit. */
const ROOM_SHARE = 3 / 4

export interface LayoutInput extends PlanInput {
  readonly settings: Pick<ClusterSettings, 'partitions' | 'replicas' | 'placement'>
  /** The target to adapt. Without one, the number of copies is not limited. */
  readonly previous: Layout | undefined
  /** 0 for a node that is unreachable or has a low disk. Default: no limits. */
  readonly roomBytesOf?: ((node: NodeId) => number) | undefined
}

export function planByCount(input: LayoutInput): Layout {
  const { settings, previous } = input
  if (settings.placement !== 'sets') return plan({ ...input, current: previous ?? [] })
  return previous === undefined ? regroup(input) : adaptSets(input, previous)
}

/**
 * Ignores the room of the receivers if it finds no layout that fits, so no repair is omitted. Its
 * moves then wait for room; see CopyRoom.
 */
export function planByCost(input: LayoutInput, costs: Costs): Layout {
  const roomOf = (node: NodeId): number => input.roomBytesOf?.(node) ?? Number.POSITIVE_INFINITY
  const before = heldBy(input.current, costs.bytes)
  const fits = (layout: Layout): boolean =>
    [...heldBy(layout, costs.bytes)].every(([id, own]) => own - (before.get(id) ?? 0) <= roomOf(id))
  const even = planWithin(input, costs)
  if (fits(even)) return even
  const limited = planWithin(input, costs, { roomOf: (node) => ROOM_SHARE * roomOf(node) })
  // An empty node could become a spare, which would start another plan.
  const usesAll = new Set(limited.flat()).size === input.nodes.length
  return usesAll && fits(limited) ? limited : even
}

function planWithin(input: LayoutInput, costs: Costs, limits?: DealLimits): Layout {
  const deal = (sets: readonly NodeSet[]) =>
    dealEvenly(new Dealer(input.current, sets, costs, limits), costs)
  const layout = deal(plannedSets(input, costs))
  const other = isUneven(layout, costs) ? deal(setsBesideLargest(input, layout, costs)) : layout
  return withLeaders(input, isClearlyBetter(other, layout, costs) ? other : layout)
}

/** Evens out `layout`, which must suit the nodes. Returns undefined if that gains too little. */
export function rebalance(
  input: LayoutInput,
  layout: Layout,
  costs: Costs,
  limits?: DealLimits
): Layout | undefined {
  const present = setsOf(layout)
  const known = new Set(layout.map(keyOf))
  let best = layout
  const tryWith = (more: readonly NodeSet[]): void => {
    const sets = [...present, ...more.filter(({ nodes }) => !known.has(keyOf(nodes)))]
    const dealt = dealEvenly(new Dealer(layout, sets, costs, limits), costs)
    if (isClearlyBetter(dealt, best, costs)) best = dealt
  }
  tryWith([])
  // Each further set is another log, so none is added without need.
  if (isUneven(best, costs))
    tryWith(plannedSets({ ...input, current: best, previous: best }, costs))
  if (isUneven(best, costs)) tryWith(setsBesideLargest(input, best, costs))
  return best === layout ? undefined : withLeaders(input, best)
}

/** Where no single move helps, a large partition is exchanged for smaller ones. */
function dealEvenly(dealer: Dealer, costs: Costs): Layout {
  let best = dealer.evenOut().layout
  const helps = (layout: Layout): boolean => isClearlyBetter(layout, best, costs)
  while (isUneven(best, costs)) {
    if (!dealer.swap(helps) && !helps(dealer.separateLargest().evenOut().layout)) break
    best = dealer.layout
  }
  return best
}

const isUneven = (layout: Layout, costs: Costs): boolean =>
  excessesOf(layout, costs).some(({ ratio }) => ratio > RATIO_MAX)

/**
 * Slots can be divided among overlapping sets, but a large partition cannot. This plans as if its
 * set held everything, which therefore keeps as much as its nodes may have.
 */
function setsBesideLargest(
  input: LayoutInput,
  layout: Layout,
  { costs }: Costs
): readonly NodeSet[] {
  const nodes = layout[costs.indexOf(Math.max(...costs))] ?? []
  const current = Array.from({ length: slotCount(input, 1) }, () => nodes)
  const settings = { ...input.settings, placement: 'sets' } as const
  return setsOfSlots({ ...input, settings, current, previous: undefined })
}

/** Compares the fullest nodes, then the second fullest, and so on down to the mean. */
export function isClearlyBetter(layout: Layout, other: Layout, costs: Costs): boolean {
  const own = excessesOf(layout, costs)
  for (const [i, { ratio }] of excessesOf(other, costs).entries()) {
    const gain = 1 - (own[i]?.ratio ?? 0) / ratio
    if (ratio <= 1 + GAIN_MIN || gain < -GAIN_MIN / 2) return false
    if (gain >= GAIN_MIN) return true
  }
  return false
}

function plannedSets(input: LayoutInput, { costs }: Costs): readonly NodeSet[] {
  const { current, previous } = input
  const placeOf = (p: number): string => `${keyOf(current[p] ?? [])} ${keyOf(previous?.[p] ?? [])}`
  const alike = [...Map.groupBy(current.keys(), placeOf).values()]
  const counts = alike.map(() => 1)
  const weights = alike.map((partitions) => sum(partitions.map((p) => costs[p] as number)))
  const limits = alike.map(() => current.length)
  distribute(counts, weights, limits, slotCount(input, alike.length))
  const slotsOf = (layout: Layout): Layout =>
    alike.flatMap(([p = 0], i) => Array.from({ length: counts[i] ?? 0 }, () => layout[p] ?? []))
  return setsOfSlots({
    ...input,
    current: slotsOf(current),
    previous: previous && slotsOf(previous)
  })
}

const slotCount = ({ nodes, settings }: LayoutInput, sets: number): number =>
  Math.min(settings.partitions, sets + SLOTS_PER_NODE * nodes.length)

/** Plans the slots in `input.current`, and gives the sizes of their sets in partitions. */
function setsOfSlots(input: LayoutInput): readonly NodeSet[] {
  const { settings, current } = input
  const slots = planByCount({ ...input, settings: { ...settings, partitions: current.length } })
  const scale = settings.partitions / current.length
  return setsOf(slots).map(({ nodes, size }) => ({ nodes, size: scale * size }))
}

/** A positive hash of everything that decides which layouts are valid. */
export function fingerprintOf({ nodes, settings }: LayoutInput): number {
  const facts = nodes.map(({ id, zone, machine, weight }) => [id, zone, machine, weight])
  const lines = [[settings.replicas], ...facts].map((fact) => JSON.stringify(fact))
  return 1 + Number(hash64(utf8(lines.sort().join())) >> 16n)
}
