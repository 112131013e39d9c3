import type { Cancel } from '../platform/clock.ts'
import { compareBytes, equalBytes } from '../protocol/bytes.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import type { GroupId } from '../protocol/ids.ts'
import { SCAN_ENTRIES_MAX } from '../protocol/limits.ts'
import type { ObservedExpiry } from '../protocol/read.ts'
import type { Consistency } from '../protocol/request.ts'
import { type KeySpan, keyAfter, type ScanEntry } from '../protocol/scan.ts'
import type { CallOperation, CallOutcome, MinApplied, ObservedGroup } from '../routing/types.ts'
import type { CallContext } from './retry-loop.ts'

/** Which keys, of which groups, and how. */
export interface ScanQuery {
  readonly groups: readonly GroupId[]
  readonly span: KeySpan
  readonly reverse: boolean
  readonly keysOnly: boolean
  /** So many entries at most; undefined: all. */
  readonly limit: number | undefined
  readonly consistency: Consistency
  /** See CallOperation. */
  readonly minApplied?: ReadonlyMap<GroupId, MinApplied>
}

export interface StreamOptions {
  /** Of each page. */
  readonly timeoutMs: number
  /** Of the whole scan, on the monotonic clock; absent: it has none. */
  readonly deadline?: number
  readonly trace?: string
}

/** `entries` empty: the scan is over. */
export type ScanBatch =
  | { readonly ok: true; readonly entries: readonly ScanEntry[] }
  | { readonly ok: false; readonly failure: Failure }

interface StreamSource {
  readonly group: GroupId
  entries: readonly ScanEntry[]
  rest: KeySpan | undefined
  /** Gives up what it waits for; undefined: nothing. */
  cancel: Cancel | undefined
  /** Of its next page. */
  entriesMax: number
}

/** What is kept ahead of the reader, of all groups, twice over while pages are on their way. */
const PREFETCH_BYTES = 4 * 1024 * 1024
const PAGE_BYTES_MIN = 8 * 1024
const PAGE_BYTES_MAX = 256 * 1024
/** The first pages are small: many scans end with them. */
const FIRST_PAGE_ENTRIES = 64
const PAGE_GROWTH = 4

/** The size of pages, so that those of so many groups together take a bounded memory. */
export function pageBytesOf(groups: number): number {
  const share = Math.floor(PREFETCH_BYTES / Math.max(1, groups))
  return Math.min(PAGE_BYTES_MAX, Math.max(PAGE_BYTES_MIN, share))
}

/**
 * How many entries to ask each group for so that all together have the first `limit` of them, most
 * likely: keys are spread by a hash, so what one group has of them varies by the root of its share.
 */
export function entriesFor(limit: number, groups: number): number {
  const share = limit / Math.max(1, groups)
  const maximum = Math.ceil(share + 4 * Math.sqrt(share)) + 8
  return Math.min(SCAN_ENTRIES_MAX, limit, maximum)
}

/**
 * The keys of a span over all groups, merged in order. Reads ahead of who takes them: of each group
 * a page that came and one that is on its way, never more.
 */
export class ScanStream {
  readonly #context: ScanContext
  readonly #query: ScanQuery
  readonly #options: StreamOptions
  readonly #sources: readonly StreamSource[]
  readonly #pageBytes: number
  #remaining: number
  #inFlight = 0
  #failure: Failure | undefined
  /** Of each group that was read, how far it was then. */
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

  /** The next entries. Requires: the call before it was answered. */
  next(done: (batch: ScanBatch) => void): void {
    this.#onBatch = done
    this.#advance()
  }

  /** Asks for nothing more, and gives up what is on its way. Idempotent. */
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

