import { indexOfFirst } from '../../../base/platform/binary-search.ts'
import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, suspend, Task } from '../../../base/platform/coroutine.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Failure, OrFailure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { SCAN_ENTRIES_MAX } from '../../../base/protocol/limits.ts'
import type { Consistency } from '../../../base/protocol/links/request.ts'
import type { Folders } from '../../../base/protocol/reads/merged-scan.ts'
import {
  type KeySpan,
  keyAfter,
  prefixedSpan,
  SCAN_HINTS_SINCE,
  type ScanEntry,
  type ScanPage,
  type ScanRequest
} from '../../../base/protocol/reads/scan.ts'
import type {
  CallOf,
  CallOutcome,
  CallResults,
  MergedSet,
  MinApplied,
  OnOutcome,
  RequestOptions,
  ScannedGroup
} from '../../routing/calls/types.ts'
import { groupsOutside } from '../../routing/merged-scans.ts'
import type { RequestRouter } from '../../routing/request-router.ts'
import type { CallContext } from '../call-context.ts'

/** The buffer size for all groups together. Pages in flight can double the memory use. */
const PREFETCH_BYTES = 4 * 1024 * 1024
const PAGE_BYTES_MIN = 8 * 1024
const PAGE_BYTES_MAX = 256 * 1024
/** The first pages are small, because many scans stop early. */
const FIRST_PAGE_ENTRIES = 64
const PAGE_GROWTH = 4
/**
 * Extra entries requested from each group beyond its share of the limit. A streaming scan needs
 * few, because it can fetch the group's next page.
 */
const STREAM_SPARE_ENTRIES = 2

/** The most entries of a merged page. The node looks all of them up in one turn. */
export const MERGED_LIMIT_MAX = 256
/**
 * A node looks up each entry of a merged page, which costs more than a step of an iterator. From
 * about this many entries on, an iterator for each group is cheaper.
 */
const MERGED_ENTRIES_MAX = 1_024
/** A short page counts as this many entries, which limits the round trips. */
const MERGED_PAGE_ENTRIES_MIN = MERGED_ENTRIES_MAX / 8

export const PAGES_IN_FLIGHT_MAX = 128

export interface ScanQuery {
  readonly groups: readonly GroupId[]
  readonly span: KeySpan
  readonly reverse: boolean
  readonly keysOnly: boolean
  /** The maximum number of entries; undefined for no limit. */
  readonly limit?: number | undefined
  readonly consistency: Consistency
  readonly minApplied?: ReadonlyMap<GroupId, MinApplied>
}

/**
 * One prefix of a scan with several prefixes. The scan reads the same key span under each prefix.
 */
export interface ScanPrefix {
  readonly bytes: Uint8Array
  readonly groups: readonly GroupId[]
}

export interface StreamQuery extends ScanQuery {
  /**
   * Prefixes to scan instead of `groups`. The span and the returned keys are relative to each
   * prefix. Equal keys are returned in the order of this list.
   */
  readonly prefixes?: readonly ScanPrefix[] | undefined
  /** As in ScanRequest. */
  readonly marksLeases?: boolean
  /** See `ScanRequest.isRaw`. */
  readonly isRaw?: boolean
  /** See `Request.holder`. */
  readonly holder?: number | undefined
  /** As in MergedScanRequest. Pages that no node merges have all keys. */
  readonly folders?: Folders | undefined
  /**
   * Reads only the first page of each group. The scan then has one batch, which may be empty, and
   * `ScanStream.rest` says where it ends.
   */
  readonly isOneRound?: boolean
  /** Lets nodes leave the records of a long scan unread; see `ScanRequest.areKeysEnough`. */
  readonly areKeysEnough?: boolean
  /** Lets nodes count keys rather than send them. `ScanStream.omitted` is their number. */
  readonly isCountEnough?: boolean
  /** Gets the applied indexes at which each page was read. */
  readonly onRead?: (groups: readonly ScannedGroup[], reply: CallResults[ScanKind]) => void
}

export interface StreamEntry extends ScanEntry {
  readonly prefix?: ScanPrefix | undefined
}

export interface StreamOptions {
  /** The timeout of each page request. */
  readonly timeoutMs: number
  /** The deadline of the whole scan, on the monotonic clock. */
  readonly deadline?: number
  /** See `RequestOptions.isPatient`. */
  readonly isPatient?: boolean | undefined
  readonly trace?: string
}

