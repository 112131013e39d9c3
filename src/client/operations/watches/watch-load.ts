import type { Cancel } from '../../../base/platform/clock.ts'
import { compareBytes } from '../../../base/protocol/bytes.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { SCAN_ENTRIES_MAX } from '../../../base/protocol/limits.ts'
import type { ScanEntry } from '../../../base/protocol/scan.ts'
import type { WatchedChange } from '../../../base/protocol/watch.ts'
import { groupOf } from '../../routing/transaction-plan.ts'
import type { CallOutcome } from '../../routing/types.ts'
import { fetchPage } from '../scans/scan.ts'
import { nameOfKey } from '../transactions/transaction-steps.ts'
import { sharedOf, type WatchContext } from './watch-context.ts'
import { type Sender, sendOnce } from './watch-polls.ts'
import type { WatchSpec } from './watcher.ts'

/** One round reads a page from each of this many groups, and about ROUND_BYTES in all. */
const ROUND_GROUPS_MAX = 32
const ROUND_BYTES = 1024 * 1024
const PAGE_BYTES_MAX = 256 * 1024
/** The scan waits for the watch once the keys that are ahead of it take this much memory. */
const AHEAD_BYTES_MAX = 1024 * 1024
const AHEAD_ENTRY_BYTES = 96
const RETRY_MS = 250

type Positions = ReadonlyMap<GroupId, number>

export interface LoadSpec extends Pick<WatchSpec, 'span' | 'groupsOf' | 'timeoutMs'> {
  /** By default each request for a page is sent once. */
  readonly sendScan?: Sender
}

interface LoadHandlers {
  onProgress(): void
  /** A request has failed. Unless the load is closed, it is sent again. */
  onFailure(failed: Failure): void
}

/**
 * Reads the keys of a watch that has started, and merges them with its changes so that no key goes
 * back in time. Scans and changes take turns, so memory does not grow with the range, and a long
 * load does not let the watch fall behind its history.
 *
 * Invariant: a page is requested only when all fetched changes have been passed to `isNews`, and
 * no more are passed until its entries have been taken. A page thus includes every earlier change.
 */
export class WatchLoad {
  readonly #context: WatchContext
  readonly #spec: LoadSpec
  readonly #handlers: LoadHandlers
  readonly #partitions: number
  /** The first key that has not been read, for each group that has one. */
  readonly #unread = new Map<GroupId, Uint8Array>()
  /** The keys that the scan has shown at a revision that the watch had not reached. */
  readonly #ahead = new Map<string, { readonly group: GroupId; readonly revision: number }>()
  /** The entries that have not been taken, in reverse order. */
  #entries: WatchedChange[] = []
  #pagesInFlight = 0
  /** The positions of the groups after the last page. */
  #ends: Positions | undefined
  /** Set while `#ends` are being read, and during the pause after a failure. */
  #isWaiting = false
  #hasFailed = false
  readonly #cancels = new Set<Cancel>()

