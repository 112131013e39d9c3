import type { Random } from '../../../base/platform/random.ts'
import type { ClusterView } from '../../../base/protocol/cluster-view.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import type { WatchVerdict } from '../../../base/protocol/watch.ts'
import { formatPosition, type WatchPosition } from './watch-cursor.ts'

const MISS_RETRY_MS = 400
/**
 * After one replica reports `compacted`, the watch waits this long for unavailable replicas, which
 * may still have the changes. The wait is long enough for a healthy replica to find its leader.
 */
const UNAVAILABLE_MS = 3_000

/** Where a watch is in one group, and which replica it polls. */
export interface GroupFeed {
  readonly group: GroupId
  /** The next poll requests the changes after this position. */
  after: number
  /**
   * How many changes at position `after + 1` to skip, because an earlier watch already delivered
   * them.
   */
  skip: number
  cursorPart: string
  buffered: number
  node: NodeId | undefined
  isInFlight: boolean
  /** The polls that have timed out since the last reply. */
  timeouts: number
  /** When a replica that is up to date last answered, on the monotonic clock. */
  confirmedAt: number
  /**
   * The value of the watcher's page counter when this feed last received changes. The feed with the
   * lowest value is polled first.
   */
  lastPage: number
  /** A replica has confirmed that it can resume from the starting position. */
  isConfirmed: boolean
  /** The replicas that failed to serve this feed since the last successful poll. */
  readonly misses: Map<NodeId, Miss>
}

interface Miss {
  readonly verdict: Exclude<WatchVerdict, 'ok' | 'ahead'> | 'silent'
  /** The replica is not polled before this time. */
  readonly until: number
  readonly since: number
}

/** Includes the leader, because the placement of an unfinished move may name only dead nodes. */
export function membersOf(view: ClusterView | undefined, group: GroupId): readonly NodeId[] {
  const placement = view?.map.placements.find((one) => one.group === group)
  const placed = placement?.members.map(({ node }) => node) ?? []
  const leader = view?.leaders[group] ?? ''
  return leader === '' || placed.includes(leader) ? placed : [...placed, leader]
}

export function newFeed(group: GroupId, start: WatchPosition): GroupFeed {
  const { position, count } = start
  return {
    group,
    after: count === undefined ? position : position - 1,
    skip: count ?? 0,
    cursorPart: formatPosition(start),
    buffered: 0,
    node: undefined,
    isInFlight: false,
    timeouts: 0,
    confirmedAt: 0,
    lastPage: 0,
    isConfirmed: false,
    misses: new Map()
  }
}

export function recordMiss(
  feed: GroupFeed,
  node: NodeId,
  verdict: Miss['verdict'],
  now: number
): void {
  const before = feed.misses.get(node)
  // Restart the UNAVAILABLE_MS wait when a node first replies `compacted`. Only from then on is the
  // group known to have a leader, which the other replicas need in order to answer.
  const isNewlyCompacted = verdict === 'compacted' && before?.verdict !== verdict
  const since = isNewlyCompacted ? now : (before?.since ?? now)
  feed.misses.set(node, { verdict, until: now + MISS_RETRY_MS, since })
  feed.node = undefined
}

/**
 * Whether the feed's next changes are gone, so that the watch must fail with `compacted`. That is
 * so if every replica has reported `compacted`. If only some have, the rest must have stayed
 * unavailable for `unavailableMs`, because they might still have the changes.
 */
export function isCompacted(
  { misses }: GroupFeed,
  members: readonly NodeId[],
  { now, unavailableMs = UNAVAILABLE_MS }: { readonly now: number; readonly unavailableMs?: number }
): boolean {
  let compactedAt = Number.POSITIVE_INFINITY
  let unavailableAt = Number.NEGATIVE_INFINITY
  for (const node of members) {
    const miss = misses.get(node)
    if (miss === undefined) return false
    if (miss.verdict === 'compacted') compactedAt = Math.min(compactedAt, miss.since)
    else unavailableAt = Math.max(unavailableAt, miss.since)
  }
  if (compactedAt === Number.POSITIVE_INFINITY) return false
  return (
    unavailableAt === Number.NEGATIVE_INFINITY ||
    now - Math.max(compactedAt, unavailableAt) >= unavailableMs
  )
}

/** Chooses the replica to poll. A random offset spreads watches over the nodes. */
export class NodePicker {
  readonly #preferredNode: NodeId | undefined
  readonly #offset: number

  constructor(preferredNode: NodeId | undefined, random: Random) {
    this.#preferredNode = preferredNode
    this.#offset = random.below(0x1_0000)
  }

  /**
   * Picks a node that has not recently failed for this group. Prefers the nodes in `serving`, which
   * this watch already polls for other groups.
   */
  choose(
    { misses }: GroupFeed,
    members: readonly NodeId[],
    serving: ReadonlySet<NodeId>,
    now: number
  ): NodeId | undefined {
    const eligible = members.filter((node) => (misses.get(node)?.until ?? 0) <= now)
    if (eligible.length < 2) return eligible[0]
    const untried = eligible.filter((node) => !misses.has(node))
    const from = untried.length > 0 ? untried : eligible
    if (this.#preferredNode !== undefined && from.includes(this.#preferredNode))
      return this.#preferredNode
    const known = from.find((node) => serving.has(node))
    return known ?? [...from].sort()[this.#offset % from.length]
  }
}
