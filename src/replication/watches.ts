import type { Clock } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { KeySpan } from '../protocol/scan.ts'
import {
  decodeWatchQuery,
  encodeWatchResponse,
  type GroupPosition,
  isWithin,
  type WatchedChange,
  type WatchPage,
  type WatchQuery
} from '../protocol/watch.ts'
import { changedKey, changedRecord, type KeyChange } from '../state/keys.ts'
import type { StateMachine } from '../state/state-machine.ts'
import { decodeOrReject, ok, type Responder, rejected } from './commands.ts'
import type { Replica } from './replica.ts'
import { History, type HistoryEntry } from './watch-history.ts'

const WAITING_MAX = 10_000
/** The maximum number of watched groups, summed over all pending watches. */
const WATCHED_GROUPS_MAX = 200_000
const HOLD_MS_MAX = 10_000
/** Caps the page size that a client may request. */
const PAGE_BYTES_MAX = 256 * 1024
/** Limits the work per request to a few milliseconds. */
const SCANNED_CHANGES_MAX = 20_000
/** A replica that is staler than this may be missing changes and does not serve watches. */
const STALE_MS = 5_000
/**
 * The fraction of a group's watch history that is evicted in one step when all histories together
 * exceed `nodeHistoryBytesMax`.
 */
const EVICTED_RATIO = 1 / 8
const NONE: readonly WatchedChange[] = []
const RETRY_MS = 500

interface WatchesOptions {
  readonly clock: Clock
  readonly limits: HistoryLimits
  readonly get: (group: GroupId) => Replica | undefined
}

interface WatchedGroup extends GroupPosition {
  /**
   * The position up to which the history has been searched, starting at `after`, without finding a
   * change to a watched key.
   */
  upTo: number
}

/** A long poll whose range has not changed yet. */
interface PendingWatch {
  readonly request: WatchQuery
  readonly responder: Responder
  readonly groups: ReadonlyMap<GroupId, WatchedGroup>
  readonly requestedAt: number
  readonly until: number
}

interface ReplicaHistory {
  readonly history: History
  readonly state: StateMachine
  /** This history's contribution to `Watches.#bytes`. */
  countedBytes: number
}

interface Budget {
  bytes: number
  changes: number
}

export interface HistoryLimits {
  /** `historyChangesMax` and `historyBytesMax` apply per group. */
  readonly historyChangesMax: number
  readonly historyBytesMax: number
  readonly nodeHistoryBytesMax: number
}

/**
 * Serves watches as long polls. Each request carries the client's positions, so the node keeps no
 * state between requests, and a lost or repeated reply does no harm.
 */
export class Watches {
  /** Called while an entry is applied, for each change on any replica. It must not write. */
  onChange: ((replica: Replica, change: KeyChange) => void) | undefined
  /**
   * `delivered` counts the changes sent to watchers. `compacted` counts the requested positions
   * that were no longer in the history.
   */
  readonly counts = { delivered: 0, compacted: 0 }
  readonly #options: WatchesOptions
  readonly #histories = new Map<Replica, ReplicaHistory>()
  readonly #waiting = new Set<PendingWatch>()
  readonly #byGroup = new Map<GroupId, Set<PendingWatch>>()
  #watchedGroups = 0
  #bytes = 0

  constructor(options: WatchesOptions) {
    this.#options = options
  }

  get waiting(): number {
    return this.#waiting.size
  }

