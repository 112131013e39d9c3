import type { Cancel } from '../platform/clock.ts'
import { compareBytes, equalBytes } from '../protocol/bytes.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import type { GroupId } from '../protocol/ids.ts'
import { SCAN_ENTRIES_MAX } from '../protocol/limits.ts'
import type { Lapse } from '../protocol/read.ts'
import type { Consistency } from '../protocol/request.ts'
import { behindKey, type KeySpan, type ScanEntry } from '../protocol/scan.ts'
import type { CallOperation, CallOutcome, Floor, SeenGroup } from '../routing/types.ts'
import type { Shell } from './retry-loop.ts'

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
  readonly floors?: ReadonlyMap<GroupId, Floor>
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

interface Source {
  readonly group: GroupId
  entries: readonly ScanEntry[]
  rest: KeySpan | undefined
  /** Gives up what it waits for; undefined: nothing. */
  asking: Cancel | undefined
  /** Of its next page. */
  entriesMax: number
}

/** What is kept ahead of the reader, of all groups, twice over while pages are on their way. */
const AHEAD_BYTES = 4 * 1024 * 1024
const PAGE_BYTES_MIN = 8 * 1024
const PAGE_BYTES_MAX = 256 * 1024
/** The first pages are small: many scans end with them. */
const FIRST_ENTRIES = 64
const GROWTH = 4

/** The size of pages, so that those of so many groups together take a bounded memory. */
export function pageBytesOf(groups: number): number {
  const share = Math.floor(AHEAD_BYTES / Math.max(1, groups))
  return Math.min(PAGE_BYTES_MAX, Math.max(PAGE_BYTES_MIN, share))
}

/**
 * How many entries to ask each group for so that all together have the first `limit` of them, most
 * likely: keys are spread by a hash, so what one group has of them varies by the root of its share.
 */
export function entriesFor(limit: number, groups: number): number {
  const share = limit / Math.max(1, groups)
  const most = Math.ceil(share + 4 * Math.sqrt(share)) + 8
  return Math.min(SCAN_ENTRIES_MAX, limit, most)
}

/**
 * The keys of a span over all groups, merged in order. Reads ahead of who takes them: of each group
 * a page that came and one that is on its way, never more.
 */
export class ScanStream {
  readonly #shell: ScanShell
  readonly #query: ScanQuery
  readonly #options: StreamOptions
  readonly #sources: readonly Source[]
  readonly #pageBytes: number
  #left: number
  #asking = 0
  #failure: Failure | undefined
  /** Of each group that was read, how far it was then. */
  readonly seen = new Map<GroupId, number>()
  #waiting: ((batch: ScanBatch) => void) | undefined
  #isOver = false

