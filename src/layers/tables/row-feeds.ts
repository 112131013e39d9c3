import type { Cancel } from '../../base/platform/clock.ts'
import { compareBytes, concatBytes } from '../../base/protocol/bytes.ts'
import { LONG_HOLD_MS, SHORT_HOLD_MS } from '../../base/protocol/watch.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { fixedValues, planWith, wholeOf } from './planner.ts'
import type { CheckedQuery, Span } from './query.ts'
import type { Reader } from './reader.ts'
import { RowFeed } from './row-feed.ts'
import type { StoredTable } from './stored-table.ts'
import type { Subscription } from './subscription.ts'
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
  readonly #feeds = new Map<string, RowFeed>()
  #versionFeed: RowFeed | undefined
  #rangeCount = 0

  constructor(open: OpenTable) {
    this.open = open
  }

  subscribe(query: CheckedQuery, isConsistent: boolean): Subscription {
    return this.#feedOf(rangesOf(this.open.table, query), isConsistent).subscribe()
  }

  /** Calls `onError` when the table is dropped, or if it cannot tell. All callers share a watch. */
  watchForDrop(reader: Reader, onError: (error: unknown) => void): Cancel {
    const { table } = this.open
    const ranges = [{ prefix: table.layout.versionKey(0) }]
    const spec = { ranges, isConsistent: false, holdMs: LONG_HOLD_MS }
    this.#versionFeed ??= new RowFeed(table.store, spec, () => {
      this.#versionFeed = undefined
    })
    const versions = this.#versionFeed.subscribe()
    let isCancelled = false
    const follow = async (): Promise<void> => {
      while (!isCancelled) {
        await versions.take()
        await table.confirmExists(reader)
      }
    }
    follow().catch((error) => isCancelled || onError(error))
    return () => {
      isCancelled = true
      versions.end(undefined)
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
    const feed = new RowFeed(table.store, { ranges, isConsistent, holdMs }, () => {
      this.#feeds.delete(id)
      this.#rangeCount -= ranges.length
    })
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