  constructor(context: WatchContext, spec: LoadSpec, handlers: LoadHandlers) {
    this.#context = context
    this.#spec = spec
    this.#handlers = handlers
    this.#partitions = context.view?.map.settings.partitions ?? 1
    for (const group of spec.groupsOf(this.#partitions)) this.#unread.set(group, spec.span.start)
  }

  /** While this is true, the changes of the watch must wait. */
  get isScanning(): boolean {
    return this.#pagesInFlight > 0
  }

  takeEntry(): WatchedChange | undefined {
    return this.#entries.pop()
  }

  /** False if the scan has shown the change or a later one, or will. */
  isNews({ key, revision, position, expired }: WatchedChange): boolean {
    const unread = this.#unread.get(groupOf(key, this.#partitions))
    if (unread !== undefined && compareBytes(key, unread) >= 0) return false
    // A prepared transaction has overwritten an expired key. Its put follows, and has a revision
    // from before its position, so the scan may have shown that put without `#ahead` knowing.
    if (expired && revision < position) return false
    return revision > (this.#ahead.get(nameOfKey(key))?.revision ?? 0)
  }

  /**
   * Starts the next step, once all entries and all changes up to `positions` have been taken.
   * Returns true if the load is complete: the reader then has each group as of its position.
   */
  advance(positions: Positions): boolean {
    if (this.#ends !== undefined)
      return [...this.#ends].every(([group, end]) => (positions.get(group) ?? 0) >= end)
    if (this.#isWaiting) return false
    if (this.#hasFailed) this.#pause()
    else if (this.#unread.size === 0) this.#readEnds([...positions.keys()])
    else if (this.#pruneAhead(positions) < AHEAD_BYTES_MAX) this.#scan(positions)
    return false
  }

  close(): void {
    for (const cancel of this.#cancels) cancel()
    this.#cancels.clear()
    this.#entries = []
  }

  /** Returns the size of what remains. */
  #pruneAhead(positions: Positions): number {
    let bytes = 0
    for (const [name, { group, revision }] of this.#ahead) {
      if (revision <= (positions.get(group) ?? 0)) this.#ahead.delete(name)
      else bytes += name.length + AHEAD_ENTRY_BYTES
    }
    return bytes
  }

  #scan(positions: Positions): void {
    const round = [...this.#unread].slice(0, ROUND_GROUPS_MAX)
    const bytesMax = Math.min(PAGE_BYTES_MAX, Math.floor(ROUND_BYTES / round.length))
    this.#cancels.clear()
    this.#pagesInFlight = round.length
    for (const [group, start] of round) {
      this.#fetch({ group, start, bytesMax }, (entries) => {
        const position = positions.get(group) ?? 0
        for (const { key, revision } of entries)
          if (revision > position) this.#ahead.set(nameOfKey(key), { group, revision })
        this.#entries = entries.toReversed().concat(this.#entries)
      })
    }
  }

  #fetch(
    request: { readonly group: GroupId; readonly start: Uint8Array; readonly bytesMax: number },
    onEntries: (entries: readonly WatchedChange[]) => void
  ): void {
    const { group, start, bytesMax } = request
    const { span, timeoutMs, sendScan = sendOnce } = this.#spec
    const limits = { entriesMax: SCAN_ENTRIES_MAX, bytesMax }
    const scan = { start, end: span.end, reverse: false, keysOnly: false, ...limits }
    const operation = { kind: 'scan', group, scan, consistency: 'strong' } as const
    let next: Uint8Array | undefined
    const send = (_: unknown, done: (outcome: CallOutcome<'watch'>) => void): Cancel => {
      const deadline = this.#context.clock.monotonic() + timeoutMs
      return fetchPage<'scan'>(this.#context, operation, { deadline }, (outcome) => {
        if (!outcome.ok) return done(outcome)
        next = outcome.page.next?.slice()
        const changes = outcome.page.entries.map(asChange)
        const page = { group, verdict: 'ok', upTo: 0, applied: outcome.applied, changes } as const
        done({ ok: true, kind: 'watch', pages: [page] })
      })
    }
    const cancel = sendScan(operation, send, (outcome) => {
      this.#pagesInFlight--
      if (!outcome.ok) return this.#fail(outcome.failure)
      if (next === undefined) this.#unread.delete(group)
      else this.#unread.set(group, next)
      onEntries(outcome.pages[0]?.changes ?? [])
      this.#handlers.onProgress()
    })
    this.#cancels.add(cancel)
  }

  #readEnds(groups: readonly GroupId[]): void {
    this.#isWaiting = true
    const query = { groups, timeoutMs: this.#spec.timeoutMs }
    const cancel = sharedOf(this.#context).positions.read(query, (positions) => {
      this.#isWaiting = false
      if (!positions.ok) return this.#fail(positions.failure)
      this.#ends = positions.byGroup
      this.#handlers.onProgress()
    })
    this.#cancels.add(cancel)
  }

  #fail(failed: Failure): void {
    this.#hasFailed = true
    this.#handlers.onFailure(failed)
  }

  #pause(): void {
    this.#hasFailed = false
    this.#isWaiting = true
    this.#cancels.clear()
    const cancel = this.#context.timers.after(RETRY_MS, () => {
      this.#isWaiting = false
      this.#handlers.onProgress()
    })
    this.#cancels.add(cancel)
  }
}

function asChange({ key, value, revision, attributes }: ScanEntry): WatchedChange {
  const change = { position: 0, ordinal: 0, key, revision, value, expired: false }
  return attributes === undefined ? change : { ...change, attributes }
}
