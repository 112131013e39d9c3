import type { TimeDeps } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { TurnLimiter } from '../../../base/platform/turn-limiter.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { KeyChange } from '../../../base/protocol/keys/record.ts'
import { COMMAND_BYTES_MAX, LARGE_WRITE_BYTES } from '../../../base/protocol/limits.ts'
import { ONLY_THIS_REQUEST } from '../../../base/protocol/links/rejection-reason.ts'
import type { KeySpan } from '../../../base/protocol/reads/scan.ts'
import {
  bytesOfChange,
  decodeWatchQuery,
  type GroupPosition,
  LONG_HOLD_MS,
  SHORT_HOLD_MS,
  type WatchPage,
  type WatchQuery
} from '../../../base/protocol/reads/watch.ts'
import { DEAD_LINK_MS, QUICK_RETRY_MS } from '../../../base/protocol/timing.ts'
import { changedKey } from '../../state/keys/keys.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import { IntervalTree } from '../../storage/structures/interval-tree.ts'
import type { Replica } from '../replica.ts'
import { decodeOrReject, ok, type ReplyContent, type Responder, rejected } from '../replies.ts'
import type { LinkTimes } from '../time/link-times.ts'
import type { CloseWaiter } from '../time/stamp-closer.ts'
import { readBlockPages } from './block-pages.ts'
import { type RecentChange, RecentChanges, type RecentChangesCopy } from './recent-changes.ts'
import { RecentChangesBudget, type RecentChangesLimits } from './recent-changes-budget.ts'
import { WatchEncoder } from './watch-encoder.ts'
import { POLL_COST, type ReplyDeps, WatchReply, type WatchSource } from './watch-reply.ts'

export const POLLS_MAX = 12_000
/** The maximum number of watched groups, summed over all pending watches. */
export const WATCHED_GROUPS_MAX = 240_000
/** The maximum number of polls examined or answered per turn; see also POLL_COST. */
const POLLS_PER_TURN = 128
/**
 * Once new changes fill this fraction of the memory for recent changes, waiting polls are answered
 * early, so that their clients get recent positions before the old ones are evicted.
 */
const TURNOVER_MAX = 1 / 4
const NO_WAITER: CloseWaiter = { isExpired: () => true, onClosed: () => {} }
const ALL_KEYS: KeySpan = { start: new Uint8Array(0), end: undefined }

interface WatchesOptions extends TimeDeps {
  readonly links: Pick<LinkTimes, 'slowdown'>
  readonly limits: RecentChangesLimits
  /** The memory that the store uses for the locations of values. */
  readonly locationBytes?: () => number
  readonly get: (group: GroupId) => Replica | undefined
  readonly onPoll: () => void
}

/** A long poll whose range has not changed yet. */
interface PendingWatch {
  readonly span: KeySpan
  readonly request: WatchQuery
  /** The query to answer if it asks for blocks. `request` then has the positions to wait at. */
  readonly blockQuery: WatchQuery | undefined
  /** For each position of the request, the replica whose changes are matched with this poll. */
  readonly tracked: readonly (TrackedReplica | undefined)[]
  readonly responder: Responder
  readonly requestedAt: number
  readonly until: number
  hasEnded: boolean
}

interface TrackedReplica {
  readonly recent: RecentChanges
  readonly source: WatchSource
  readonly state: StateMachine
  /**
   * No change up to this position concerns a poll that still waits, so such a poll may skip to it.
   * Only `Watches.#match` raises it.
   */
  matchedUpTo: number
  /** The changes added since the last `refresh`, as a fraction of the partition's limits. */
  turnover: number
  /** The term and the configuration index of the state at the last call of `onApplied`. */
  term: number
  configurationIndex: number
}

/**
 * Serves watches as long polls. Each request carries the client's positions, so the node keeps no
 * state between requests, and a lost or repeated reply does no harm.
 */
