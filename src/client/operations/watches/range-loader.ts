import type { Cancel } from '../../../base/platform/clock.ts'
import {
  type Coroutine,
  inParallel,
  sleep,
  spawn,
  suspend
} from '../../../base/platform/coroutine.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { Failure, OrFailure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { SCAN_ENTRIES_MAX } from '../../../base/protocol/limits.ts'
import type { ScanEntry, ScanRequest } from '../../../base/protocol/reads/scan.ts'
import type { WatchedChange, WatchPage } from '../../../base/protocol/reads/watch.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type { CallOf, CallOutcome, CallResults, OnOutcome } from '../../routing/calls/types.ts'
import { pagesOfGroups } from '../../routing/merged-scans.ts'
import { entriesFor, fetchPage, MERGED_LIMIT_MAX } from '../scans/scan.ts'
import type { ResumingWatch } from './resuming-watch.ts'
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

type PageRequest = CallOf<'scan' | 'merged-scan'>
type OnPage = (group: GroupId, entries: readonly WatchedChange[]) => void

/** Reads the first state of a watch or a feed in rounds of pages, and never reads ahead. */
export class RangeLoader {
  /** The first key that has not been read, for each group that has one. */
  readonly unread = new Map<GroupId, Uint8Array>()
  readonly #context: WatchContext
  readonly #spec: LoadSpec
  readonly #watch: ResumingWatch
  readonly #partitions: number
  #timeoutMs: number
  #isFirstRound = true

  constructor(context: WatchContext, spec: LoadSpec, watch: ResumingWatch) {
    this.#context = context
    this.#spec = spec
    this.#watch = watch
    this.#timeoutMs = spec.timeoutMs
    this.#partitions = context.view?.map.settings.partitions ?? 1
    for (const group of spec.groupsOf(this.#partitions)) this.unread.set(group, spec.span.start)
  }

  isUnread(key: Uint8Array, unread = this.unread): boolean {
    const start = unread.get(groupOf(key, this.#partitions))
    return start !== undefined && compareBytes(key, start) >= 0
  }

  /** Reads one round. The groups of a request that fails stay unread. */
  *scan(onPage: OnPage): Coroutine {
    const merged = this.#isFirstRound ? this.#mergedRequests() : []
    const round = merged.length > 0 ? merged : this.#groupRequests()
    this.#isFirstRound = false
    const fetch = (operation: PageRequest) => this.#fetch(operation, onPage)
    yield* inParallel(round, Infinity, fetch, this.#watch.notify)
  }

  /** Repeats another read of the load until it succeeds. */
  *retry<T>(read: () => Coroutine<OrFailure<T>>): Coroutine<T> {
    for (;;) {
      const outcome = yield* read()
      if (outcome.ok) return outcome
      yield* this.#pauseAfter(outcome.failure)
    }
  }

  /** One page from each leader, which is all that a short range needs. */
  #mergedRequests(): PageRequest[] {
    const groups = [...this.unread.keys()]
    const sets = this.#context.merging?.mergeableGroups({ groups, consistency: 'strong' }) ?? []
    const scan = this.#scanFrom(this.#spec.span.start, MERGED_LIMIT_MAX, groups.length)
    return sets.slice(0, ROUND_GROUPS_MAX).map((set) => {
      const share = entriesFor(scan.entriesMax, set.groups.length)
      return { kind: 'merged-scan', ...set, scan, share, consistency: 'strong' }
    })
  }

  #groupRequests(): PageRequest[] {
    const round = [...this.unread].slice(0, ROUND_GROUPS_MAX)
    return round.map(([group, start]) => {
      const scan = this.#scanFrom(start, SCAN_ENTRIES_MAX, round.length)
      return { kind: 'scan', group, scan, consistency: 'strong' }
    })
  }

  #scanFrom(start: Uint8Array, entriesMax: number, groupCount: number): ScanRequest {
    const { span, isRaw, details: marksLeases } = this.#spec
    const bytesMax = Math.min(PAGE_BYTES_MAX, Math.floor(ROUND_BYTES / groupCount))
    const size = { entriesMax, bytesMax }
    return { start, end: span.end, reverse: false, keysOnly: false, isRaw, marksLeases, ...size }
  }

  *#fetch(operation: PageRequest, onPage: OnPage): Coroutine {
    const { sendScan = sendOnce, details = false } = this.#spec
    const timeoutMs = this.#timeoutMs
    let next: Uint8Array | undefined
    const send = (_: PageRequest, done: OnOutcome<'watch'>): Cancel =>
      spawn(fetchPage<PageRequest['kind']>(this.#context, operation, { timeoutMs }), (read) => {
        if (!read.ok) return done(read)
        const pages = read.kind === 'scan' ? [read] : pagesOfGroups(read)
        // The pages of one request all end at the same key.
        next = pages[0]?.page.next?.slice()
        done({ ok: true, kind: 'watch', pages: pages.map((page) => asWatchPage(page, details)) })
      })
    const outcome = yield* suspend<CallOutcome<'watch'>>((done) => sendScan(operation, send, done))
    if (!outcome.ok) {
      if (outcome.failure.code === 'timeout' && 2 * timeoutMs <= TIMEOUT_MS_MAX)
        this.#timeoutMs = 2 * timeoutMs
      return yield* this.#pauseAfter(outcome.failure)
    }
    for (const { group, changes } of outcome.pages) {
      if (next === undefined) this.unread.delete(group)
      else this.unread.set(group, next)
      onPage(group, changes)
    }
  }

  #pauseAfter(failed: Failure): Coroutine {
    this.#watch.onLoadFailure(failed)
    return sleep(this.#context.timers, RETRY_MS)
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
