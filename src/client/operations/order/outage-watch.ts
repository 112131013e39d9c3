import type { Cancel } from '../../../base/platform/clock.ts'
import { TransientMap } from '../../../base/platform/transient-map.ts'
import type { Placement } from '../../../base/protocol/cluster/map.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { ELECTION_MS, FAILOVER_MS, TICK_MS } from '../../../base/protocol/timing.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { CallContext } from '../call-context.ts'
import { nameOfKey, type TransactionRequest } from '../transactions/transaction-steps.ts'
import { type Claim, isAwaited, type Place } from './key-table.ts'

/** After a longer gap between two views, a partition may have had a leader in between. */
const GAP_MS_MAX = 2 * FAILOVER_MS
const NONE: readonly Place[] = []

interface Watched extends Claim {
  readonly work: TransactionRequest
  abandon(): void
}

/**
 * Abandons the transactions that need a lost partition and keep writes of healthy ones waiting. It
 * sends no requests, because the router keeps fetching the cluster's view while a reply is overdue.
 */
export class OutageWatch {
  readonly #context: CallContext
  /** The unfinished transactions, with the group of each key once that has been needed. */
  readonly #transactions = new TransientMap<Watched, Map<string, GroupId> | undefined>()
  #stopTimer: Cancel | undefined
  #view: ClusterView | undefined
  #seenAt = Number.NEGATIVE_INFINITY
  #leaderlessSince = new Map<GroupId, number>()

  constructor(context: CallContext) {
    this.#context = context
  }

  get hasTransactions(): boolean {
    return this.#transactions.size > 0
  }

  add(transaction: Watched): void {
    this.#transactions.set(transaction, undefined)
    this.#stopTimer ??= this.#context.timers.after(TICK_MS, this.#tick)
  }

  delete(transaction: Watched): void {
    this.#transactions.delete(transaction)
    if (this.#transactions.size > 0) return
    this.#stopTimer?.()
    this.#stopTimer = undefined
  }

  /** Whether it delays others, and a partition of it has had no leader for over a failover. */
  mustGiveWay(transaction: Watched): boolean {
    const isLost = (group: GroupId): boolean =>
      this.#seenAt - (this.#leaderlessSince.get(group) ?? this.#seenAt) > FAILOVER_MS
    const delaysOthers = this.#delayedPlaces(transaction).length > 0
    return delaysOthers && this.#groupsOf(transaction).values().some(isLost)
  }

  /** Its awaited keys in partitions that have a leader, if another of its partitions has none. */
  #delayedPlaces(transaction: Watched): readonly Place[] {
    if (!this.#hasOutage || !transaction.places.some(isAwaited)) return NONE
    const groups = this.#groupsOf(transaction)
    const isLeaderless = (group: GroupId): boolean => this.#leaderlessSince.has(group)
    if (!groups.values().some(isLeaderless)) return NONE
    return transaction.places.filter(
      (place) => isAwaited(place) && !isLeaderless(groups.get(place.record.name) as GroupId)
    )
  }

  /** An old view does not count, because the partitions may have recovered. */
  get #hasOutage(): boolean {
    if (this.#leaderlessSince.size === 0) return false
    return this.#context.clock.monotonic() - this.#seenAt < ELECTION_MS
  }

  readonly #tick = (): void => {
    const { clock, timers, view, window } = this.#context
    this.#stopTimer = timers.after(TICK_MS, this.#tick)
    if (view !== undefined && view !== this.#view) this.#observe(view, clock.monotonic())
    if (!this.#hasOutage) return
    for (const transaction of this.#transactions.keys()) {
      // The writes behind it must not time out before it gives way.
      for (const { queue } of this.#delayedPlaces(transaction)) {
        queue.onProgress(window.sweptMs)
        window.onProgress()
      }
      if (this.mustGiveWay(transaction)) transaction.abandon()
    }
  }

  #observe(view: ClusterView, now: number): void {
    const earlier = now - this.#seenAt <= GAP_MS_MAX ? this.#leaderlessSince : undefined
    const leaderless = view.map.placements.filter((placement) => !hasLeader(view, placement))
    this.#leaderlessSince = new Map(
      leaderless.map(({ group }) => [group, earlier?.get(group) ?? now])
    )
    this.#view = view
    this.#seenAt = now
  }

  #groupsOf(transaction: Watched): ReadonlyMap<string, GroupId> {
    const known = this.#transactions.get(transaction)
    if (known !== undefined) return known
    const { if: conditions, steps, otherwise } = transaction.work
    const partitions = this.#view?.map.settings.partitions ?? 1
    const all = [...conditions, ...steps, ...otherwise]
    const groups = new Map(all.map(({ key }) => [nameOfKey(key), groupOf(key, partitions)]))
    this.#transactions.set(transaction, groups)
    return groups
  }
}

/** A node without a replica still names a leader that has lost its majority. */
function hasLeader({ leaders, unreachable }: ClusterView, { group, members }: Placement): boolean {
  const leader = leaders[group]
  if (!leader || unreachable.includes(leader)) return false
  const voters = members.filter(({ voter }) => voter)
  return 2 * voters.filter(({ node }) => unreachable.includes(node)).length < voters.length
}