  /** What has come from all groups; nothing while nobody waits for it. */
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
      // With enough at hand only those are asked that hold the others up.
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
      this.#fail(failure('internal', `a scan answered as ${outcome.kind}`))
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

/** What came of one group, and what is still to come. */
export interface MergeSource {
  /** In the order of the scan; all before `rest`. */
  readonly entries: readonly ScanEntry[]
  /** What was not looked at yet; undefined: nothing. */
  readonly rest: KeySpan | undefined
}

/** Where `rest` begins, in the order of the scan; undefined: at no key that could be named. */
export function boundOf(rest: KeySpan, reverse: boolean): Uint8Array | undefined {
  return reverse ? rest.end : rest.start
}

/** Whether `key` comes before `bound` in the order of the scan. */
export function isBefore(key: Uint8Array, bound: Uint8Array, reverse: boolean): boolean {
  return reverse ? compareBytes(key, bound) >= 0 : compareBytes(key, bound) < 0
}

/**
 * How far all groups have come. `at`: what lies before the bound has come from all of them. `end`:
 * everything has. `stuck`: of some group nothing has, and its span has no end to name.
 */
export type Frontier =
  | { readonly type: 'end' | 'stuck' }
  | { readonly type: 'at'; readonly bound: Uint8Array }

export function frontierOf(sources: Iterable<MergeSource>, reverse: boolean): Frontier {
  let least: Uint8Array | undefined
  for (const { rest } of sources) {
    if (rest === undefined) continue
    const bound = boundOf(rest, reverse)
    if (bound === undefined) return { type: 'stuck' }
    if (least === undefined || isFurther(least, bound, reverse)) least = bound
  }
  return least === undefined ? { type: 'end' } : { type: 'at', bound: least }
}

/** Whether `one` is further in the order of the scan than `other`. */
function isFurther(one: Uint8Array, other: Uint8Array, reverse: boolean): boolean {
  const order = compareBytes(one, other)
  return reverse ? order < 0 : order > 0
}

/** How many of `entries` come before `bound`; undefined: all do. */
export function countBefore(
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

/** Runs of several groups as one. */
export function sortEntries(entries: ScanEntry[], reverse: boolean): readonly ScanEntry[] {
  const sign = reverse ? -1 : 1
  return entries.sort((a, b) => sign * compareBytes(a.key, b.key))
}

/** What is left of `span` for the next page. */
export function restAfter(
  span: KeySpan,
  next: Uint8Array | undefined,
  reverse: boolean
): KeySpan | undefined {
  if (next === undefined) return undefined
  return reverse ? { start: span.start, end: next } : { start: next, end: span.end }
}

/** A moment of a group that a page shows. */
export interface ScannedGroup extends ObservedGroup {
  readonly observedExpiry?: ObservedExpiry | undefined
}

/** One page over all groups: what it shows of each stood there at one moment. */
export type MergedPage =
  | {
      readonly ok: true
      readonly entries: readonly ScanEntry[]
      /** What was not looked at; undefined: nothing. */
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
  /** Gives up what it waits for. */
  cancel: Cancel
}

/** Where keys are spread unevenly, those groups that hold a page up are asked for more. */
const ROUNDS_MAX = 4
/** A page without any key is read on, for as many keys as that. */
const EMPTY_ROUNDS_MAX = 1_000

/** Reads the first `limit` keys of a span, or fewer. `done` is called once. */
export function scanPage(
  context: ScanContext,
  query: ScanQuery & { readonly limit: number },
  options: StreamOptions,
  done: (page: MergedPage) => void
): Cancel {
  const reader = new PageReader(context, query, { options, done })
  reader.start()
  return () => reader.fail(failure('timeout', 'its caller stopped waiting'))
}

class PageReader {
  readonly #context: ScanContext
  readonly #query: ScanQuery & { readonly limit: number }
  readonly #options: StreamOptions
  readonly #done: (page: MergedPage) => void
  readonly #deadline: number
  readonly #sources: readonly PageSource[]
  #span: KeySpan
  /** Parts whose page is still to be called for, the next one last. */
  #queue: PageSource[] = []
  #inFlight = 0
  #isCalling = false
  #rounds = 0
  #emptyRounds = 0
  #isDone = false

  constructor(
    context: ScanContext,
    query: ScanQuery & { readonly limit: number },
    frontier: { readonly options: StreamOptions; readonly done: (page: MergedPage) => void }
  ) {
    const { groups, span, limit } = query
    this.#context = context
    this.#query = query
    this.#options = frontier.options
    this.#done = frontier.done
    this.#deadline = context.clock.monotonic() + frontier.options.timeoutMs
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

  /** Each anew from the beginning of the span: its part of the page is one page of its group. */
  #fetchPages(sources: readonly PageSource[]): void {
    this.#queue = [...sources].reverse()
    this.#advance()
  }

  /** All at once would be more pages than a node takes, where there are thousands of groups. */
  #advance(): void {
    // A page that comes at once leaves the next one to the loop that called for it.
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
      this.fail(failure('internal', `a scan answered as ${outcome.kind}`))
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

  /** Has those asked again that hold the others up; false: it is not worth it. */
  #fetchMore(bound: Uint8Array | undefined, count: number): boolean {
    const { reverse, limit } = this.#query
    if (count === 0) {
      // Nothing to show before the bound, nor will there be: it goes on from there.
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
      // Else its page ended for another reason than its size.
      return isLast && source.entries.length >= source.entriesMax && source.entriesMax < maximum
    })
    if (lagging.length === 0) return false
    for (const source of lagging) source.entriesMax = maximum
    this.#fetchPages(lagging)
    return true
  }
}

/** What begins with the key of `entry`. */
function restAt(
  entry: ScanEntry | undefined,
  span: KeySpan,
  reverse: boolean
): KeySpan | undefined {
  if (entry === undefined) return undefined
  return restAfter(span, reverse ? keyAfter(entry.key) : entry.key, reverse)
}

/** Pages that one scan waits for at the same time, however many groups it reads. */
export const PAGES_IN_FLIGHT_MAX = 128
/** An overloaded node is called again after this, if it does not say when. */
const OVERLOADED_RETRY_MS = 100

export type ScanContext = Pick<CallContext, 'call' | 'clock' | 'timers'>

export interface PageOptions {
  /** On the monotonic clock. */
  readonly deadline: number
  readonly trace?: string | undefined
}

/**
 * Calls for one page of one group, and again for as long as its node is overloaded and there is
 * time. `done` is called once, unless the result gives the page up before.
 */
export function fetchPage(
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

/** Undefined: it is not to be called for again. */
function retryAfter(outcome: CallOutcome): number | undefined {
  if (outcome.ok || outcome.failure.code !== 'overloaded') return undefined
  return outcome.failure.retryAfterMs ?? OVERLOADED_RETRY_MS
}
