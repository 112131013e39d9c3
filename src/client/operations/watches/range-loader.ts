import type { Cancel } from '../../../base/platform/clock.ts'
import { spawn } from '../../../base/platform/coroutine.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { SCAN_ENTRIES_MAX } from '../../../base/protocol/limits.ts'
import type { ScanEntry, ScanRequest } from '../../../base/protocol/reads/scan.ts'
import type { WatchedChange, WatchPage } from '../../../base/protocol/reads/watch.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { CallFailure, CallOutcome, CallResults } from '../../routing/calls/types.ts'
import { pagesOfGroups } from '../../routing/merged-scans.ts'
import { entriesFor, fetchPage, MERGED_LIMIT_MAX } from '../scans/scan.ts'
import type { WatchContext } from './watch-context.ts'
import { type Sender, sendOnce } from './watch-polls.ts'
import type { WatchSpec } from './watcher.ts'

/** One round reads a page from each of this many groups, and about ROUND_BYTES in all. */
const ROUND_GROUPS_MAX = 32
export const ROUND_BYTES = 1024 * 1024
const PAGE_BYTES_MAX = 256 * 1024
const RETRY_MS = 250
/** A timeout doubles up to this, or a round that a slow link delays would be repeated for ever. */
const TIMEOUT_MS_MAX = 320_000

export interface LoadSpec extends Pick<WatchSpec, 'span' | 'groupsOf' | 'timeoutMs'> {
  /** By default each request for a page is sent once. */
  readonly sendScan?: Sender
  /** See `ScanRequest.isRaw`. */
  readonly isRaw?: boolean
  /** Gives each entry its expiry time and whether it is leased. */
  readonly details?: boolean
}

export interface LoadHandlers {
  onProgress(): void
  /** A request has failed. Unless the load is closed, it is sent again. */
  onFailure(failed: Failure): void
}

/** The first key that has not been read, for each group that has one. */
export type UnreadKeys = ReadonlyMap<GroupId, Uint8Array>
type OnPages = (pages: readonly CallResults['scan'][] | CallFailure) => void
type PageRequest = (timeoutMs: number, done: OnPages) => Cancel
type OnEntries = (group: GroupId, entries: readonly WatchedChange[]) => void

/** Reads the first state of a watch or a feed in rounds of pages, and never reads ahead. */
export class RangeLoader {
  readonly #context: WatchContext
  readonly #spec: LoadSpec
  readonly #handlers: LoadHandlers
  readonly #partitions: number
  readonly #unread = new Map<GroupId, Uint8Array>()
  #timeoutMs: number
  #pagesInFlight = 0
  #isFirstRound = true
  readonly #cancels = new Set<Cancel>()
  #stopPause: Cancel | undefined

