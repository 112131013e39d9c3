import type { Clock } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import { Malformed } from '../protocol/bytes.ts'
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
import { ok, type Responder, rejected } from './commands.ts'
import type { Replica } from './replica.ts'

export interface WatchesOptions {
  readonly clock: Clock
  readonly limits: HistoryLimits
  readonly get: (group: GroupId) => Replica | undefined
}

/** What is known of one group of a question that waits. */
interface WatchedGroup extends GroupPosition {
  /** Nothing in the range changed behind `after`, up to here. */
  upTo: number
}

/** A question without an answer: nothing changed in its range so far. */
interface PendingWatch {
  readonly request: WatchQuery
  readonly responder: Responder
  readonly groups: ReadonlyMap<GroupId, WatchedGroup>
  readonly requestedAt: number
  readonly until: number
}

interface ReplicaHistory {
  readonly history: History
  /** Whose changes they are. */
  readonly state: StateMachine
  /** Its bytes, as they are part of the sum. */
  countedBytes: number
}

const WAITING_MAX = 10_000
/** Groups that those who wait ask for. */
const WATCHED_GROUPS_MAX = 200_000
const HOLD_MS_MAX = 10_000
/** An answer ends where it is this large, even if more was asked for. */
const PAGE_BYTES_MAX = 256 * 1024
/** Changes that one question looks through at once: some milliseconds. */
const SCANNED_CHANGES_MAX = 20_000
/** A replica that heard from no leader for so long may be the last to know. */
const STALE_MS = 5_000
/** When a node remembers too much, the group that has most gives this share of it. */
const EVICTED_RATIO = 1 / 8
const NONE: readonly WatchedChange[] = []
const RETRY_MS = 500

/** How much of an answer there is. */
interface Budget {
  bytes: number
  changes: number
}

/** Tells those who ask what changed in the replicas of a node (docs/watch.md). */
export class Watches {
  /** Changes told, and questions refused because too little is remembered. */
  readonly counts = { delivered: 0, compacted: 0 }
  readonly #options: WatchesOptions
  readonly #histories = new Map<Replica, ReplicaHistory>()
  /** In the order of `until`, as far as all hold for as long. */
  readonly #waiting = new Set<PendingWatch>()
  readonly #byGroup = new Map<GroupId, Set<PendingWatch>>()
  #watchedGroups = 0
  /** Of all histories. */
  #bytes = 0

  constructor(options: WatchesOptions) {
    this.#options = options
  }

  /** Questions that wait. */
  get waiting(): number {
    return this.#waiting.size
  }