  get historySize(): { readonly changes: number; readonly bytes: number } {
    let changes = 0
    for (const { history } of this.#histories.values()) changes += history.count
    return { changes, bytes: this.#bytes }
  }

  onOpened(replica: Replica): void {
    const { state } = replica
    const history = new History(state.counter)
    state.listener = (change) => {
      history.add(change)
      this.onChange?.(replica, change)
    }
    this.#bytes -= this.#histories.get(replica)?.countedBytes ?? 0
    this.#histories.set(replica, { history, state, countedBytes: 0 })
  }

  /** Redirects the pending watches of a removed replica. */
  onClosed(replica: Replica): void {
    const tracked = this.#histories.get(replica)
    if (tracked === undefined) return
    tracked.state.listener = undefined
    this.#bytes -= tracked.countedBytes
    this.#histories.delete(replica)
    for (const waiting of this.#byGroup.get(replica.group) ?? []) {
      this.#complete(waiting, this.#pages(waiting.request))
    }
  }

  /** Called after entries or a snapshot are applied. */
  onApplied(replica: Replica): void {
    const tracked = this.#histories.get(replica)
    if (tracked === undefined) return
    if (tracked.state !== replica.state) {
      probe('replication: a snapshot resets a watch history')
      tracked.state.listener = undefined
      this.onOpened(replica)
    }
    for (const waiting of this.#byGroup.get(replica.group) ?? [])
      this.#checkForChanges(waiting, replica)
    const current = this.#histories.get(replica)
    if (current !== undefined) this.#shrink(current)
  }

  handle(body: Uint8Array, responder: Responder): void {
    const request = decodeOrReject(body, decodeWatchQuery, responder)
    if (request !== undefined) this.poll(request, responder)
  }

  /** Replies as soon as there is something to report, or after `holdMs`. */
  poll(request: WatchQuery, responder: Responder): void {
    const pages = this.#pages(request)
    if (request.holdMs === 0 || pages.some(isReportable) || this.#isSatisfiedProbe(request)) {
      this.#respond(responder, pages)
      return
    }
    const { length } = request.positions
    if (this.#waiting.size >= WAITING_MAX || this.#watchedGroups + length > WATCHED_GROUPS_MAX) {
      const message =
        `too many watches wait on this node; the maximum is ${WAITING_MAX} requests or ` +
        `${WATCHED_GROUPS_MAX} watched partitions`
      responder.respond(rejected('overloaded', message, { waitMs: RETRY_MS }))
      return
    }
    this.#wait(request, responder, pages)
  }

  /** Call a few times a second; `now` is monotonic. */
  tick(now: number): void {
    for (const waiting of this.#waiting) {
      if (waiting.responder.isExpired(now)) this.#remove(waiting)
      else if (now >= waiting.until) this.#complete(waiting, this.#emptyPages(waiting))
    }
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

  #wait(request: WatchQuery, responder: Responder, pages: readonly WatchPage[]): void {
    const requestedAt = this.#options.clock.monotonic()
    const groups = new Map<GroupId, WatchedGroup>()
    for (const [i, { group, after }] of request.positions.entries()) {
      groups.set(group, { group, after, upTo: pages[i]?.upTo ?? after })
    }
    const until = requestedAt + Math.min(request.holdMs, HOLD_MS_MAX)
    const waiting = { request, responder, groups, requestedAt, until }
    this.#waiting.add(waiting)
    this.#watchedGroups += groups.size
    for (const group of groups.keys()) {
      const others = this.#byGroup.get(group)
      if (others === undefined) this.#byGroup.set(group, new Set([waiting]))
      else others.add(waiting)
    }
  }

  #remove(waiting: PendingWatch): void {
    this.#waiting.delete(waiting)
    this.#watchedGroups -= waiting.groups.size
    for (const group of waiting.groups.keys()) {
      const others = this.#byGroup.get(group)
      others?.delete(waiting)
      if (others?.size === 0) this.#byGroup.delete(group)
    }
  }

  #checkForChanges(waiting: PendingWatch, replica: Replica): void {
    const watched = waiting.groups.get(replica.group)
    if (watched === undefined) return
    const { span, bytesMax } = waiting.request
    const budget = { bytes: Math.min(bytesMax, PAGE_BYTES_MAX), changes: SCANNED_CHANGES_MAX }
    const page = this.#page({ group: watched.group, after: watched.upTo }, span, budget)
    if (!isReportable(page)) {
      watched.upTo = page.upTo
      if (this.#isSatisfiedProbe(waiting.request))
        this.#complete(waiting, this.#emptyPages(waiting))
      return
    }
    const others = this.#emptyPages(waiting).filter(({ group }) => group !== replica.group)
    this.#complete(waiting, [page, ...others])
  }

  #emptyPages({ groups, requestedAt }: PendingWatch): readonly WatchPage[] {
    const pages: WatchPage[] = []
    for (const { group, after, upTo } of groups.values()) {
      const verdict = this.#isAhead(group, after, requestedAt) ? 'ahead' : 'ok'
      pages.push({ group, verdict, upTo, applied: 0, changes: NONE })
    }
    return pages
  }

  /**
   * Whether position `after` does not exist yet: the replica is up to date, but its counter is
   * still below `after`.
   */
  #isAhead(group: GroupId, after: number, requestedAt: number): boolean {
    const replica = this.#options.get(group)
    if (replica === undefined || after <= replica.state.counter) return false
    return replica.staleness.currentAt(replica.state.applied.index) >= requestedAt
  }

