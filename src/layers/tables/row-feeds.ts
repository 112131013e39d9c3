import type { Cancel } from '../../base/platform/clock.ts'
import { compareBytes, concatBytes } from '../../base/protocol/bytes.ts'
import { LONG_HOLD_MS, SHORT_HOLD_MS } from '../../base/protocol/reads/watch.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { fixedValues, planWith, wholeOf } from './planner.ts'
import { Publisher } from './publisher.ts'
import type { CheckedQuery, Span } from './query.ts'
import { readerOf } from './reader.ts'
import { isSameValue } from './row.ts'
import { RowFeed, type Subscriber } from './row-feed.ts'
import { hasSameTags, StoredTable, tableDropped } from './stored-table.ts'
import type { OpenTable } from './table-transaction.ts'

/** A longer `in` list is followed as the one range that encloses it. */
const PARTS_MAX = 64
/**
 * Each range holds a poll on a node, and nodes limit those. Beyond this number, the queries of a
 * caller who may read the whole table share one watch of it.
 */
const RANGES_MAX = 512
/**
 * Thousands of pages follow a few rows each, and with the usual hold their idle polls would cost a
 * node more than the writes do. The price is that a page notices a silent node 3 s later.
 */
const PAGE_HOLD_MS = 5_000

type RowRange = Span & { readonly prefix: Uint8Array }

/** The feeds of one table. Live queries with the same ranges of the primary key share one. */
export class RowFeeds {
  readonly open: OpenTable
  readonly publisher: Publisher
  /** The feeds of the newest table of this name that is known; see `reopen`. */
  latest: RowFeeds = this
  readonly #feeds = new Map<string, RowFeed>()
  #versionFeed: RowFeed | undefined
  #rangeCount = 0
  #newToken: Promise<unknown> | undefined

  constructor(open: OpenTable) {
    this.open = open
    this.publisher = new Publisher(internalsOf(open.table.store, 'openTables()').context.timers)
  }

  /**
   * Updates `latest`, because a table that was dropped and restored has other keys. Rejects with
   * `not_found` while the table is missing, or if its rows are identified in another way.
   */
  async reopen(options: CallOptions): Promise<RowFeeds> {
    const { store, name, descriptor } = this.open.table
    const table = await outsideTransactions(() => StoredTable.open(store, name, options))
    const known = this.latest.open.table
    // A restore to an earlier moment brings back the same keys.
    known.isDropped = !hasSameTags(table.descriptor, known.descriptor)
    if (!known.isDropped) return this.latest
    if (!isSameValue(table.descriptor.key, descriptor.key)) throw tableDropped(name)
    this.latest = new RowFeeds({ ...this.open, table })
    return this.latest
  }

  /**
   * Whether a call on `used` has failed because another table has its name now. A token that is
   * newer than a drop makes the rows of the dropped table `forbidden`.
   */
  async isReplaced(used: RowFeeds, error: unknown, options: CallOptions): Promise<boolean> {
    if (!hasCode(error, 'not_found', 'forbidden')) return false
    if (error.code === 'not_found' && !used.open.table.isDropped) return false
    try {
      return (await this.reopen(options)) !== used
    } catch (problem) {
      throw error.code === 'forbidden' && hasCode(problem, 'not_found') ? problem : error
    }
  }

  /**
   * A grant that is older than its table covers no rows. If the refresh fails, the client repeats
   * it, and meanwhile a query reports whatever the old token lacks.
   */
  async renewGrant(): Promise<void> {
    const { links, timeoutMs, isClosed } = internalsOf(this.open.table.store, 'openTables()')
    const { tokens } = links
    if (tokens?.visitor === undefined || tokens.logout !== undefined || isClosed()) return
    this.#newToken ??= new Promise((resolve) => tokens.refreshNow(timeoutMs, resolve))
    await this.#newToken
  }

  /** The caller must subscribe to it. */
  feedOf(query: CheckedQuery, isConsistent: boolean): RowFeed {
    return this.#feedOf(rangesOf(this.open.table, query), isConsistent)
  }

  /** Calls `onError` when the table is dropped, or if it cannot tell. All callers share a watch. */
  watchForDrop(onError: (error: unknown) => void): Cancel {
    const { table } = this.open
    const ranges = [{ prefix: table.layout.versionKey(0) }]
    const spec = { ranges, isConsistent: false, holdMs: LONG_HOLD_MS }
    this.#versionFeed ??= new RowFeed(table, spec, () => {
      this.#versionFeed = undefined
    })
    const versions = this.#versionFeed
    let isCancelled = false
    const confirm = (): void => {
      if (isCancelled) return
      table.confirmExists(readerOf(table.store, {})).catch((error) => isCancelled || onError(error))
    }
    const subscriber: Subscriber = {
      mayHave: () => false,
      awaits: () => false,
      onEvent: confirm,
      onReset: confirm,
      onProgress: () => {},
      end(error) {
        versions.unsubscribe(subscriber)
        onError(error)
      }
    }
    versions.subscribe(subscriber)
    void versions.started.then(confirm)
    return () => {
      isCancelled = true
      versions.unsubscribe(subscriber)
    }
  }

  #feedOf(wanted: readonly RowRange[] | undefined, isConsistent: boolean): RowFeed {
    const { table, isRestricted = false } = this.open
    const bounds = wanted?.flatMap(({ start, end }) => [nameOfKey(start), nameOfKey(end)])
    const id = JSON.stringify([isConsistent, bounds])
    const shared = this.#feeds.get(id)
    if (shared !== undefined) return shared
    if (wanted !== undefined && !isRestricted && this.#rangeCount + wanted.length > RANGES_MAX)
      return this.#feedOf(undefined, isConsistent)
    const ranges = wanted ?? [{ prefix: table.layout.allRows }]
    const holdMs = isRestricted ? PAGE_HOLD_MS : SHORT_HOLD_MS
    const feed = new RowFeed(table, { ranges, isConsistent, holdMs }, () => {
      this.#feeds.delete(id)
      this.#rangeCount -= ranges.length
    })
    for (const other of this.#feeds.values()) feed.link(other)
    this.#feeds.set(id, feed)
    this.#rangeCount += ranges.length
    return feed
  }
}

/**
 * Returns the keys that a matching row can have, or undefined if it can have any. An index cannot
 * narrow them, because a row may change while its entry stays the same.
 */
function rangesOf(
  { descriptor, layout }: StoredTable,
  query: CheckedQuery
): RowRange[] | undefined {
  const plan = planWith(undefined, descriptor, query)
  const parts = plan.parts && plan.parts.length <= PARTS_MAX ? plan.parts : [wholeOf(plan)]
  const ranges = parts
    .filter(({ span }) => compareBytes(span.start, span.end) < 0)
    .flatMap((part) =>
      layout.shardsOf(fixedValues(query, plan, part)).map((shard) => {
        const prefix = layout.rowPrefix(shard)
        const { start, end } = part.span
        return { prefix, start: concatBytes([prefix, start]), end: concatBytes([prefix, end]) }
      })
    )
  return plan.score === 0 && ranges.length === layout.shards.length ? undefined : ranges
}