  constructor(context: WatchContext, spec: LoadSpec, handlers: LoadHandlers) {
    this.#context = context
    this.#spec = spec
    this.#handlers = handlers
    this.#timeoutMs = spec.timeoutMs
    this.#partitions = context.view?.map.settings.partitions ?? 1
    for (const group of spec.groupsOf(this.#partitions)) this.#unread.set(group, spec.span.start)
  }

  get unread(): UnreadKeys {
    return this.#unread
  }

  get isScanning(): boolean {
    return this.#pagesInFlight > 0
  }

  /** True for a while after a failure, during which the load sends no request. */
  get isPaused(): boolean {
    return this.#stopPause !== undefined
  }

  isUnread(key: Uint8Array, unread = this.unread): boolean {
    const start = unread.get(groupOf(key, this.#partitions))
    return start !== undefined && compareBytes(key, start) >= 0
  }

  /** Starts a round. The previous one must have ended. */
  scan(onEntries: OnEntries): void {
    const round = (this.#isFirstRound && this.#mergedRequests()) || this.#groupRequests()
    this.#isFirstRound = false
    this.#cancels.clear()
    this.#pagesInFlight = round.length
    for (const request of round) this.#fetch(request, onEntries)
  }

  /** One page from each leader, which is all that a short range needs. */
  #mergedRequests(): PageRequest[] | undefined {
    const { merging } = this.#context
    const groups = [...this.#unread.keys()]
    const sets = merging?.mergeableGroups({ groups, consistency: 'strong' }) ?? []
    if (merging === undefined || sets.length === 0) return undefined
    const bytesMax = Math.min(PAGE_BYTES_MAX, Math.floor(ROUND_BYTES / groups.length))
    const scan = {
      ...this.#scanFrom(this.#spec.span.start),
      entriesMax: MERGED_LIMIT_MAX,
      bytesMax
    }
    return sets.slice(0, ROUND_GROUPS_MAX).map((set) => (timeoutMs, done) => {
      const share = entriesFor(scan.entriesMax, set.groups.length)
      const operation = { kind: 'merged-scan', ...set, scan, share, consistency: 'strong' } as const
      return spawn(fetchPage<'merged-scan'>(merging, operation, { timeoutMs }), (outcome) =>
        done(outcome.ok ? pagesOfGroups(outcome) : outcome)
      )
    })
  }

  #groupRequests(): PageRequest[] {
    const round = [...this.#unread].slice(0, ROUND_GROUPS_MAX)
    const bytesMax = Math.min(PAGE_BYTES_MAX, Math.floor(ROUND_BYTES / round.length))
    return round.map(([group, start]) => (timeoutMs, done) => {
      const scan = { ...this.#scanFrom(start), entriesMax: SCAN_ENTRIES_MAX, bytesMax }
      const operation = { kind: 'scan', group, scan, consistency: 'strong' } as const
      return spawn(fetchPage<'scan'>(this.#context, operation, { timeoutMs }), (outcome) =>
        done(outcome.ok ? [outcome] : outcome)
      )
    })
  }

  #scanFrom(start: Uint8Array): Omit<ScanRequest, 'entriesMax' | 'bytesMax'> {
    const { span, isRaw, details } = this.#spec
    return { start, end: span.end, reverse: false, keysOnly: false, isRaw, marksLeases: details }
  }

  fail(failed: Failure): void {
    this.#stopPause?.()
    this.#stopPause = this.#context.timers.after(RETRY_MS, () => {
      this.#stopPause = undefined
      this.#handlers.onProgress()
    })
    this.#handlers.onFailure(failed)
  }

  close(): void {
    for (const cancel of this.#cancels) cancel()
    this.#cancels.clear()
    this.#stopPause?.()
  }

  #fetch(request: PageRequest, onEntries: OnEntries): void {
    const { sendScan = sendOnce, details = false } = this.#spec
    const timeoutMs = this.#timeoutMs
    let next: Uint8Array | undefined
    const send = (_: unknown, done: (outcome: CallOutcome<'watch'>) => void): Cancel =>
      request(timeoutMs, (result) => {
        if ('failure' in result) {
          if (result.failure.code === 'timeout' && 2 * timeoutMs <= TIMEOUT_MS_MAX)
            this.#timeoutMs = 2 * timeoutMs
          return done(result)
        }
        // The pages of one request all end at the same key.
        next = result[0]?.page.next?.slice()
        done({ ok: true, kind: 'watch', pages: result.map((page) => asWatchPage(page, details)) })
      })
    const cancel = sendScan(request, send, (outcome) => {
      this.#pagesInFlight--
      if (!outcome.ok) return this.fail(outcome.failure)
      for (const { group, changes } of outcome.pages) {
        if (next === undefined) this.#unread.delete(group)
        else this.#unread.set(group, next)
        onEntries(group, changes)
      }
      this.#handlers.onProgress()
    })
    this.#cancels.add(cancel)
  }
}

function asWatchPage({ group, applied, page }: CallResults['scan'], details: boolean): WatchPage {
  const changes = page.entries.map(details ? asDetailedChange : asChange)
  return { group, verdict: 'ok', upTo: 0, applied, changes }
}

function asChange({ key, value, revision, attributes }: ScanEntry): WatchedChange {
  const change = { position: 0, ordinal: 0, key, revision, value, expired: false }
  return attributes === undefined ? change : { ...change, attributes }
}

function asDetailedChange(entry: ScanEntry): WatchedChange {
  const { isLeased = false, expiresAt } = entry
  return { ...asChange(entry), details: { isLeased, expiresAt } }
}