  /** What all histories of the node hold. */
  get historySize(): { readonly changes: number; readonly bytes: number } {
    let changes = 0
    for (const { history } of this.#histories.values()) changes += history.count
    return { changes, bytes: this.#bytes }
  }

  /** From here on what `replica` applies is remembered. */
  onOpened(replica: Replica): void {
    const { state } = replica
    const history = new History(state.counter)
    state.listener = (change) => history.add(change)
    this.#bytes -= this.#histories.get(replica)?.countedBytes ?? 0
    this.#histories.set(replica, { history, state, countedBytes: 0 })
  }

  /** `replica` is here no more: who waits for it asks somebody else. */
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

  /** `replica` applied more, or has got another state. */
  onApplied(replica: Replica): void {
    const tracked = this.#histories.get(replica)
    if (tracked === undefined) return
    if (tracked.state !== replica.state) {
      probe('partition: a history ends where a snapshot was put in')
      tracked.state.listener = undefined
      this.onOpened(replica)
    }
    for (const waiting of this.#byGroup.get(replica.group) ?? [])
      this.#checkForChanges(waiting, replica)
    const now = this.#histories.get(replica)
    if (now !== undefined) this.#shrink(now)
  }

  /** An encoded question. */
  handle(body: Uint8Array, responder: Responder): void {
    let request: WatchQuery
    try {
      request = decodeWatchQuery(body)
    } catch (error) {
      if (!(error instanceof Malformed)) throw error
      responder.respond(rejected('invalid_argument', error.message))
      return
    }
    this.poll(request, responder)
  }

  /** Answers at once if there is anything to tell, and else when there is, or its time is over. */
  poll(request: WatchQuery, responder: Responder): void {
    const pages = this.#pages(request)
    if (request.holdMs === 0 || pages.some(isReportable) || this.#isSatisfiedProbe(request)) {
      this.#respond(responder, pages)
      return
    }
    const { length } = request.positions
    if (this.#waiting.size >= WAITING_MAX || this.#watchedGroups + length > WATCHED_GROUPS_MAX) {
      const message = 'too many watches wait at this node. Ask another one, or later'
      responder.respond(rejected('overloaded', message, { waitMs: RETRY_MS }))
      return
    }
    this.#wait(request, responder, pages)
  }

  /** Lets go of those whose time is over. Call it a few times a second; `now` is monotonic. */
  tick(now: number): void {
    for (const waiting of this.#waiting) {
      if (waiting.responder.isExpired(now)) this.#remove(waiting)
      else if (now >= waiting.until) this.#complete(waiting, this.#emptyPages(waiting))
    }
  }

  /**
   * It is only asked whether it can be told how each group goes on. Where a replica has not come as
   * far yet as somebody says that he was told, it may be behind, or he was told of something else.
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

  /** Whether what `replica` applied since is of interest to who waits. */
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

  /** Of those in whose range nothing has happened. */
  #emptyPages({ groups, requestedAt }: PendingWatch): readonly WatchPage[] {
    const pages: WatchPage[] = []
    for (const { group, after, upTo } of groups.values()) {
      const verdict = this.#isAhead(group, after, requestedAt) ? 'ahead' : 'ok'
      pages.push({ group, verdict, upTo, applied: 0, changes: NONE })
    }
    return pages
  }

  /** The state has all that was committed when `after` was shown here: it can be of none of it. */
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

  /** Of each place, in their order; fewer if the answer is full before. */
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
    // Also where it forgot: another may remember, and only wait for the same leader.
    if (this.#isStale(replica)) return emptyPage('stale')
    if (after < history.compactedUpTo) {
      this.counts.compacted++
      return emptyPage('compacted')
    }
    // It is only asked whether it can be told.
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
    // Nobody else could have committed anything.
    return !(status.committedInTerm && raft.isQuorum(() => false))
  }

  #shrink(tracked: ReplicaHistory): void {
    const { historyBytesMax, nodeHistoryBytesMax } = this.#options.limits
    this.#evict(tracked, historyBytesMax)
    if (this.#bytes <= nodeHistoryBytesMax) return
    // More than is needed, so that it is seldom.
    const targetBytes = nodeHistoryBytesMax * (1 - EVICTED_RATIO)
    for (let before = 0; this.#bytes > targetBytes && before !== this.#bytes; ) {
      before = this.#bytes
      // One that holds its last command and no more gives nothing.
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

/** Something to tell at once. */
function isReportable({ verdict, changes }: WatchPage): boolean {
  return verdict !== 'ok' || changes.length > 0
}

/** Whole commands, until `budget` is spent. */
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

export interface HistoryLimits {
  /** Of one group. */
  readonly historyChangesMax: number
  readonly historyBytesMax: number
  /** Of all groups of a node. */
  readonly nodeHistoryBytesMax: number
}

/** One change, and where it stands among those of its command. */
export interface HistoryEntry {
  readonly change: KeyChange
  readonly ordinal: number
}

/** What an entry takes beside the bytes of its key and record: four objects, by a heap snapshot. */
const ENTRY_BYTES = 290
/** The array is made anew once so many entries at its beginning are gone. */
const EVICTED_ENTRIES_MIN = 1_024

/**
 * The last changes of one group as they were applied here, in memory: what watches are told. Those
 * of one command go together.
 */
export class History {
  /** Positions rise. Those before `#first` are gone. */
  #entries: (HistoryEntry | undefined)[] = []
  #first = 0
  #bytes = 0
  /** All that changed behind it is here. */
  #compactedUpTo: number

  /** `floor`: the position the state stands at. */
  constructor(compactedUpTo: number) {
    this.#compactedUpTo = compactedUpTo
  }

  get compactedUpTo(): number {
    return this.#compactedUpTo
  }

  /** Changes held. */
  get count(): number {
    return this.#entries.length - this.#first
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Requires: no position above that of `change` was added. */
  add(change: KeyChange): void {
    const last = this.#entries.at(-1)
    const ordinal = last?.change.position === change.position ? last.ordinal + 1 : 0
    this.#entries.push({ change, ordinal })
    this.#bytes += bytesOf(change)
  }

  /** The latest change; 0: there is none. */
  get latest(): number {
    return this.#entries.at(-1)?.change.position ?? 0
  }

  /** Those behind `position`, oldest first. Requires: `position` >= `floor`. */
  *after(position: number): Iterable<HistoryEntry> {
    for (let i = this.#find(position); i < this.#entries.length; i++) {
      yield this.#entries[i] as HistoryEntry
    }
  }

  /** Forgets the oldest commands until no more than this is left, or only the last one is. */
  shrink(changesMax: number, bytesMax: number): void {
    while (this.count > changesMax || this.#bytes > bytesMax) {
      if (this.#entries[this.#first]?.change.position === this.latest) break
      this.#evictOldest()
    }
    if (this.#first < EVICTED_ENTRIES_MIN || this.#first * 2 < this.#entries.length) return
    this.#entries = this.#entries.slice(this.#first)
    this.#first = 0
  }

  /** The oldest command with all its changes. */
  #evictOldest(): void {
    const { position } = (this.#entries[this.#first] as HistoryEntry).change
    this.#compactedUpTo = position
    for (;;) {
      const entry = this.#entries[this.#first]
      if (entry === undefined || entry.change.position !== position) return
      this.#bytes -= bytesOf(entry.change)
      this.#entries[this.#first++] = undefined
    }
  }

  /** The first entry behind `position`. */
  #find(position: number): number {
    let low = this.#first
    let high = this.#entries.length
    while (low < high) {
      const middle = (low + high) >>> 1
      if ((this.#entries[middle] as HistoryEntry).change.position > position) high = middle
      else low = middle + 1
    }
    return low
  }
}

function bytesOf({ rowKey, record }: KeyChange): number {
  return ENTRY_BYTES + rowKey.length + (record?.length ?? 0)
}
