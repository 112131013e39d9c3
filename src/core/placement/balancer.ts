import { probe } from '../../base/platform/code-probe.ts'
import { sum } from '../../base/platform/sum.ts'
import { SIZE_PRECISION_BYTES } from '../../base/protocol/cluster/balance.ts'
import { changingLogs } from '../../base/protocol/cluster/log-placement.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import type { ClusterHealth } from './cluster-health.ts'
import { countCopies, keyOf, type Layout, setsOf } from './consistent-hashing/layout.ts'
import { fingerprintOf, type LayoutInput, rebalance } from './sizes/cost-planner.ts'
import { costsOf, excessesOf, heldBy, IMBALANCE_BYTES_MIN, RATIO_MAX } from './sizes/costs.ts'
import { Dealer } from './sizes/dealer.ts'
import { layoutInputOf, type PlannedTarget, targetFrom } from './target.ts'

/** How long a node must be too full before partitions move. */
export const BALANCE_AFTER_MS = 600_000
/** The other durations, as multiples of that one. */
const TIMES = {
  check: 1 / 60,
  /** After a move, the senders need this long to free their space. */
  rest: 1 / 10,
  /** A partition that has moved stays for this long. */
  stay: 6,
  /** For this long, it moves again only if moving other partitions gains too little. */
  remember: 144
}
/** A node with a low disk gives up this part of its data at a time. */
const SHED_SHARE = 1 / 4

/**
 * Decides when partitions move because their sizes have changed. A new leader starts its waiting
 * times again.
 */
export class Balancer {
  readonly #afterMs: number
  /** When each partition was last sent to other nodes. */
  readonly #movedAt = new Map<number, number>()
  #checkAt = Number.NEGATIVE_INFINITY
  #unevenSince: number | undefined
  /** The layout before the last proposal, until the next check has seen what became of that. */
  #replaced: Layout | undefined

  constructor(afterMs: number) {
    this.#afterMs = afterMs
  }

  /** Returns a new target, if one is due. Requires: the map has the planner's target. */
  decide(health: ClusterHealth, unusableSpares: readonly NodeId[]): PlannedTarget | undefined {
    const { map, now, isMoving } = health
    if (!map.balance?.isBySize || map.balance.bytes === undefined) return undefined
    if (changingLogs(map).size > 0 || map.placements.some(({ group }) => isMoving(group)))
      this.#checkAt = now + TIMES.rest * this.#afterMs
    if (now < this.#checkAt || !isComplete(health)) return undefined
    this.#checkAt = now + TIMES.check * this.#afterMs
    const input = layoutInputOf(map, unusableSpares)
    const from = input.previous ?? input.current
    this.#noteMoves(from, now)
    const to = this.#shed(health, input, from) ?? this.#evenOut(health, input)
    if (to === undefined) return undefined
    this.#replaced = from
    return { groups: targetFrom(to), plannedFor: fingerprintOf(input) }
  }

  #noteMoves(layout: Layout, now: number): void {
    for (const [partition, at] of this.#movedAt)
      if (now - at >= TIMES.remember * this.#afterMs) this.#movedAt.delete(partition)
    for (const [partition, nodes] of this.#replaced?.entries() ?? []) {
      if (keyOf(nodes) === keyOf(layout[partition] ?? [])) continue
      this.#movedAt.set(partition, now)
      this.#unevenSince = undefined
    }
    this.#replaced = undefined
  }

  #movedWithin(time: number, now: number): ReadonlySet<number> {
    const recent = [...this.#movedAt].filter(([, at]) => now - at < time * this.#afterMs)
    return new Set(recent.map(([partition]) => partition))
  }

  #shed(health: ClusterHealth, input: LayoutInput, layout: Layout): Layout | undefined {
    const { map, hasDiskSpace, roomBytesOf } = health
    const { bytes = [] } = map.balance ?? {}
    const isShort = ([node, held]: readonly [NodeId, number]): boolean =>
      !hasDiskSpace(node) && held >= SIZE_PRECISION_BYTES
    const low = [...heldBy(layout, bytes)].filter(isShort)
    if (low.length === 0) return undefined
    // The other half is for the history, the log and further writes.
    const roomOf = (node: NodeId): number => (hasDiskSpace(node) ? roomBytesOf(node) / 2 : 0)
    const limits = { pinned: this.#movedWithin(TIMES.stay, health.now), roomOf }
    const costs = costsOf(input, { bytes })
    const dealer = new Dealer(layout, setsOf(layout), costs, limits)
    const stopped = layout.filter((nodes) => 2 * nodes.filter(hasDiskSpace).length <= nodes.length)
    for (const [node, held] of low) {
      const share = (costs.shares.get(node) ?? 0) * sum(bytes)
      // The other nodes of its sets lose the partitions too, so it keeps some while writes go on.
      const least = stopped.some((nodes) => nodes.includes(node)) ? 0 : share / 2
      dealer.shed(node, Math.max(least, Math.min(share, (1 - SHED_SHARE) * held)))
    }
    if (countCopies(layout, dealer.layout) === 0) return undefined
    probe('placement: a node with a low disk sheds partitions')
    return dealer.layout
  }

  #evenOut(health: ClusterHealth, input: LayoutInput): Layout | undefined {
    const { map, now, hasDiskSpace, roomBytesOf } = health
    if (map.destinations !== undefined) return undefined
    const costs = costsOf(input, map.balance ?? {})
    // Work alone never starts a move. It only keeps the sizes from undoing a balance by load.
    const isUneven = [costs, costsOf(input, { bytes: map.balance?.bytes })].every((one) =>
      excessesOf(input.current, one).some(
        ({ ratio, cost }) => ratio > RATIO_MAX && cost >= IMBALANCE_BYTES_MIN
      )
    )
    this.#unevenSince = isUneven ? (this.#unevenSince ?? now) : undefined
    if (now - (this.#unevenSince ?? now) < this.#afterMs) return undefined
    const held = heldBy(input.current, costs.bytes)
    // A receiver keeps as much room as shedding makes, so what it has shed does not come back.
    const roomOf = (node: NodeId): number =>
      hasDiskSpace(node)
        ? (1 - SHED_SHARE) * roomBytesOf(node) - SHED_SHARE * (held.get(node) ?? 0)
        : 0
    const sparing = (time: number): Layout | undefined =>
      rebalance(input, input.current, costs, { pinned: this.#movedWithin(time, now), roomOf })
    const layout = sparing(TIMES.remember) ?? sparing(TIMES.stay)
    if (layout === undefined) this.#unevenSince = now
    else probe('placement: partitions move for their size')
    return layout
  }
}

/** Repairs come first, and the sizes of a log without a leader may be outdated. */
function isComplete({ map, isWorking, isSettled }: ClusterHealth): boolean {
  return map.placements.every(
    ({ group, members }) => isSettled(group) && members.every(({ node }) => isWorking(node))
  )
}