export class Watches {
  /** Called while an entry is applied, for each change on a leader. They must not write. */
  readonly listeners = new Set<(replica: Replica, change: KeyChange, isCreated?: boolean) => void>()
  /**
   * `delivered` counts the changes sent to watchers. `compacted` counts the requested positions
   * that were no longer in memory, and `blockBytes` what polls have read of the history.
   */
  readonly counts = { delivered: 0, compacted: 0, blockBytes: 0 }
  readonly #options: WatchesOptions
  readonly #tracked = new Map<Replica, TrackedReplica>()
  readonly #waiting = new IntervalTree<PendingWatch>()
  /**
   * The waiting polls that ask for no changes (`bytesMax` is 0), only whether their positions are
   * valid.
   */
  readonly #probes = new Set<PendingWatch>()
  readonly #memory: RecentChangesBudget
  readonly #limiter: TurnLimiter
  readonly #replyDeps: ReplyDeps
  readonly #encoder = new WatchEncoder()
  #refreshedAt = Number.NEGATIVE_INFINITY
  /**
   * The bytes added to all partitions since the last `refresh`, as a fraction of
   * `nodeRecentBytesMax`.
   */
  #turnover = 0
  #watchedGroups = 0
  /** The size of the large records that were added since the last `onApplied`. */
  #unmatchedBytes = 0

