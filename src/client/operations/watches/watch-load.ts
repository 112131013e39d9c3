import type { Cancel } from '../../../base/platform/clock.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { nameOfKey } from '../transactions/transaction-steps.ts'
import { type LoadHandlers, type LoadSpec, RangeLoader } from './range-loader.ts'
import { sharedOf, type WatchContext } from './watch-context.ts'

/** The scan waits for the watch once the keys that may be ahead of it take this much memory. */
const AHEAD_BYTES_MAX = 1024 * 1024
const AHEAD_ENTRY_BYTES = 96

type Positions = ReadonlyMap<GroupId, number>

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
  readonly #loader: RangeLoader
  /**
   * The revisions that the scan has shown since the watch last caught up. Any of them may be ahead,
   * because a transaction gets its revision when it prepares, and its position only later.
   */
  readonly #ahead = new Map<string, number>()
  #aheadBytes = 0
  /** The entries that have not been taken, in reverse order. */
  #entries: WatchedChange[] = []
  /** The positions of the groups after the latest page. */
  #ends: Positions | undefined
  #isReadingEnds = false
  #stopRead: Cancel = () => {}

  constructor(context: WatchContext, spec: LoadSpec, handlers: LoadHandlers) {
    this.#context = context
    this.#spec = spec
    this.#handlers = handlers
    this.#loader = new RangeLoader(context, spec, handlers)
  }

  /** While this is true, the changes of the watch must wait. */
  get isScanning(): boolean {
    return this.#loader.isScanning
  }

  takeEntry(): WatchedChange | undefined {
    return this.#entries.pop()
  }

  /** False if the scan has shown the change or a later one, or will. */
  isNews({ key, revision }: WatchedChange): boolean {
    if (this.#loader.isUnread(key)) return false
    return revision > (this.#ahead.get(nameOfKey(key)) ?? 0)
  }

  /**
   * Starts the next step, once all entries and all changes up to `positions` have been taken.
   * Returns true if the load is complete: the reader then has each group as of its position.
   */
  advance(positions: Positions): boolean {
    const isScanned = this.#loader.unread.size === 0
    if (this.#ends !== undefined) {
      const isCaughtUp = [...this.#ends].every(([group, end]) => (positions.get(group) ?? 0) >= end)
      if (!isCaughtUp || isScanned) return isCaughtUp
      this.#ends = undefined
      this.#ahead.clear()
      this.#aheadBytes = 0
    }
    if (this.#isReadingEnds || this.#loader.isPaused) return false
    if (isScanned || this.#aheadBytes >= AHEAD_BYTES_MAX) this.#readEnds([...positions.keys()])
    else this.#scan()
    return false
  }

  close(): void {
    this.#stopRead()
    this.#loader.close()
    this.#entries = []
  }

  #scan(): void {
    this.#loader.scan((_, entries) => {
      for (const { key, revision } of entries) {
        this.#ahead.set(nameOfKey(key), revision)
        this.#aheadBytes += key.length + AHEAD_ENTRY_BYTES
      }
      this.#entries = entries.toReversed().concat(this.#entries)
    })
  }

  #readEnds(groups: readonly GroupId[]): void {
    this.#isReadingEnds = true
    const query = { groups, timeoutMs: this.#spec.timeoutMs }
    this.#stopRead = sharedOf(this.#context).positions.read(query, (positions) => {
      this.#isReadingEnds = false
      if (!positions.ok) return this.#loader.fail(positions.failure)
      this.#ends = positions.byGroup
      this.#handlers.onProgress()
    })
  }
}