/** An empty batch marks the end of the scan. */
export type ScanBatch = OrFailure<{ readonly entries: readonly StreamEntry[] }>

/** One group, or several whose pages a node merges. */
interface StreamSource {
  readonly prefix: ScanPrefix | undefined
  readonly groups: readonly GroupId[]
  readonly set: MergedSet | undefined
  /** How many more entries may come from merged pages. */
  readonly mergedEntriesLeft: number
  /** What has been fetched and not taken, in scan order. */
  entries: readonly ScanEntry[]
  /** The span that remains to be read; undefined at the end. */
  rest: KeySpan | undefined
  /** Set while a page request is in flight. */
  fetch: Task | undefined
  entriesMax: number
}

type SourceGroups = Pick<StreamSource, 'prefix' | 'groups' | 'mergedEntriesLeft'>

interface PageSize {
  /** How many entries the scan still needs from all groups together. */
  readonly wanted: number
  /** The fewest entries to request in a merged page. */
  readonly min: number
}

type ScanKind = 'scan' | 'merged-scan'

interface PageContext<Kind extends ScanKind> extends Pick<CallContext, 'clock' | 'timers'> {
  readonly call: (scan: CallOf<Kind>, options: RequestOptions, done: OnOutcome<Kind>) => Cancel
}

export interface ScanContext extends PageContext<'scan'> {
  /** Without it, the scan uses no format that needs a new cluster version. */
  readonly map?: ClusterMap | undefined
  /** What each buffered entry counts for besides its key and value. Default: 0. */
  readonly entryBytes?: () => number
  /** Lets nodes merge the pages of short scans, and the first pages of those without a limit. */
  readonly merging?:
    | (PageContext<'merged-scan'> & Pick<RequestRouter, 'mergeableGroups'>)
    | undefined
}

export function pageBytesOf(groups: number): number {
  const share = Math.floor(PREFETCH_BYTES / Math.max(1, groups))
  return Math.min(PAGE_BYTES_MAX, Math.max(PAGE_BYTES_MIN, share))
}

/**
 * How many entries to request from each group so that one round probably yields the first `limit`
 * entries. Keys are hashed, so the mean plus four standard deviations is almost always enough.
 */
export function entriesFor(limit: number, groups: number, spare = 8): number {
  const share = limit / Math.max(1, groups)
  const maximum = Math.ceil(share + 4 * Math.sqrt(share)) + spare
  return Math.min(SCAN_ENTRIES_MAX, limit, maximum)
}

/**
 * How many of the first `limit` entries a fraction of the groups has at most, in 999 of 1,000
 * scans.
 */
function entriesOfPart(limit: number, fraction: number): number {
  const mean = limit * fraction
  return Math.min(limit, Math.ceil(mean + 3 * Math.sqrt(mean * (1 - fraction))) + 1)
}

/** Merges the keys of all groups in order, prefetching at most one page per source. */
export class ScanStream {
  readonly #context: ScanContext
  readonly #query: StreamQuery
  readonly #options: StreamOptions
  /** In the order of their prefixes. */
  #sources: readonly StreamSource[]
  /** Counts a group once for each prefix, as do `#inFlight` and `#pagesReceived`. */
  readonly #groupCount: number
  readonly #pageBytes: number
  #remaining: number
  #inFlight = 0
  #pagesReceived = 0
  #failure: Failure | undefined
  #onBatch: ((batch: ScanBatch) => void) | undefined
  #isDone = false
  #isStepping = false
  #isStepDue = false
  /** After the batch of `isOneRound`: the span that remains to be read; undefined at the end. */
  rest: KeySpan | undefined
  omitted = 0

  constructor(context: ScanContext, query: StreamQuery, options: StreamOptions) {
    const { span, limit, prefixes = [undefined] } = query
    this.#context = context
    this.#query = query
    this.#options = options
    this.#remaining = limit ?? Number.POSITIVE_INFINITY
    this.#groupCount = 0
    for (const prefix of prefixes) this.#groupCount += (prefix ?? query).groups.length
    this.#pageBytes = pageBytesOf(this.#groupCount)
    // Without a limit, the range itself may be short.
    const mergedEntriesLeft = (limit ?? 0) <= MERGED_ENTRIES_MAX ? MERGED_ENTRIES_MAX : 0
    const size = { wanted: this.#remaining, min: 1 }
    this.#sources = prefixes.flatMap((prefix) =>
      this.#sourcesOf({ prefix, groups: (prefix ?? query).groups, mergedEntriesLeft }, span, size)
    )
  }

