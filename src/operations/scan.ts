import type { Cancel } from '../platform/clock.ts'
import { compareBytes, equalBytes } from '../protocol/bytes.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import type { GroupId } from '../protocol/ids.ts'
import { SCAN_ENTRIES_MAX } from '../protocol/limits.ts'
import type { ObservedExpiry } from '../protocol/read.ts'
import type { Consistency } from '../protocol/request.ts'
import { type KeySpan, keyAfter, type ScanEntry } from '../protocol/scan.ts'
import type { CallOperation, CallOutcome, MinApplied, ObservedGroup } from '../routing/types.ts'
import type { CallContext } from './call-context.ts'

/** The buffer size for all groups together. Pages in flight can double the memory use. */
const PREFETCH_BYTES = 4 * 1024 * 1024
const PAGE_BYTES_MIN = 8 * 1024
const PAGE_BYTES_MAX = 256 * 1024
/** The first pages are small, because many scans stop early. */
const FIRST_PAGE_ENTRIES = 64
const PAGE_GROWTH = 4

/** The limit on rounds of requests per page. Unevenly spread keys can require several rounds. */
const ROUNDS_MAX = 4
/** After this many rounds of requests that find no key, an empty page is returned. */
const EMPTY_ROUNDS_MAX = 1_000

export const PAGES_IN_FLIGHT_MAX = 128
/** Used when an overloaded node gives no retry time. */
const OVERLOADED_RETRY_MS = 100

export interface ScanQuery {
  readonly groups: readonly GroupId[]
  readonly span: KeySpan
  readonly reverse: boolean
  readonly keysOnly: boolean
  /** The maximum number of entries; undefined for no limit. */
  readonly limit: number | undefined
  readonly consistency: Consistency
  readonly minApplied?: ReadonlyMap<GroupId, MinApplied>
}

export interface StreamOptions {
  /** The timeout of each page request. */
  readonly timeoutMs: number
  /** The deadline of the whole scan, on the monotonic clock. */
  readonly deadline?: number
  readonly trace?: string
}

/** An empty batch marks the end of the scan. */
export type ScanBatch =
  | { readonly ok: true; readonly entries: readonly ScanEntry[] }
  | { readonly ok: false; readonly failure: Failure }

interface StreamSource {
  readonly group: GroupId
  entries: readonly ScanEntry[]
  rest: KeySpan | undefined
  /** Set while a page request is in flight. */
  cancel: Cancel | undefined
  entriesMax: number
}

interface MergeSource {
  /** The entries fetched so far, in scan order. */
  readonly entries: readonly ScanEntry[]
  /** The span that remains to be read; undefined at the end. */
  readonly rest: KeySpan | undefined
}

/**
 * How far the scan has read in all groups.
 * - `at`: every group has been read up to `bound`.
 * - `end`: every group has been read completely.
 * - `stuck`: not known yet, because a reverse scan without an end key awaits its first pages.
 */
type Frontier =
  | { readonly type: 'end' | 'stuck' }
  | { readonly type: 'at'; readonly bound: Uint8Array }

interface ScannedGroup extends ObservedGroup {
  readonly observedExpiry?: ObservedExpiry | undefined
}

/** One page across all groups. The entries of each group come from one point in time. */
export type MergedPage =
  | {
      readonly ok: true
      readonly entries: readonly ScanEntry[]
      /** The span that remains to be read; undefined at the end. */
      readonly rest: KeySpan | undefined
      readonly groups: readonly ScannedGroup[]
      readonly stalenessMs: number
    }
  | { readonly ok: false; readonly failure: Failure }

interface PageSource {
  readonly group: GroupId
  entries: readonly ScanEntry[]
  rest: KeySpan | undefined
  entriesMax: number
  observed: ScannedGroup | undefined
  stalenessMs: number
  cancel: Cancel
}

export type ScanContext = Pick<CallContext, 'call' | 'clock' | 'timers'>

interface PageOptions {
  readonly deadline: number
  readonly trace?: string | undefined
}

export function pageBytesOf(groups: number): number {
  const share = Math.floor(PREFETCH_BYTES / Math.max(1, groups))
  return Math.min(PAGE_BYTES_MAX, Math.max(PAGE_BYTES_MIN, share))
}

