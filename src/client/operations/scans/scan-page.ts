import type { Cancel } from '../../../base/platform/clock.ts'
import { equalBytes } from '../../../base/protocol/bytes.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { SCAN_ENTRIES_MAX } from '../../../base/protocol/limits.ts'
import { type KeySpan, keyAfter, type ScanEntry } from '../../../base/protocol/scan.ts'
import { pagesOfGroups } from '../../routing/merged-scans.ts'
import type { CallOutcome, CallResults, MergedSet, ScannedGroup } from '../../routing/types.ts'

import {
  boundOf,
  countBefore,
  entriesFor,
  entriesOfPart,
  fetchPage,
  frontierOf,
  MERGED_LIMIT_MAX,
  PAGES_IN_FLIGHT_MAX,
  pageBytesOf,
  restAfter,
  type ScanContext,
  type ScanQuery,
  type StreamOptions,
  sortEntries
} from './scan.ts'

/** The limit on rounds of requests per page. Unevenly spread keys can require several rounds. */
const ROUNDS_MAX = 4
/** After this many rounds of requests that find no key, an empty page is returned. */
const EMPTY_ROUNDS_MAX = 1_000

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
  readonly #mergedCalls: Cancel[] = []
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
    const { merging } = this.#context
    const isShort = this.#query.limit <= MERGED_LIMIT_MAX
    const sets = (isShort && merging?.mergeableGroups(this.#query)) || []
    const alone = new Map(this.#sources.map((source) => [source.group, source]))
    this.#isCalling = true
    for (const set of sets) {
      const sources = new Map(
        set.groups.map(({ group }) => [group, alone.get(group) as PageSource])
      )
      for (const group of sources.keys()) alone.delete(group)
      if (merging !== undefined && !this.#isDone) this.#fetchMerged(merging, set, sources)
    }
    this.#isCalling = false
    this.#queue.push(...[...alone.values()].reverse())
    this.#advance()
  }

  /** Fetches the first pages of `set` from one node. Groups that it does not serve are queued. */
  #fetchMerged(
    context: NonNullable<ScanContext['merging']>,
    set: MergedSet,
    sources: ReadonlyMap<GroupId, PageSource>
  ): void {
    const { reverse, keysOnly, consistency, limit } = this.#query
    const { length } = this.#sources
    const entriesMax = entriesOfPart(limit, sources.size / length)
    const share = Math.min(entriesMax, entriesFor(limit, length))
    const scan = { ...this.#span, reverse, keysOnly, entriesMax, bytesMax: pageBytesOf(length) }
    const operation = { kind: 'merged-scan', ...set, scan, share, consistency } as const
    const options = { deadline: this.#deadline, trace: this.#options.trace }
    this.#inFlight++
    const cancel = fetchPage<'merged-scan'>(context, operation, options, (outcome) => {
      this.#inFlight--
      if (this.#isDone) return
      if (!outcome.ok) return this.fail(outcome.failure)
      for (const group of outcome.unserved) this.#queue.push(sources.get(group) as PageSource)
      for (const page of pagesOfGroups(outcome))
        this.#setPage(sources.get(page.group) as PageSource, page)
      this.#advance()
    })
    this.#mergedCalls.push(cancel)
  }

  fail(failed: Failure): void {
    if (this.#isDone) return
    this.#isDone = true
    for (const { cancel } of this.#sources) cancel()
    for (const cancel of this.#mergedCalls) cancel()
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
    const batch = groups.length > 1 ? this : undefined
    const operation = { kind: 'scan', group, scan, batch, consistency, ...session } as const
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

  #onOutcome(source: PageSource, outcome: CallOutcome<'scan'>): void {
    if (!outcome.ok) {
      this.fail(outcome.failure)
      return
    }
    this.#setPage(source, outcome)
    this.#advance()
  }

  #setPage(source: PageSource, result: CallResults['scan']): void {
    const { page, group, applied, observedExpiry, stalenessMs } = result
    source.entries = page.entries
    source.rest = restAfter(this.#span, page.next, this.#query.reverse)
    source.observed = { group, applied, observedExpiry }
    source.stalenessMs = Math.max(source.stalenessMs, stalenessMs)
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
    if (isShort && this.#mergedCalls.splice(0).length > 0) {
      // Merged pages end early if values are large, or keys have expired or are being written.
      this.#fetchPages(this.#sources)
      return
    }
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

  /** Starts another round of requests. Returns false if no rounds are left or none would help. */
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