  /** Divides `groups` by the nodes that serve them now. */
  #sourcesOf(
    { prefix, groups, mergedEntriesLeft }: SourceGroups,
    rest: KeySpan,
    { wanted, min }: PageSize
  ): StreamSource[] {
    const { limit, folders, isOneRound } = this.#query
    const mayMerge = mergedEntriesLeft > 0 && (groups.length > 1 || folders !== undefined)
    const sets =
      (mayMerge && this.#context.merging?.mergeableGroups({ ...this.#query, groups })) || []
    const sourceOf = (
      own: readonly GroupId[],
      set: MergedSet | undefined,
      entriesMax: number
    ): StreamSource => ({
      prefix,
      groups: own,
      set,
      mergedEntriesLeft,
      entries: [],
      rest,
      fetch: undefined,
      entriesMax
    })
    const sources = sets.map((set) => {
      const own = set.groups.map(({ group }) => group)
      const part = entriesOfPart(Math.min(MERGED_LIMIT_MAX, wanted), own.length / this.#groupCount)
      return sourceOf(own, set, Math.min(MERGED_LIMIT_MAX, Math.max(min, part)))
    })
    const entriesMax =
      limit === undefined
        ? FIRST_PAGE_ENTRIES
        : entriesFor(wanted, this.#groupCount, isOneRound ? undefined : STREAM_SPARE_ENTRIES)
    for (const group of groupsOutside(sets, groups))
      sources.push(sourceOf([group], undefined, entriesMax))
    return sources
  }

  /** Passes the next batch to `done`. Do not call it again before that batch has arrived. */
  next(done: (batch: ScanBatch) => void): void {
    this.#onBatch = done
    this.#advance()
  }

  /** Like `next`. Cancelling the wait stops the scan. */
  read(): Coroutine<ScanBatch> {
    return suspend((done) => {
      this.next(done)
      return () => this.stop()
    })
  }

  stop(): void {
    this.#isDone = true
    for (const source of this.#sources) {
      source.fetch?.cancel()
      source.entries = []
    }
  }

  /**
   * A page may arrive, or `next` be called, during a step. A nested step would then overtake the
   * entries that the outer one has taken, so it runs afterwards.
   */
  #advance(): void {
    this.#isStepDue = true
    if (this.#isStepping) return
    this.#isStepping = true
    while (this.#isStepDue) {
      this.#isStepDue = false
      this.#step()
    }
    this.#isStepping = false
  }

  #step(): void {
    const entries = this.#isDone ? [] : this.#take()
    if (!this.#isDone) this.#prefetch()
    const done = this.#onBatch
    if (done === undefined || (entries.length === 0 && !this.#isDone)) return
    this.#onBatch = undefined
    const failed = entries.length === 0 ? this.#failure : undefined
    done(failed === undefined ? { ok: true, entries } : { ok: false, failure: failed })
  }

  /**
   * Removes and returns the buffered entries up to the key that all groups have reached. Returns no
   * entries if no call of `next` is pending.
   */
  #take(): readonly ScanEntry[] {
    const { span, reverse, isOneRound } = this.#query
    if (this.#onBatch === undefined || (isOneRound && this.#awaitedPages > 0)) return []
    const frontier = frontierOf(this.#sources, reverse)
    const all: ScanEntry[] = []
    for (const source of this.#sources) {
      const count = countBefore(source.entries, frontier, reverse)
      if (count === 0) continue
      for (const entry of source.entries.slice(0, count)) all.push(entry)
      source.entries = source.entries.slice(count)
    }
    if (this.#sources.length > 1)
      all.sort((a, b) => (reverse ? -1 : 1) * compareBytes(a.key, b.key))
    const merged = all.slice(0, this.#remaining)
    this.#remaining -= merged.length
    if (isOneRound) {
      const key = all[merged.length]?.key
      this.rest = key ? restAfter(span, reverse ? keyAfter(key) : key, reverse) : frontier
    }
    if (isOneRound || this.#remaining === 0 || frontier === undefined) this.stop()
    return merged
  }

  #prefetch(): void {
    let expected = 0
    for (const { entries, fetch, entriesMax } of this.#sources) {
      expected += entries.length + (fetch === undefined ? 0 : entriesMax)
    }
    const isEnough = expected >= this.#remaining
    const entryBytes = this.#context.entryBytes?.()
    const { span, reverse, isOneRound } = this.#query
    const frontier = frontierOf(this.#sources, reverse)
    for (const source of this.#sources) {
      // A single round asks all nodes at once, since it sends each of them only one merged request.
      const isLimited = !isOneRound || source.set === undefined
      if (this.#isDone || (isLimited && this.#inFlight >= PAGES_IN_FLIGHT_MAX)) return
      if (isOneRound && source.rest !== span) continue
      if (source.rest === undefined || source.fetch !== undefined) continue
      if (source.set !== undefined && 2 * source.entries.length >= source.entriesMax) continue
      // With enough entries buffered or requested, fetch only from the groups that are furthest
      // behind.
      const isNeeded = isEnough
        ? !isFurther(source.rest, frontier ?? source.rest, reverse)
        : bytesOf(source.entries, entryBytes) < this.#pageBytes
      if (!isNeeded) continue
      source.fetch = new Task(this.#fetch(source, source.rest))
      source.fetch.start()
    }
  }

  *#fetch(source: StreamSource, rest: KeySpan): Coroutine {
    this.#inFlight += source.groups.length
    const outcome = yield* this.#request(source, rest)
    this.#inFlight -= source.groups.length
    source.fetch = undefined
    if (!outcome.ok) {
      this.#failure = outcome.failure
      this.stop()
    } else if (outcome.kind === 'scan') this.#addPage(source, rest, outcome)
    else this.#addMergedPage(source, rest, outcome)
    // No entry can be returned before all first pages have arrived. Until then a step only requests
    // more of them, and since it visits every source, it waits until it can request many.
    const awaited = this.#awaitedPages
    const hasRoom = awaited !== this.#inFlight && this.#inFlight <= PAGES_IN_FLIGHT_MAX / 2
    if (this.#isDone || awaited <= 0 || hasRoom) this.#advance()
  }

  #request(source: StreamSource, rest: KeySpan): Coroutine<CallOutcome<ScanKind>> {
    const { reverse, keysOnly, marksLeases, isRaw, consistency, minApplied, folders } = this.#query
    const { prefix, set, entriesMax } = source
    const read = { consistency, holder: this.#query.holder }
    const { start, end } = prefix === undefined ? rest : prefixedSpan(prefix.bytes, rest)
    const bytesMax = this.#pageBytes
    const scan = { start, end, reverse, keysOnly, marksLeases, isRaw, entriesMax, bytesMax }
    const { merging } = this.#context
    if (set !== undefined && merging !== undefined) {
      const share = entriesFor(entriesMax, set.groups.length, STREAM_SPARE_ENTRIES)
      const operation = { kind: 'merged-scan', ...set, scan, share, ...read, folders } as const
      return fetchPage<'merged-scan'>(merging, operation, this.#options)
    }
    const group = source.groups[0] as GroupId
    const session = minApplied === undefined ? {} : { minApplied }
    // Batch only the requests for first pages. Later pages are large, so each should be delivered
    // as soon as it is ready.
    const isFirst = rest === this.#query.span
    const batch = isFirst && this.#groupCount > 1 ? this : undefined
    const hinted = isFirst ? scan : this.#withHints(scan)
    const operation = { kind: 'scan', group, scan: hinted, batch, ...read, ...session } as const
    return fetchPage<'scan'>(this.#context, operation, this.#options)
  }

  /** Keys alone are so cheap to read that the cost of a request would dominate a small page. */
  #withHints(scan: ScanRequest): ScanRequest {
    const { areKeysEnough, isCountEnough } = this.#query
    if (!areKeysEnough || (this.#context.map?.clusterVersion ?? 0) < SCAN_HINTS_SINCE) return scan
    const bytesMax = isCountEnough ? PAGE_BYTES_MAX : scan.bytesMax
    return { ...scan, areKeysEnough, isCountEnough, entriesMax: SCAN_ENTRIES_MAX, bytesMax }
  }

  #addPage(source: StreamSource, rest: KeySpan, reply: CallResults[ScanKind]): void {
    const { page } = reply
    const groups = reply.kind === 'scan' ? [reply] : reply.groups
    const { entries, next } = withoutPrefix(page, source.prefix)
    this.#query.onRead?.(groups, reply)
    this.omitted += page.omitted ?? 0
    source.entries = source.entries.length === 0 ? entries : [...source.entries, ...entries]
    source.rest = restAfter(rest, next, this.#query.reverse)
    source.entriesMax = Math.min(SCAN_ENTRIES_MAX, source.entriesMax * PAGE_GROWTH)
    this.#pagesReceived += groups.length
  }

  /** Replaces `source`, because its groups may now be elsewhere, or be cheaper to read alone. */
  #addMergedPage(source: StreamSource, rest: KeySpan, reply: CallResults['merged-scan']): void {
    this.#addPage(source, rest, reply)
    const { page, groups, unserved } = reply
    const { prefix, entries, entriesMax } = source
    // In the usual case the scan ends with this page, and nothing needs to be planned.
    const isLast = this.#query.isOneRound || entries.length >= this.#remaining
    if (unserved.length === 0 && isLast) return
    const share = source.groups.length / (prefix ?? this.#query).groups.length
    const spent = Math.max(MERGED_PAGE_ENTRIES_MIN, page.entries.length / share)
    const mergedEntriesLeft = source.mergedEntriesLeft - spent
    const served = { prefix, groups: groups.map(({ group }) => group), mergedEntriesLeft }
    const wanted = Math.max(1, this.#remaining - entries.length)
    // Deleted or expired keys have filled an empty page, and more of them may follow.
    const size = {
      wanted,
      min: page.entries.length === 0 ? entriesMax : Math.min(wanted, entriesMax)
    }
    const successors = source.rest === undefined ? [] : this.#sourcesOf(served, source.rest, size)
    const [first = source, ...others] = successors
    first.entries = entries
    const alone = this.#sourcesOf({ prefix, groups: unserved, mergedEntriesLeft: 0 }, rest, {
      ...size,
      wanted: this.#remaining
    })
    if (first === source) source.rest = undefined
    this.#sources = this.#sources.flatMap((one) =>
      one === source ? [first, ...others, ...alone] : one
    )
  }

  /** The number of groups whose first page has not arrived, at least. */
  get #awaitedPages(): number {
    return this.#groupCount - this.#pagesReceived
  }
}

function withoutPrefix(page: ScanPage, prefix: ScanPrefix | undefined): ScanPage {
  if (prefix === undefined) return page
  const { length } = prefix.bytes
  const entries = page.entries.map(
    (entry): StreamEntry => ({ ...entry, key: entry.key.subarray(length), prefix })
  )
  return { entries, next: page.next?.subarray(length) }
}

function bytesOf(entries: readonly ScanEntry[], entryBytes = 0): number {
  let bytes = entries.length * entryBytes
  for (const { key, value } of entries) bytes += key.length + value.length
  return bytes
}

/** The rest of the source that is furthest behind. All keys before it have been read. */
function frontierOf(sources: readonly StreamSource[], reverse: boolean): KeySpan | undefined {
  let least: KeySpan | undefined
  for (const { rest } of sources)
    if (rest !== undefined && (least === undefined || isFurther(least, rest, reverse))) least = rest
  return least
}

/** Whether `one` begins after `other`, in scan order. */
function isFurther(one: KeySpan, other: KeySpan, reverse: boolean): boolean {
  if (!reverse) return compareBytes(one.start, other.start) > 0
  return one.end !== undefined && (other.end === undefined || compareBytes(one.end, other.end) < 0)
}

/** Counts the entries that precede `rest` in scan order. */
function countBefore(entries: readonly ScanEntry[], rest: KeySpan | undefined, reverse: boolean) {
  if (rest === undefined) return entries.length
  const { start, end } = rest
  if (!reverse) return indexOfFirst(entries, ({ key }) => compareBytes(key, start) >= 0)
  return end === undefined ? 0 : indexOfFirst(entries, ({ key }) => compareBytes(key, end) < 0)
}

export function restAfter(
  span: KeySpan,
  next: Uint8Array | undefined,
  reverse: boolean
): KeySpan | undefined {
  if (next === undefined) return undefined
  return reverse ? { start: span.start, end: next } : { start: next, end: span.end }
}

export function fetchPage<Kind extends ScanKind>(
  context: PageContext<Kind>,
  operation: CallOf<Kind>,
  { timeoutMs: pageMs, deadline = Number.POSITIVE_INFINITY, isPatient, trace }: StreamOptions
): Coroutine<CallOutcome<Kind>> {
  const timeoutMs = Math.max(1, Math.min(pageMs, deadline - context.clock.monotonic()))
  const options = { timeoutMs, queues: true, isPatient, ...(trace === undefined ? {} : { trace }) }
  return suspend((done) => context.call(operation, options, done))
}