/**
 * How many entries to request from each group so that one round probably yields the first `limit`
 * entries. Keys are hashed, so the mean plus four standard deviations is almost always enough.
 */
export function entriesFor(limit: number, groups: number): number {
  const share = limit / Math.max(1, groups)
  const maximum = Math.ceil(share + 4 * Math.sqrt(share)) + 8
  return Math.min(SCAN_ENTRIES_MAX, limit, maximum)
}

/** Merges the keys of all groups in order, prefetching at most one page per group. */
export class ScanStream {
  readonly #context: ScanContext
  readonly #query: ScanQuery
  readonly #options: StreamOptions
  readonly #sources: readonly StreamSource[]
  readonly #pageBytes: number
  #remaining: number
  #inFlight = 0
  #failure: Failure | undefined
  /** The highest applied index read from each group. */
  readonly observed = new Map<GroupId, number>()
  #onBatch: ((batch: ScanBatch) => void) | undefined
  #isDone = false

  constructor(context: ScanContext, query: ScanQuery, options: StreamOptions) {
    const { groups, span, limit } = query
    this.#context = context
    this.#query = query
    this.#options = options
    this.#remaining = limit ?? Number.POSITIVE_INFINITY
    this.#pageBytes = pageBytesOf(groups.length)
    const entriesMax = limit === undefined ? FIRST_PAGE_ENTRIES : entriesFor(limit, groups.length)
    this.#sources = groups.map((group) => {
      return { group, entries: [], rest: span, cancel: undefined, entriesMax }
    })
  }

  /** The previous call must have completed. */
  next(done: (batch: ScanBatch) => void): void {
    this.#onBatch = done
    this.#advance()
  }

  stop(): void {
    this.#isDone = true
    for (const source of this.#sources) {
      source.cancel?.()
      source.cancel = undefined
      source.entries = []
    }
  }

  #advance(): void {
    const entries = this.#isDone ? [] : this.#take()
    const isDone = this.#isDone
    if (!isDone) this.#prefetch()
    if (this.#onBatch === undefined) return
    if (entries.length > 0) this.#deliver({ ok: true, entries })
    else if (this.#failure !== undefined) this.#deliver({ ok: false, failure: this.#failure })
    else if (this.#isDone) this.#deliver({ ok: true, entries: [] })
  }

  #deliver(batch: ScanBatch): void {
    const done = this.#onBatch
    this.#onBatch = undefined
    done?.(batch)
  }

  /**
   * Removes and returns the buffered entries up to the key that all groups have reached. Returns no
   * entries if no call of `next` is pending.
   */
  #take(): readonly ScanEntry[] {
    if (this.#onBatch === undefined) return []
    const { reverse } = this.#query
    const frontier = frontierOf(this.#sources, reverse)
    if (frontier.type === 'stuck') return []
    const bound = frontier.type === 'at' ? frontier.bound : undefined
    const all: ScanEntry[] = []
    for (const source of this.#sources) {
      const count = countBefore(source.entries, bound, reverse)
      if (count === 0) continue
      for (const entry of source.entries.slice(0, count)) all.push(entry)
      source.entries = source.entries.slice(count)
    }
    const merged = sortEntries(all, reverse).slice(0, this.#remaining)
    this.#remaining -= merged.length
    if (this.#remaining === 0 || frontier.type === 'end') this.stop()
    return merged
  }

  #prefetch(): void {
    if (this.#failure !== undefined) return
    let buffered = 0
    for (const { entries } of this.#sources) buffered += entries.length
    const isEnough = buffered >= this.#remaining
    const { reverse } = this.#query
    const frontier = frontierOf(this.#sources, reverse)
    for (const source of this.#sources) {
      if (this.#isDone || this.#inFlight >= PAGES_IN_FLIGHT_MAX) return
      if (source.rest === undefined || source.cancel !== undefined) continue
      // With enough entries buffered, fetch only from the groups that are furthest behind.
      const isNeeded = isEnough
        ? isAt(boundOf(source.rest, reverse), frontier)
        : bytesOf(source.entries) < this.#pageBytes
      if (!isNeeded) continue
      this.#fetchPage(source, source.rest, this.#deadline())
    }
  }

  #deadline(): number {
    const { timeoutMs, deadline = Number.POSITIVE_INFINITY } = this.#options
    return Math.min(deadline, this.#context.clock.monotonic() + timeoutMs)
  }

  #fetchPage(source: StreamSource, rest: KeySpan, deadline: number): void {
    const { reverse, keysOnly, consistency, minApplied } = this.#query
    const { group, entriesMax } = source
    const scan = { ...rest, reverse, keysOnly, entriesMax, bytesMax: this.#pageBytes }
    const session = minApplied === undefined ? {} : { minApplied }
    const operation = { kind: 'scan', group, scan, consistency, ...session } as const
    const { trace } = this.#options
    let hasCompleted = false
    this.#inFlight++
    source.cancel = () => {}
    const cancel = fetchPage(this.#context, operation, { deadline, trace }, (outcome) => {
      hasCompleted = true
      this.#inFlight--
      source.cancel = undefined
      if (!this.#isDone) this.#onOutcome(source, rest, outcome)
    })
    if (!hasCompleted) source.cancel = cancel
  }

  #onOutcome(source: StreamSource, rest: KeySpan, outcome: CallOutcome): void {
    if (!outcome.ok) this.#fail(outcome.failure)
    else if (outcome.kind !== 'scan') {
      this.#fail(failure('internal', `unexpected reply to a scan: ${outcome.kind}`))
    } else {
      const { entries, next } = outcome.page
      const { group, applied } = outcome
      this.observed.set(group, Math.max(applied, this.observed.get(group) ?? 0))
      source.entries = source.entries.length === 0 ? entries : [...source.entries, ...entries]
      source.rest = restAfter(rest, next, this.#query.reverse)
      source.entriesMax = Math.min(SCAN_ENTRIES_MAX, source.entriesMax * PAGE_GROWTH)
    }
    this.#advance()
  }

  #fail(failed: Failure): void {
    this.#failure ??= failed
    this.stop()
  }
}

function isAt(bound: Uint8Array | undefined, frontier: Frontier): boolean {
  if (frontier.type !== 'at') return bound === undefined
  return bound !== undefined && equalBytes(bound, frontier.bound)
}

function bytesOf(entries: readonly ScanEntry[]): number {
  let bytes = 0
  for (const { key, value } of entries) bytes += key.length + value.length
  return bytes
}

/**
 * The bound at which the scan of `rest` begins. Undefined for a reverse scan without an upper
 * bound.
 */
function boundOf(rest: KeySpan, reverse: boolean): Uint8Array | undefined {
  return reverse ? rest.end : rest.start
}

function isBefore(key: Uint8Array, bound: Uint8Array, reverse: boolean): boolean {
  return reverse ? compareBytes(key, bound) >= 0 : compareBytes(key, bound) < 0
}

function frontierOf(sources: Iterable<MergeSource>, reverse: boolean): Frontier {
  let least: Uint8Array | undefined
  for (const { rest } of sources) {
    if (rest === undefined) continue
    const bound = boundOf(rest, reverse)
    if (bound === undefined) return { type: 'stuck' }
    if (least === undefined || isFurther(least, bound, reverse)) least = bound
  }
  return least === undefined ? { type: 'end' } : { type: 'at', bound: least }
}

function isFurther(one: Uint8Array, other: Uint8Array, reverse: boolean): boolean {
  const order = compareBytes(one, other)
  return reverse ? order < 0 : order > 0
}

/** Counts the entries before `bound` in scan order. Without a `bound`, counts all entries. */
function countBefore(
  entries: readonly ScanEntry[],
  bound: Uint8Array | undefined,
  reverse: boolean
): number {
  if (bound === undefined) return entries.length
  let low = 0
  let high = entries.length
  while (low < high) {
    const middle = (low + high) >> 1
    if (isBefore((entries[middle] as ScanEntry).key, bound, reverse)) low = middle + 1
    else high = middle
  }
  return low
}

function sortEntries(entries: ScanEntry[], reverse: boolean): readonly ScanEntry[] {
  const sign = reverse ? -1 : 1
  return entries.sort((a, b) => sign * compareBytes(a.key, b.key))
}

function restAfter(
  span: KeySpan,
  next: Uint8Array | undefined,
  reverse: boolean
): KeySpan | undefined {
  if (next === undefined) return undefined
  return reverse ? { start: span.start, end: next } : { start: next, end: span.end }
}

export function scanPage(
  context: ScanContext,
  query: ScanQuery & { readonly limit: number },
  options: StreamOptions,
  done: (page: MergedPage) => void
): Cancel {
  const reader = new PageReader(context, query, { options, done })
  reader.start()
  return () => reader.fail(failure('timeout', 'the call was cancelled'))
}

class PageReader {
  readonly #context: ScanContext
  readonly #query: ScanQuery & { readonly limit: number }
  readonly #options: StreamOptions
  readonly #done: (page: MergedPage) => void
  readonly #deadline: number
  readonly #sources: readonly PageSource[]
  #span: KeySpan
  /** The sources that remain to be fetched, in reverse order. */
  #queue: PageSource[] = []
  #inFlight = 0
  #isCalling = false
  #rounds = 0
  #emptyRounds = 0
  #isDone = false

  constructor(
    context: ScanContext,
    query: ScanQuery & { readonly limit: number },
    request: { readonly options: StreamOptions; readonly done: (page: MergedPage) => void }
  ) {
    const { groups, span, limit } = query
    this.#context = context
    this.#query = query
    this.#options = request.options
    this.#done = request.done
    this.#deadline = context.clock.monotonic() + request.options.timeoutMs
    this.#span = span
    const entriesMax = entriesFor(limit, groups.length)
    const empty = { entries: [], rest: span, observed: undefined, stalenessMs: 0 } as const
    this.#sources = groups.map((group) => ({ group, ...empty, entriesMax, cancel: () => {} }))
  }

  start(): void {
    if (this.#sources.length === 0) this.#merge()
    else this.#fetchPages(this.#sources)
  }

  fail(failed: Failure): void {
    if (this.#isDone) return
    this.#isDone = true
    for (const { cancel } of this.#sources) cancel()
    this.#done({ ok: false, failure: failed })
  }

  /**
   * Fetches a page from each source's group. A repeated fetch starts again at the beginning of the
   * range, so that all entries of a group come from one read.
   */
  #fetchPages(sources: readonly PageSource[]): void {
    this.#queue = [...sources].reverse()
    this.#advance()
  }

  /** Fetches the queued pages with limited concurrency, and merges them when all have arrived. */
  #advance(): void {
    // Avoids recursion when a page arrives synchronously.
    if (this.#isCalling) return
    this.#isCalling = true
    while (!this.#isDone && this.#inFlight < PAGES_IN_FLIGHT_MAX) {
      const source = this.#queue.pop()
      if (source === undefined) break
      this.#fetchPage(source)
    }
    this.#isCalling = false
    if (!this.#isDone && this.#inFlight === 0) this.#merge()
  }

  #fetchPage(source: PageSource): void {
    const { reverse, keysOnly, consistency, minApplied, groups } = this.#query
    const { group, entriesMax } = source
    const bytesMax = pageBytesOf(groups.length)
    const scan = { ...this.#span, reverse, keysOnly, entriesMax, bytesMax }
    const session = minApplied === undefined ? {} : { minApplied }
    const operation = { kind: 'scan', group, scan, consistency, ...session } as const
    const options = { deadline: this.#deadline, trace: this.#options.trace }
    let hasCompleted = false
    this.#inFlight++
    const cancel = fetchPage(this.#context, operation, options, (outcome) => {
      hasCompleted = true
      this.#inFlight--
      source.cancel = () => {}
      if (!this.#isDone) this.#onOutcome(source, outcome)
    })
    if (!hasCompleted) source.cancel = cancel
  }

  #onOutcome(source: PageSource, outcome: CallOutcome): void {
    if (!outcome.ok) {
      this.fail(outcome.failure)
      return
    }
    if (outcome.kind !== 'scan') {
      this.fail(failure('internal', `unexpected reply to a scan: ${outcome.kind}`))
      return
    }
    const { page, group, applied, observedExpiry, stalenessMs } = outcome
    source.entries = page.entries
    source.rest = restAfter(this.#span, page.next, this.#query.reverse)
    source.observed = { group, applied, observedExpiry }
    source.stalenessMs = Math.max(source.stalenessMs, stalenessMs)
    this.#advance()
  }

  #merge(): void {
    const { reverse, limit } = this.#query
    const frontier = frontierOf(this.#sources, reverse)
    const bound = frontier.type === 'at' ? frontier.bound : undefined
    const all: ScanEntry[] = []
    if (frontier.type !== 'stuck') {
      for (const { entries } of this.#sources) {
        for (const entry of entries.slice(0, countBefore(entries, bound, reverse))) all.push(entry)
      }
    }
    const isShort = all.length < limit && frontier.type !== 'end'
    if (isShort && this.#fetchMore(bound, all.length)) return
    const entries = sortEntries(all, reverse).slice(0, limit)
    const isTruncated = entries.length < all.length
    const rest = isTruncated ? restAt(all[limit], this.#span, reverse) : this.#restFrom(bound)
    this.#isDone = true
    const groups = this.#sources.flatMap(({ observed }) => observed ?? [])
    const stalenessMs = Math.max(0, ...this.#sources.map((source) => source.stalenessMs))
    this.#done({ ok: true, entries, rest, groups, stalenessMs })
  }

  #restFrom(bound: Uint8Array | undefined): KeySpan | undefined {
    if (this.#sources.every(({ rest }) => rest === undefined)) return undefined
    return restAfter(this.#span, bound, this.#query.reverse) ?? this.#span
  }

  /** Returns false if the limit on rounds is reached, or if fetching again would not help. */
  #fetchMore(bound: Uint8Array | undefined, count: number): boolean {
    const { reverse, limit } = this.#query
    if (count === 0) {
      // No group has a key before `bound`, so start the next round there.
      if (++this.#emptyRounds > EMPTY_ROUNDS_MAX) return false
      this.#span = this.#restFrom(bound) ?? this.#span
      this.#fetchPages(this.#sources)
      return true
    }
    if (++this.#rounds >= ROUNDS_MAX) return false
    const maximum = Math.min(limit, SCAN_ENTRIES_MAX)
    const lagging = this.#sources.filter((source) => {
      const at = source.rest === undefined ? undefined : boundOf(source.rest, reverse)
      const isLast = at !== undefined && bound !== undefined && equalBytes(at, bound)
      // Asking for more entries helps only if the previous page stopped at `entriesMax`.
      return isLast && source.entries.length >= source.entriesMax && source.entriesMax < maximum
    })
    if (lagging.length === 0) return false
    for (const source of lagging) source.entriesMax = maximum
    this.#fetchPages(lagging)
    return true
  }
}

function restAt(
  entry: ScanEntry | undefined,
  span: KeySpan,
  reverse: boolean
): KeySpan | undefined {
  if (entry === undefined) return undefined
  return restAfter(span, reverse ? keyAfter(entry.key) : entry.key, reverse)
}

/**
 * Fetches one page of one group, retrying after `overloaded` until the deadline. `done` is not
 * called after cancellation.
 */
function fetchPage(
  context: ScanContext,
  operation: Extract<CallOperation, { readonly kind: 'scan' }>,
  { deadline, trace }: PageOptions,
  done: (outcome: CallOutcome) => void
): Cancel {
  let cancel: Cancel = () => {}
  let isDone = false
  const end = (outcome: CallOutcome): void => {
    if (isDone) return
    isDone = true
    done(outcome)
  }
  const call = (): void => {
    const timeoutMs = Math.max(1, deadline - context.clock.monotonic())
    const options = { timeoutMs, ...(trace === undefined ? {} : { trace }) }
    let hasCompleted = false
    const cancelCall = context.call(operation, options, (outcome) => {
      hasCompleted = true
      const waitMs = retryAfter(outcome)
      const isLate = waitMs === undefined || context.clock.monotonic() + waitMs >= deadline
      if (isDone || isLate) end(outcome)
      else cancel = context.timers.after(waitMs, call)
    })
    if (!hasCompleted) cancel = cancelCall
  }
  call()
  return () => {
    isDone = true
    cancel()
  }
}

function retryAfter(outcome: CallOutcome): number | undefined {
  if (outcome.ok || outcome.failure.code !== 'overloaded') return undefined
  return outcome.failure.retryAfterMs ?? OVERLOADED_RETRY_MS
}