  constructor(shell: ScanShell, query: ScanQuery, options: StreamOptions) {
    const { groups, span, limit } = query
    this.#shell = shell
    this.#query = query
    this.#options = options
    this.#left = limit ?? Number.POSITIVE_INFINITY
    this.#pageBytes = pageBytesOf(groups.length)
    const entriesMax = limit === undefined ? FIRST_ENTRIES : entriesFor(limit, groups.length)
    this.#sources = groups.map((group) => {
      return { group, entries: [], rest: span, asking: undefined, entriesMax }
    })
  }

  /** The next entries. Requires: the call before it was answered. */
  next(done: (batch: ScanBatch) => void): void {
    this.#waiting = done
    this.#proceed()
  }

  /** Asks for nothing more, and gives up what is on its way. Idempotent. */
  stop(): void {
    this.#isOver = true
    for (const source of this.#sources) {
      source.asking?.()
      source.asking = undefined
      source.entries = []
    }
  }

  #proceed(): void {
    const entries = this.#isOver ? [] : this.#take()
    const isOver = this.#isOver
    if (!isOver) this.#askAhead()
    if (this.#waiting === undefined) return
    if (entries.length > 0) this.#hand({ ok: true, entries })
    else if (this.#failure !== undefined) this.#hand({ ok: false, failure: this.#failure })
    else if (this.#isOver) this.#hand({ ok: true, entries: [] })
  }

  #hand(batch: ScanBatch): void {
    const done = this.#waiting
    this.#waiting = undefined
    done?.(batch)
  }

  /** What has come from all groups; nothing while nobody waits for it. */
  #take(): readonly ScanEntry[] {
    if (this.#waiting === undefined) return []
    const { reverse } = this.#query
    const how = reached(this.#sources, reverse)
    if (how.type === 'stuck') return []
    const bound = how.type === 'at' ? how.bound : undefined
    const all: ScanEntry[] = []
    for (const source of this.#sources) {
      const count = countBefore(source.entries, bound, reverse)
      if (count === 0) continue
      for (const entry of source.entries.slice(0, count)) all.push(entry)
      source.entries = source.entries.slice(count)
    }
    const merged = inOrder(all, reverse).slice(0, this.#left)
    this.#left -= merged.length
    if (this.#left === 0 || how.type === 'end') this.stop()
    return merged
  }

  #askAhead(): void {
    if (this.#failure !== undefined) return
    let ahead = 0
    for (const { entries } of this.#sources) ahead += entries.length
    const isEnough = ahead >= this.#left
    const { reverse } = this.#query
    const how = reached(this.#sources, reverse)
    for (const source of this.#sources) {
      if (this.#isOver || this.#asking >= PAGES_AT_ONCE_MAX) return
      if (source.rest === undefined || source.asking !== undefined) continue
      // With enough at hand only those are asked that hold the others up.
      const isWanted = isEnough
        ? isAt(boundOf(source.rest, reverse), how)
        : bytesOf(source.entries) < this.#pageBytes
      if (!isWanted) continue
      this.#ask(source, source.rest, this.#deadline())
    }
  }

  #deadline(): number {
    const { timeoutMs, deadline = Number.POSITIVE_INFINITY } = this.#options
    return Math.min(deadline, this.#shell.clock.monotonic() + timeoutMs)
  }

  #ask(source: Source, rest: KeySpan, deadline: number): void {
    const { reverse, keysOnly, consistency, floors } = this.#query
    const { group, entriesMax } = source
    const scan = { ...rest, reverse, keysOnly, entriesMax, bytesMax: this.#pageBytes }
    const seen = floors === undefined ? {} : { floors }
    const operation = { kind: 'scan', group, scan, consistency, ...seen } as const
    const { trace } = this.#options
    let isAnswered = false
    this.#asking++
    source.asking = () => {}
    const cancel = callForPage(this.#shell, operation, { deadline, trace }, (outcome) => {
      isAnswered = true
      this.#asking--
      source.asking = undefined
      if (!this.#isOver) this.#answered(source, rest, outcome)
    })
    if (!isAnswered) source.asking = cancel
  }

  #answered(source: Source, rest: KeySpan, outcome: CallOutcome): void {
    if (!outcome.ok) this.#fail(outcome.failure)
    else if (outcome.kind !== 'scan') {
      this.#fail(failure('internal', `a scan answered as ${outcome.kind}`))
    } else {
      const { entries, next } = outcome.page
      const { group, applied } = outcome
      this.seen.set(group, Math.max(applied, this.seen.get(group) ?? 0))
      source.entries = source.entries.length === 0 ? entries : [...source.entries, ...entries]
      source.rest = restAfter(rest, next, this.#query.reverse)
      source.entriesMax = Math.min(SCAN_ENTRIES_MAX, source.entriesMax * GROWTH)
    }
    this.#proceed()
  }

  #fail(failed: Failure): void {
    this.#failure ??= failed
    this.stop()
  }
}

function isAt(bound: Uint8Array | undefined, how: Reached): boolean {
  if (how.type !== 'at') return bound === undefined
  return bound !== undefined && equalBytes(bound, how.bound)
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
export type Reached =
  | { readonly type: 'end' | 'stuck' }
  | { readonly type: 'at'; readonly bound: Uint8Array }

export function reached(sources: Iterable<MergeSource>, reverse: boolean): Reached {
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
export function inOrder(entries: ScanEntry[], reverse: boolean): readonly ScanEntry[] {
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
export interface ScannedGroup extends SeenGroup {
  readonly lapse?: Lapse | undefined
}

/** One page over all groups: what it shows of each stood there at one moment. */
export type AllScanned =
  | {
      readonly ok: true
      readonly entries: readonly ScanEntry[]
      /** What was not looked at; undefined: nothing. */
      readonly rest: KeySpan | undefined
      readonly groups: readonly ScannedGroup[]
      readonly stalenessMs: number
    }
  | { readonly ok: false; readonly failure: Failure }

interface Part {
  readonly group: GroupId
  entries: readonly ScanEntry[]
  rest: KeySpan | undefined
  entriesMax: number
  seen: ScannedGroup | undefined
  stalenessMs: number
  /** Gives up what it waits for. */
  cancel: Cancel
}

/** Where keys are spread unevenly, those groups that hold a page up are asked for more. */
const ROUNDS_MAX = 4
/** A page without any key is read on, for as many keys as that. */
const EMPTY_ROUNDS_MAX = 1_000

/** Reads the first `limit` keys of a span, or fewer. `done` is called once. */
export function scanAll(
  shell: ScanShell,
  query: ScanQuery & { readonly limit: number },
  options: StreamOptions,
  done: (page: AllScanned) => void
): Cancel {
  const reading = new Reading(shell, query, { options, done })
  reading.start()
  return () => reading.fail(failure('timeout', 'its caller stopped waiting'))
}

class Reading {
  readonly #shell: ScanShell
  readonly #query: ScanQuery & { readonly limit: number }
  readonly #options: StreamOptions
  readonly #done: (page: AllScanned) => void
  readonly #deadline: number
  readonly #parts: readonly Part[]
  #span: KeySpan
  /** Parts whose page is still to be called for, the next one last. */
  #queue: Part[] = []
  #inFlight = 0
  #isCalling = false
  #rounds = 0
  #emptyRounds = 0
  #isOver = false

  constructor(
    shell: ScanShell,
    query: ScanQuery & { readonly limit: number },
    how: { readonly options: StreamOptions; readonly done: (page: AllScanned) => void }
  ) {
    const { groups, span, limit } = query
    this.#shell = shell
    this.#query = query
    this.#options = how.options
    this.#done = how.done
    this.#deadline = shell.clock.monotonic() + how.options.timeoutMs
    this.#span = span
    const entriesMax = entriesFor(limit, groups.length)
    const nothing = { entries: [], rest: span, seen: undefined, stalenessMs: 0 } as const
    this.#parts = groups.map((group) => ({ group, ...nothing, entriesMax, cancel: () => {} }))
  }

  start(): void {
    if (this.#parts.length === 0) this.#settle()
    else this.#askAll(this.#parts)
  }

  fail(failed: Failure): void {
    if (this.#isOver) return
    this.#isOver = true
    for (const { cancel } of this.#parts) cancel()
    this.#done({ ok: false, failure: failed })
  }

  /** Each anew from the beginning of the span: its part of the page is one page of its group. */
  #askAll(parts: readonly Part[]): void {
    this.#queue = [...parts].reverse()
    this.#proceed()
  }

  /** All at once would be more pages than a node takes, where there are thousands of groups. */
  #proceed(): void {
    // A page that comes at once leaves the next one to the loop that called for it.
    if (this.#isCalling) return
    this.#isCalling = true
    while (!this.#isOver && this.#inFlight < PAGES_AT_ONCE_MAX) {
      const part = this.#queue.pop()
      if (part === undefined) break
      this.#ask(part)
    }
    this.#isCalling = false
    if (!this.#isOver && this.#inFlight === 0) this.#settle()
  }

  #ask(part: Part): void {
    const { reverse, keysOnly, consistency, floors, groups } = this.#query
    const { group, entriesMax } = part
    const bytesMax = pageBytesOf(groups.length)
    const scan = { ...this.#span, reverse, keysOnly, entriesMax, bytesMax }
    const seen = floors === undefined ? {} : { floors }
    const operation = { kind: 'scan', group, scan, consistency, ...seen } as const
    const options = { deadline: this.#deadline, trace: this.#options.trace }
    let isAnswered = false
    this.#inFlight++
    const cancel = callForPage(this.#shell, operation, options, (outcome) => {
      isAnswered = true
      this.#inFlight--
      part.cancel = () => {}
      if (!this.#isOver) this.#answered(part, outcome)
    })
    if (!isAnswered) part.cancel = cancel
  }

  #answered(part: Part, outcome: CallOutcome): void {
    if (!outcome.ok) {
      this.fail(outcome.failure)
      return
    }
    if (outcome.kind !== 'scan') {
      this.fail(failure('internal', `a scan answered as ${outcome.kind}`))
      return
    }
    const { page, group, applied, lapse, stalenessMs } = outcome
    part.entries = page.entries
    part.rest = restAfter(this.#span, page.next, this.#query.reverse)
    part.seen = { group, applied, lapse }
    part.stalenessMs = Math.max(part.stalenessMs, stalenessMs)
    this.#proceed()
  }

  #settle(): void {
    const { reverse, limit } = this.#query
    const how = reached(this.#parts, reverse)
    const bound = how.type === 'at' ? how.bound : undefined
    const all: ScanEntry[] = []
    if (how.type !== 'stuck') {
      for (const { entries } of this.#parts) {
        for (const entry of entries.slice(0, countBefore(entries, bound, reverse))) all.push(entry)
      }
    }
    const isShort = all.length < limit && how.type !== 'end'
    if (isShort && this.#readOn(bound, all.length)) return
    const entries = inOrder(all, reverse).slice(0, limit)
    const isCut = entries.length < all.length
    const rest = isCut ? restAt(all[limit], this.#span, reverse) : this.#restFrom(bound)
    this.#isOver = true
    const groups = this.#parts.flatMap(({ seen }) => seen ?? [])
    const stalenessMs = Math.max(0, ...this.#parts.map((part) => part.stalenessMs))
    this.#done({ ok: true, entries, rest, groups, stalenessMs })
  }

  #restFrom(bound: Uint8Array | undefined): KeySpan | undefined {
    if (this.#parts.every(({ rest }) => rest === undefined)) return undefined
    return restAfter(this.#span, bound, this.#query.reverse) ?? this.#span
  }

  /** Has those asked again that hold the others up; false: it is not worth it. */
  #readOn(bound: Uint8Array | undefined, found: number): boolean {
    const { reverse, limit } = this.#query
    if (found === 0) {
      // Nothing to show before the bound, nor will there be: it goes on from there.
      if (++this.#emptyRounds > EMPTY_ROUNDS_MAX) return false
      this.#span = this.#restFrom(bound) ?? this.#span
      this.#askAll(this.#parts)
      return true
    }
    if (++this.#rounds >= ROUNDS_MAX) return false
    const most = Math.min(limit, SCAN_ENTRIES_MAX)
    const behind = this.#parts.filter((part) => {
      const at = part.rest === undefined ? undefined : boundOf(part.rest, reverse)
      const isLast = at !== undefined && bound !== undefined && equalBytes(at, bound)
      // Else its page ended for another reason than its size.
      return isLast && part.entries.length >= part.entriesMax && part.entriesMax < most
    })
    if (behind.length === 0) return false
    for (const part of behind) part.entriesMax = most
    this.#askAll(behind)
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
  return restAfter(span, reverse ? behindKey(entry.key) : entry.key, reverse)
}

/** Pages that one scan waits for at the same time, however many groups it reads. */
export const PAGES_AT_ONCE_MAX = 128
/** An overloaded node is called again after this, if it does not say when. */
const RETRY_MS = 100

export type ScanShell = Pick<Shell, 'call' | 'clock' | 'timers'>

export interface PageOptions {
  /** On the monotonic clock. */
  readonly deadline: number
  readonly trace?: string | undefined
}

/**
 * Calls for one page of one group, and again for as long as its node is overloaded and there is
 * time. `done` is called once, unless the result gives the page up before.
 */
export function callForPage(
  shell: ScanShell,
  operation: Extract<CallOperation, { readonly kind: 'scan' }>,
  { deadline, trace }: PageOptions,
  done: (outcome: CallOutcome) => void
): Cancel {
  let cancel: Cancel = () => {}
  let isOver = false
  const end = (outcome: CallOutcome): void => {
    if (isOver) return
    isOver = true
    done(outcome)
  }
  const call = (): void => {
    const timeoutMs = Math.max(1, deadline - shell.clock.monotonic())
    const options = { timeoutMs, ...(trace === undefined ? {} : { trace }) }
    let isAnswered = false
    const giveUp = shell.call(operation, options, (outcome) => {
      isAnswered = true
      const waitMs = retryAfter(outcome)
      const isLate = waitMs === undefined || shell.clock.monotonic() + waitMs >= deadline
      if (isOver || isLate) end(outcome)
      else cancel = shell.timers.after(waitMs, call)
    })
    if (!isAnswered) cancel = giveUp
  }
  call()
  return () => {
    isOver = true
    cancel()
  }
}

/** Undefined: it is not to be called for again. */
function retryAfter(outcome: CallOutcome): number | undefined {
  if (outcome.ok || outcome.failure.code !== 'overloaded') return undefined
  return outcome.failure.retryAfterMs ?? RETRY_MS
}