  constructor(options: WatchesOptions) {
    this.#options = options
    this.#memory = new RecentChangesBudget(options.limits, options.locationBytes)
    this.#limiter = new TurnLimiter(options.timers, POLLS_PER_TURN)
    this.#replyDeps = {
      limiter: this.#limiter,
      counts: this.counts,
      sourceOf: (group) => this.#sourceOf(group)
    }
  }

  get waiting(): number {
    return this.#waiting.size
  }

  get watchedGroups(): number {
    return this.#watchedGroups
  }

  get recentSize(): { readonly changes: number; readonly bytes: number } {
    const size = { changes: 0, bytes: 0 }
    for (const { recent } of this.#tracked.values()) {
      size.changes += recent.count
      size.bytes += recent.bytes
    }
    return size
  }

  /**
   * Returns the changes between `position` and that of the replica that are still in memory.
   * Unlike a watch, it does not fail if some were compacted.
   */
  retainedAfter(replica: Replica, position: number): Iterable<RecentChange> {
    const recent = this.#trackedOf(replica)?.recent
    return recent?.after(Math.max(position, recent.compactedUpTo), replica.position) ?? []
  }

  /** Whether `retainedAfter` returns every change after `position`. */
  retainsAllAfter(replica: Replica, position: number): boolean {
    return position >= (this.#trackedOf(replica)?.recent.compactedUpTo ?? Infinity)
  }

  /**
   * Returns undefined if the recent changes do not match the replica's state, or are all in blocks.
   */
  copyRecent(replica: Replica): RecentChangesCopy | undefined {
    const recent = replica.tryRead() && this.#trackedOf(replica)?.recent
    const isNeeded = recent && recent.compactedUpTo < replica.state.history.oldestPosition
    return isNeeded ? recent.copy(replica.position) : undefined
  }

  /** Forgets the group's changes up to `position`, so that they are neither served nor saved. */
  evictUpTo(group: GroupId, position: number): void {
    const recent = this.#trackedOf(this.#options.get(group))?.recent
    if (recent !== undefined) this.#memory.evictUpTo(recent, position)
  }

  /** Adds the changes that an earlier process has saved. */
  restoreRecent(replica: Replica, copy: RecentChangesCopy): void {
    const recent = this.#trackedOf(replica)?.recent
    if (recent === undefined) return
    const { compactedUpTo } = recent
    recent.prepend(copy)
    this.#memory.releaseRestored(recent, compactedUpTo)
    this.#memory.evict()
  }

  onOpened(replica: Replica): void {
    this.#forget(replica)
    const { state } = replica
    const openedAt = state.counter
    const recent = new RecentChanges(openedAt)
    state.listener = (change, isCreated) => {
      // The rest of a chunked write that began earlier is of no use, or among the saved changes.
      if (change.position > openedAt) this.#add(recent, change, state.stamps.ofChange)
      if (replica.isLeader)
        for (const listener of this.listeners) listener(replica, change, isCreated)
    }
    this.#memory.add(recent)
    const seen = { term: state.applied.term, configurationIndex: state.configurationIndex }
    const progress = { matchedUpTo: replica.position, turnover: 0 }
    const source = { replica, memory: recent, pageEnds: new Map() }
    this.#tracked.set(replica, { recent, source, state, ...progress, ...seen })
  }

  /**
   * Changes are evicted only after `onApplied`, but a small entry can touch any number of large
   * values. Those beyond the node's limit, which could not all stay anyway, are not kept at all.
   */
  #add(recent: RecentChanges, change: KeyChange, stamp: Stamp): void {
    const bytes = change.record?.length ?? 0
    if (bytes < LARGE_WRITE_BYTES) return recent.add(change, stamp)
    this.#unmatchedBytes += bytes
    const bytesMax = Math.max(COMMAND_BYTES_MAX, this.#options.limits.nodeRecentBytesMax)
    if (this.#unmatchedBytes <= bytesMax) recent.add(change, stamp)
    else recent.addKeyOnly(change, stamp)
  }

  /** Redirects the pending watches of a removed replica. */
  onClosed(replica: Replica): void {
    this.#forget(replica)
    this.#completeAll(replica.group)
  }

  #forget(replica: Replica): void {
    const tracked = this.#tracked.get(replica)
    if (tracked === undefined) return
    tracked.state.listener = undefined
    this.#memory.remove(tracked.recent)
    this.#tracked.delete(replica)
  }

  /** Called after entries or a snapshot are applied, with all replicas that they have advanced. */
  onApplied(replicas: ReadonlySet<Replica>): void {
    this.#unmatchedBytes = 0
    const replaced: GroupId[] = []
    for (const replica of replicas) if (this.#followSnapshot(replica)) replaced.push(replica.group)
    for (const group of replaced) this.#completeAll(group)
    for (const replica of replicas) this.#match(replica)
    for (const waiting of this.#probes) {
      if (this.#isSatisfiedProbe(waiting.request)) this.#complete(waiting)
    }
    this.#memory.evict()
  }

  /** Forgets the recent changes and returns true if a snapshot has replaced the replica's state. */
  #followSnapshot(replica: Replica): boolean {
    const tracked = this.#tracked.get(replica)
    if (tracked === undefined || tracked.state === replica.state) return false
    probe('replication: a snapshot resets a watch history')
    this.onOpened(replica)
    return true
  }

  #trackedOf(replica: Replica | undefined): TrackedReplica | undefined {
    const tracked = replica && this.#tracked.get(replica)
    return tracked?.state === replica?.state ? tracked : undefined
  }

  /**
   * Ends the polls that are now waiting after at most SHORT_HOLD_MS, so that their clients get
   * recent positions. A client with an old position could not fail over to a replica that has
   * evicted it.
   */
  refresh(): void {
    this.#refreshedAt = this.#options.clock.monotonic()
    this.#turnover = 0
    for (const tracked of this.#tracked.values()) tracked.turnover = 0
  }

  handle(body: Uint8Array, responder: Responder): void {
    const request = decodeOrReject(body, decodeWatchQuery, responder)
    if (request !== undefined) this.poll(request, responder)
  }

  /** Replies as soon as there is something to report, or after `holdMs`. */
  poll(request: WatchQuery, responder: Responder): void {
    this.#options.onPoll()
    if (this.#limiter.waiting >= POLLS_MAX) responder.respond(tooManyWatches())
    else this.#runInTime(responder, () => this.#examine(request, responder))
  }

  /** Call a few times a second; `now` is monotonic. */
  tick(now: number): void {
    this.#encoder.tick()
    if (this.#waiting.size === 0) return
    const unserved = new Set<GroupId>()
    for (const replica of this.#tracked.keys()) {
      // Skip a replica that has no state yet, because no poll can be waiting on it.
      if (replica.state.applied.index === 0) continue
      if (!replica.hasState || this.#isStale(replica)) unserved.add(replica.group)
    }
    for (const waiting of [...this.#waiting]) {
      if (waiting.responder.isExpired(now)) this.#remove(waiting)
      else if (this.#isDue(waiting, unserved, now)) this.#complete(waiting)
    }
  }

  #runInTime(responder: Responder, task: () => void): void {
    this.#limiter.run(() => {
      if (!responder.isExpired(this.#options.clock.monotonic())) task()
    })
  }

  #isDue(waiting: PendingWatch, unserved: ReadonlySet<GroupId>, now: number): boolean {
    const { until, requestedAt, request } = waiting
    if (now >= until) return true
    if (now < requestedAt + SHORT_HOLD_MS) return false
    if (requestedAt <= this.#refreshedAt) return true
    return unserved.size > 0 && request.positions.some(({ group }) => unserved.has(group))
  }

  #examine(request: WatchQuery, responder: Responder): void {
    if (request.history?.blocks) return this.#examineBlocks(request, responder)
    const reply = new WatchReply(request, this.#replyDeps, responder.historyRate)
    const refusal = reply.throttle()
    if (refusal !== undefined) return responder.respond(beyondRate(refusal))
    reply.read()
    const isClosed = this.#close(request)
    const isReady =
      reply.isPartial ||
      reply.pages.some(isReportable) ||
      this.#isSatisfiedProbe(request) ||
      isClosed
    if (request.holdMs === 0 || isReady) this.#respondWhenRead(responder, reply)
    else this.#wait(request, responder)
  }

  #examineBlocks(query: WatchQuery, responder: Responder): void {
    const pages = readBlockPages(query, this.#replyDeps)
    if (this.#close(query) || query.holdMs === 0 || pages.some(isReportable))
      return this.#respond(responder, pages)
    const positions = query.positions.map(({ group }) => {
      return { group, after: this.#options.get(group)?.position ?? 0 }
    })
    this.#wait({ ...query, positions }, responder, query)
  }

  /** Returns whether the poll asks for a closed stamp that all its groups have. */
  #close(request: WatchQuery): boolean {
    const closeUpTo = request.history?.closeUpTo ?? 0
    const unclosed = this.#unclosed(request)
    // Idle logs must also advance while a busy one keeps every poll from waiting.
    for (const replica of unclosed) replica.closeUpTo(closeUpTo, NO_WAITER)
    return closeUpTo > 0 && unclosed.length === 0
  }

  /**
   * Whether the query only validates its positions (`bytesMax` is 0) and can be answered now. It
   * must wait if a position is ahead of the local replica, which may be lagging.
   */
  #isSatisfiedProbe({ bytesMax, positions }: WatchQuery): boolean {
    if (bytesMax > 0) return false
    let isReached = true
    for (const { group, after } of positions) {
      const replica = this.#options.get(group)
      if (replica === undefined || after <= replica.state.counter) continue
      isReached = false
      replica.staleness.needsRefresh = true
    }
    return isReached
  }

  #wait(request: WatchQuery, responder: Responder, blockQuery?: WatchQuery): void {
    const isFull =
      this.#waiting.size >= POLLS_MAX ||
      this.#watchedGroups + request.positions.length > WATCHED_GROUPS_MAX
    if (isFull) return responder.respond(tooManyWatches())
    const requestedAt = this.#options.clock.monotonic()
    const until = requestedAt + Math.min(request.holdMs, LONG_HOLD_MS)
    const tracked = request.positions.map(({ group }) => this.#trackedOf(this.#options.get(group)))
    const waiting = {
      span: request.span,
      request,
      blockQuery,
      tracked,
      responder,
      requestedAt,
      until,
      hasEnded: false
    }
    this.#waiting.add(waiting)
    if (request.bytesMax === 0) this.#probes.add(waiting)
    this.#watchedGroups += request.positions.length
    if (request.history?.closeUpTo) this.#completeWhenClosed(waiting, request.history.closeUpTo)
  }

  #unclosed({ history, positions }: WatchQuery): readonly Replica[] {
    if (!history?.closeUpTo) return []
    return positions
      .flatMap(({ group }) => this.#options.get(group) ?? [])
      .filter(
        ({ state, closedStamp }) => state.history.isRecording && closedStamp < history.closeUpTo
      )
  }

  /** Waits for one replica at a time, because each waiter is examined after each entry. */
  #completeWhenClosed(waiting: PendingWatch, stamp: Stamp): void {
    const [replica] = this.#unclosed(waiting.request)
    if (replica === undefined) return this.#complete(waiting)
    replica.closeUpTo(stamp, {
      isExpired: () => waiting.hasEnded,
      onClosed: () => this.#completeWhenClosed(waiting, stamp)
    })
  }

  /** Returns false if the poll is no longer waiting. */
  #remove(waiting: PendingWatch): boolean {
    if (!this.#waiting.delete(waiting)) return false
    waiting.hasEnded = true
    this.#probes.delete(waiting)
    this.#watchedGroups -= waiting.request.positions.length
    return true
  }

  /** Compares the new changes with the waiting polls. Only then may they be evicted. */
  #match(replica: Replica): void {
    const tracked = this.#trackedOf(replica)
    if (tracked === undefined) return
    if (this.#waiting.size > 0) {
      this.#refreshIfDue(replica, tracked)
      this.#completeChanged(replica, tracked)
    }
    tracked.matchedUpTo = replica.position
    tracked.term = tracked.state.applied.term
    tracked.configurationIndex = tracked.state.configurationIndex
    this.#memory.release(tracked.recent, tracked.matchedUpTo)
  }

  /**
   * Answers the polls whose key range contains one of the group's latest changes. If the history
   * lacks any of those, it answers all polls of the group, so that none skips a change.
   */
  #completeChanged({ group, position }: Replica, tracked: TrackedReplica): void {
    const { recent, state, matchedUpTo } = tracked
    const hasGap = matchedUpTo < Math.min(position, recent.evictedUpTo)
    if (hasGap || state.restores.hasBegunSince(matchedUpTo, ALL_KEYS)) {
      this.#completeAll(group)
      return
    }
    for (const { change } of recent.after(matchedUpTo, position)) {
      for (const waiting of this.#waiting.overlapping(changedKey(change))) {
        const { bytesMax, positions } = waiting.request
        const isNew = positions.some((one) => one.group === group && one.after < change.position)
        if (isNew && bytesMax > 0) this.#complete(waiting)
      }
    }
  }

  #completeAll(group: GroupId): void {
    for (const waiting of [...this.#waiting]) {
      if (waiting.request.positions.some((one) => one.group === group)) this.#complete(waiting)
    }
  }

  /**
   * Calls `refresh` once enough recent changes have been replaced. Also calls it after a change of
   * leader or members, which often means that a restart or snapshot has cleared a replica's recent
   * changes.
   */
  #refreshIfDue({ position }: Replica, tracked: TrackedReplica): void {
    const { recentChangesMax, recentBytesMax } = this.#options.limits
    const { recent, state, term, configurationIndex } = tracked
    const bytes = this.#memory.addedBytes(recent)
    const commands = position - tracked.matchedUpTo
    tracked.turnover += Math.max(bytes / recentBytesMax, commands / recentChangesMax)
    this.#turnover += bytes / this.#memory.bytesMax
    const isSame = state.applied.term === term && state.configurationIndex === configurationIndex
    if (!isSame || Math.max(tracked.turnover, this.#turnover) >= TURNOVER_MAX) this.refresh()
  }

  /**
   * Whether position `after` does not exist yet: the replica is up to date, but its counter is
   * still below `after`.
   */
  #isAhead(group: GroupId, after: number, requestedAt: number): boolean {
    const replica = this.#options.get(group)
    if (replica === undefined || after <= replica.state.counter) return false
    return replica.staleness.currentAt >= requestedAt
  }

  /** Ends the wait now. The reply may follow in a later turn, and then includes later changes. */
  #complete(waiting: PendingWatch): void {
    if (!this.#remove(waiting)) return
    const { request, blockQuery, tracked, responder, requestedAt } = waiting
    const skipTo = request.positions.map(({ after }, i) =>
      request.bytesMax === 0 ? after : Math.max(after, tracked[i]?.matchedUpTo ?? 0)
    )
    this.#runInTime(responder, () => {
      if (blockQuery) return this.#respond(responder, readBlockPages(blockQuery, this.#replyDeps))
      const reply = new WatchReply(request, this.#replyDeps, responder.historyRate).read(skipTo)
      this.#respondWhenRead(responder, reply, (page, i) => {
        const { group, after } = request.positions[i] as GroupPosition
        if (this.#isAhead(group, after, requestedAt)) return { ...page, verdict: 'ahead' }
        // If a failed page still advances the position, report `ok`, so that the client keeps that
        // progress. Its next poll gets the failure.
        return page.verdict !== 'ok' && page.upTo > after ? { ...page, verdict: 'ok' } : page
      })
    })
  }

  #respondWhenRead(
    responder: Responder,
    reply: WatchReply,
    amend: (page: WatchPage, index: number) => WatchPage = (page) => page
  ): void {
    if (reply.isFinished) return this.#respond(responder, reply.pages.map(amend))
    this.#runInTime(responder, () => {
      reply.readOn()
      this.#respondWhenRead(responder, reply, amend)
    })
  }

  #respond(responder: Responder, pages: readonly WatchPage[]): void {
    let bytes = 64
    for (const { changes } of pages) {
      this.counts.delivered += changes.length
      bytes += 32
      for (const change of changes) bytes += bytesOfChange(change) + 32
    }
    this.#limiter.spend(bytes / POLL_COST.bytes)
    responder.respond(ok(0, this.#encoder.encode(pages, bytes)))
  }

  #sourceOf(group: GroupId): ReturnType<ReplyDeps['sourceOf']> {
    const source = this.#trackedOf(this.#options.get(group))?.source
    if (!source?.replica.hasState) return 'elsewhere'
    return this.#isStale(source.replica) ? 'stale' : source
  }

  #isStale({ staleness, raft, log }: Replica): boolean {
    const now = this.#options.clock.monotonic()
    // A staler replica may be missing changes, and does not serve watches.
    if (now - staleness.currentAt <= DEAD_LINK_MS * this.#options.links.slowdown) return false
    staleness.needsRefresh = true
    // A group's only voter is never stale once it has applied an entry of its term.
    return !(log.isCurrent && raft.isQuorum(() => false))
  }
}

function tooManyWatches(): ReplyContent {
  const message =
    `too many watches are waiting on this node; the maximum is ${POLLS_MAX} requests or ` +
    `${WATCHED_GROUPS_MAX} watched partitions`
  return rejected('overloaded', message, { waitMs: QUICK_RETRY_MS })
}

function beyondRate({ code, message, retryAfterMs: waitMs = 0 }: Failure): ReplyContent {
  return rejected(code, message, { waitMs, applied: ONLY_THIS_REQUEST })
}

function isReportable({ verdict, changes }: WatchPage): boolean {
  return verdict !== 'ok' || changes.length > 0
}
