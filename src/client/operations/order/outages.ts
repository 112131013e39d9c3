import type { Member } from '../../../base/protocol/cluster/map.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { ELECTION_MS, FAILOVER_MS } from '../../../base/protocol/timing.ts'

/** After a longer gap between two views, a partition may have had a leader in between. */
const GAP_MS_MAX = 2 * FAILOVER_MS

/**
 * Tells from successive views of the cluster which partitions have no leader. It needs no requests
 * of its own, because the router keeps fetching the view while a reply is overdue.
 */
export class Outages {
  #leaderlessSince = new Map<GroupId, number>()
  #view: ClusterView | undefined
  #seenAt = Number.NEGATIVE_INFINITY

  observe(view: ClusterView | undefined, now: number): void {
    if (view === undefined || view === this.#view) return
    const earlier = now - this.#seenAt <= GAP_MS_MAX ? this.#leaderlessSince : undefined
    this.#leaderlessSince = new Map()
    for (const { group, members } of view.map.placements)
      if (!hasLeader(view, group, members))
        this.#leaderlessSince.set(group, earlier?.get(group) ?? now)
    this.#view = view
    this.#seenAt = now
  }

  /** Whether a recent view shows any partition without a leader. */
  hasAny(now: number): boolean {
    return this.#leaderlessSince.size > 0 && now - this.#seenAt < ELECTION_MS
  }

  isLeaderless(group: GroupId): boolean {
    return this.#leaderlessSince.has(group)
  }

  /** Whether the partition has been without a leader for longer than a failover. */
  isLost(group: GroupId): boolean {
    return this.#seenAt - (this.#leaderlessSince.get(group) ?? this.#seenAt) > FAILOVER_MS
  }
}

/** A node without a replica still names a leader that has lost its majority. */
function hasLeader(view: ClusterView, group: GroupId, members: readonly Member[]): boolean {
  const { leaders, unreachable } = view
  const leader = leaders[group]
  if (!leader || unreachable.includes(leader)) return false
  if (unreachable.length === 0) return true
  const voters = members.filter(({ voter }) => voter)
  return 2 * voters.filter(({ node }) => unreachable.includes(node)).length < voters.length
}
