import type { Random } from '../../../base/platform/random.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId, NodeId } from '../../../base/protocol/ids.ts'
import type { WatchedChange, WatchPage, WatchVerdict } from '../../../base/protocol/reads/watch.ts'
import { formatPosition, type WatchPosition } from './watch-cursor.ts'

const MISS_RETRY_MS = 400
/**
 * After one replica reports `compacted`, the watch waits this long for unavailable replicas, which
 * may still have the changes. The wait is long enough for a healthy replica to find its leader.
 */
const UNAVAILABLE_MS = 3_000
/** How long a watch that prefers leaders stays away from one that has failed. It doubles. */
const AVOID_MS = { first: 5_000, max: 300_000 }

/** Where a watch is in one group, and which replica it polls. */
export class WatchedPartition {
  readonly group: GroupId
  /** The next poll requests the changes after this position. */
  after: number
  /** The changes at position `after + 1` with a lower ordinal were already delivered. */
  skip: number
  /** The next three fields are from HistoryProgress. `closed` and `latest` never fall. */
  block = 0
  closed: Stamp = 0
  latest: Stamp = 0
  cursorPart: string
  buffered = 0
  node: NodeId | undefined
  /** A poll that waits only for changes is in flight. It was sent at `polledAt`. */
  isInFlight = false
  polledAt = 0
  /** A poll that also waits for a closed stamp is in flight. */
  isClosing = false
  /** The polls that have timed out since the last reply. */
  timeouts = 0
  /** When a replica that is up to date last answered, on the monotonic clock. */
  confirmedAt = 0
  /**
   * The value of the watcher's page counter when this partition last received changes. The
   * partition with the lowest value is polled first.
   */
  lastPage = 0
  /** A replica has confirmed that it can resume from the starting position. */
  isConfirmed = false
  /** The replicas that failed to serve this partition since the last successful poll. */
  readonly misses = new Map<NodeId, Miss>()

  constructor(group: GroupId, start: WatchPosition = { position: 0 }) {
    const { position, count } = start
    this.group = group
    this.after = count === undefined ? position : position - 1
    this.skip = count ?? 0
    this.cursorPart = formatPosition(start)
  }

  /** Moves past an `ok` page, which may overlap earlier ones, and returns what is new. */
  advance(page: WatchPage): readonly WatchedChange[] {
    const { upTo, history } = page
    const changes = page.changes.filter(({ position, ordinal }) =>
      position === this.after + 1 ? ordinal >= this.skip : position > this.after
    )
    this.misses.clear()
    this.isConfirmed = true
    if (upTo > this.after) {
      this.after = upTo
      this.skip = 0
      this.block = 0
    }
    const last = changes.at(-1)
    if (last !== undefined && last.position > upTo) this.skip = last.ordinal + 1
    if (history !== undefined) {
      if (upTo === this.after) this.block = Math.max(this.block, history.nextBlock)
      this.closed = Math.max(this.closed, history.closed)
      this.latest = Math.max(this.latest, history.latest)
    }
    return changes
  }

  onMiss(node: NodeId, verdict: Miss['verdict'], now: number): void {
    const before = this.misses.get(node)
    // Restart the UNAVAILABLE_MS wait when a node first replies `compacted`. Only from then on is
    // the group known to have a leader, which the other replicas need in order to answer.
    const isNewlyCompacted = verdict === 'compacted' && before?.verdict !== verdict
    const since = isNewlyCompacted ? now : (before?.since ?? now)
    this.misses.set(node, { verdict, until: now + MISS_RETRY_MS, since })
    this.node = undefined
  }

  /**
   * Whether the next changes are gone, so that the watch must fail with `compacted`. That is so if
   * every replica has reported `compacted`. If only some have, the rest must have stayed
   * unavailable for `unavailableMs`, because they might still have the changes.
   */
  isCompacted(members: readonly NodeId[], now: number, unavailableMs = UNAVAILABLE_MS): boolean {
    let compactedAt = Number.POSITIVE_INFINITY
    let unavailableAt = Number.NEGATIVE_INFINITY
    for (const node of members) {
      const miss = this.misses.get(node)
      if (miss === undefined) return false
      if (miss.verdict === 'compacted') compactedAt = Math.min(compactedAt, miss.since)
      else unavailableAt = Math.max(unavailableAt, miss.since)
    }
    if (compactedAt === Number.POSITIVE_INFINITY) return false
    if (unavailableAt === Number.NEGATIVE_INFINITY) return true
    return now - Math.max(compactedAt, unavailableAt) >= unavailableMs
  }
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

/** Chooses the replica to poll. A random offset spreads watches over the nodes. */
export class NodePicker {
  readonly #preferredNode: NodeId | undefined
  readonly #offset: number
  readonly #avoided = new Map<NodeId, { readonly until: number; readonly ms: number }>()

  constructor(preferredNode: NodeId | undefined, random: Random) {
    this.#preferredNode = preferredNode
    this.#offset = random.below(0x1_0000)
  }

  /** Whether the node has failed too recently to leave a replica that answers for it. */
  avoids(node: NodeId, now: number): boolean {
    return now < (this.#avoided.get(node)?.until ?? 0)
  }

  onMiss(node: NodeId, now: number): void {
    if (this.avoids(node, now)) return
    const last = this.#avoided.get(node)
    const isRepeated = last !== undefined && now < last.until + AVOID_MS.max
    const ms = isRepeated ? Math.min(2 * last.ms, AVOID_MS.max) : AVOID_MS.first
    this.#avoided.set(node, { until: now + ms, ms })
  }

  /**
   * Picks a node that has not recently failed for this group. Prefers the nodes in `serving`, which
   * this watch already polls for other groups.
   */
  choose(
    { misses }: WatchedPartition,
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