  #complete(waiting: PendingWatch, pages: readonly WatchPage[]): void {
    this.#remove(waiting)
    this.#respond(waiting.responder, pages)
  }

  #respond(responder: Responder, pages: readonly WatchPage[]): void {
    let bytes = 64
    for (const { changes } of pages) {
      this.counts.delivered += changes.length
      bytes += 32
      for (const { key, value } of changes) bytes += key.length + (value?.length ?? 0) + 24
    }
    responder.respond(ok(0, encodeWatchResponse(pages, bytes)))
  }

  /** Returns one page per group in request order, or fewer if the budget runs out. */
  #pages({ span, bytesMax, positions }: WatchQuery): readonly WatchPage[] {
    const budget = { bytes: Math.min(bytesMax, PAGE_BYTES_MAX), changes: SCANNED_CHANGES_MAX }
    const pages: WatchPage[] = []
    for (const watched of positions) {
      if (bytesMax > 0 && isSpent(budget)) break
      pages.push(this.#page(watched, span, budget))
    }
    return pages
  }

  #page(watched: GroupPosition, span: KeySpan, budget: Budget): WatchPage {
    const { group, after } = watched
    const replica = this.#options.get(group)
    const tracked = replica === undefined ? undefined : this.#histories.get(replica)
    const emptyPage = (verdict: WatchPage['verdict']): WatchPage => {
      return { group, verdict, upTo: after, applied: 0, changes: NONE }
    }
    if (replica === undefined || tracked === undefined) return emptyPage('elsewhere')
    if (!replica.isReadable) return emptyPage('elsewhere')
    const { history, state } = tracked
    // `stale` takes priority over `compacted`, because another replica may still have the changes.
    if (this.#isStale(replica)) return emptyPage('stale')
    if (after < history.compactedUpTo) {
      this.counts.compacted++
      return emptyPage('compacted')
    }
    // A request that only validates its positions (`bytesMax` is 0) returns no changes.
    if (isSpent(budget)) return emptyPage('ok')
    const upTo = Math.max(after, state.counter)
    const result = changesIn(history.after(after), { span, upTo, budget })
    const applied = result.changes.length === 0 ? 0 : state.applied.index
    return { group, verdict: 'ok', applied, ...result }
  }

  #isStale({ staleness, state, raft }: Replica): boolean {
    const currentAt = staleness.currentAt(state.applied.index)
    const now = this.#options.clock.monotonic()
    if (now - currentAt <= STALE_MS) return false
    staleness.needsRefresh = true
    const { status } = raft
    // A group's only voter is never stale once it has committed an entry in its term.
    return !(status.committedInTerm && raft.isQuorum(() => false))
  }

  #shrink(tracked: ReplicaHistory): void {
    const { historyBytesMax, nodeHistoryBytesMax } = this.#options.limits
    this.#evict(tracked, historyBytesMax)
    if (this.#bytes <= nodeHistoryBytesMax) return
    // Evict more than necessary, so that this runs rarely.
    const targetBytes = nodeHistoryBytesMax * (1 - EVICTED_RATIO)
    for (let before = 0; this.#bytes > targetBytes && before !== this.#bytes; ) {
      before = this.#bytes
      // This may free nothing, because each history always keeps the changes of its last command.
      for (const one of [...this.#histories.values()].sort(
        (a, b) => b.countedBytes - a.countedBytes
      )) {
        if (this.#bytes > targetBytes)
          this.#evict(one, Math.floor(one.countedBytes * (1 - EVICTED_RATIO)))
      }
    }
  }

  #evict(tracked: ReplicaHistory, bytesMax: number): void {
    const { history } = tracked
    history.shrink(this.#options.limits.historyChangesMax, bytesMax)
    this.#bytes += history.bytes - tracked.countedBytes
    tracked.countedBytes = history.bytes
  }
}

function isSpent({ bytes, changes }: Budget): boolean {
  return bytes <= 0 || changes <= 0
}

function isReportable({ verdict, changes }: WatchPage): boolean {
  return verdict !== 'ok' || changes.length > 0
}

/** Collects changes until `budget` is spent, but never splits the changes of one command. */
function changesIn(
  entries: Iterable<HistoryEntry>,
  { span, upTo, budget }: { readonly span: KeySpan; readonly upTo: number; readonly budget: Budget }
): Pick<WatchPage, 'upTo' | 'changes'> {
  const changes: WatchedChange[] = []
  let last = 0
  for (const { change, ordinal } of entries) {
    if (change.position !== last && isSpent(budget)) {
      return { upTo: last, changes }
    }
    last = change.position
    budget.changes--
    const key = changedKey(change)
    if (!isWithin(key, span)) continue
    const result = toWatchedChange(change, key, ordinal)
    budget.bytes -= key.length + (result.value?.length ?? 0) + 16
    changes.push(result)
  }
  return { upTo, changes }
}

function toWatchedChange(change: KeyChange, key: Uint8Array, ordinal: number): WatchedChange {
  const { position, revision, expired } = change
  const record = changedRecord(change)
  const result = { position, ordinal, key, revision, value: record?.value, expired }
  return record?.attributes === undefined ? result : { ...result, attributes: record.attributes }
}
