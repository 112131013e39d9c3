import { assert } from '../../base/platform/assert.ts'
import type { Stamp } from '../../base/protocol/stamp.ts'
import { internalsOf } from '../../client/internals.ts'
import type { CallOptions } from '../../client/key-api.ts'
import {
  type RangeOutcome,
  readHistoryRange
} from '../../client/operations/moments/history-range.ts'
import { toPromise } from '../../client/promises.ts'
import { Executor, type Match, type Source } from './executor.ts'
import type { CheckedQuery } from './query.ts'
import type { RowChanges, Subscription } from './subscription.ts'

/** All matches of a query up to a boundary. */
interface Window {
  readonly executor: Executor
  /** The most matches that are kept. Those beyond the query's limit replace rows that leave. */
  readonly capacity: number
  readonly matches: Map<string, Match>
  /** The rows after it are not known. Undefined if all are. */
  boundary: Match | undefined
}

/**
 * The result of a query at one moment, which moves with the change feed.
 *
 * A plain query is right about every row that does not change while it runs. The feed has the other
 * rows, so the result is exact once the feed has passed the end of the query.
 */
export class ConsistentResult {
  readonly #source: Source
  readonly #query: CheckedQuery
  readonly #options: CallOptions
  #window: Window | undefined

  constructor(source: Source, query: CheckedQuery, options: CallOptions) {
    this.#source = source
    this.#query = query
    this.#options = options
  }

  /** Like `LiveResult.update`. Takes further changes from `subscription` if it runs the query. */
  async update(
    changes: RowChanges | undefined,
    subscription: Subscription
  ): Promise<readonly Match[] | undefined> {
    const { limit } = this.#query
    let window = changes && this.#window
    if (window && changes && !applyChanges(window, changes)) return undefined
    // The capacity grows until a query finds more rows than leave while it runs.
    for (let capacity = 2 * limit; !window || isShort(window, limit); capacity *= 2)
      window = await this.#load(capacity, subscription)
    this.#window = window
    await this.#source.table.confirmExists(this.#source.reader)
    return trim(window).slice(0, limit)
  }

  /** Resolves with undefined if changes were lost meanwhile. */
  async #load(capacity: number, subscription: Subscription): Promise<Window | undefined> {
    const executor = await Executor.prepare(this.#source, this.#query)
    const window: Window = { executor, capacity, matches: new Map(), boundary: undefined }
    const changes = await subscription.takeUpTo(async () => {
      const found = await executor.take(capacity)
      for (const match of found) window.matches.set(match.name, match)
      window.boundary = found[capacity - 1]
      return await this.#now()
    })
    if (changes === undefined) return undefined
    applyChanges(window, changes)
    return window
  }

  async #now(): Promise<Stamp> {
    const { context, timeoutMs } = internalsOf(this.#source.table.store, 'openTables()')
    const { map } = context
    assert(map !== undefined, 'a feed has started without a cluster map')
    const { signal, timeout = timeoutMs } = this.#options
    const { range } = await toPromise(signal, (done: (outcome: RangeOutcome) => void) =>
      readHistoryRange(context, { map, timeoutMs: timeout }, done)
    )
    return range.now
  }
}

const isShort = ({ matches, boundary }: Window, limit: number): boolean =>
  boundary !== undefined && matches.size < limit

/** Returns false if no change concerns the window. */
function applyChanges({ executor, matches, boundary }: Window, changes: RowChanges): boolean {
  let isChanged = false
  for (const [name, { row }] of changes) {
    const match = executor.match(row)
    const isInside = match !== undefined && executor.compare(match, boundary ?? match) <= 0
    if (isInside) matches.set(name, match)
    if (isInside || matches.delete(name)) isChanged = true
  }
  return isChanged
}

/** Drops the matches beyond the capacity, and returns the others in order. */
function trim(window: Window): Match[] {
  const { executor, capacity, matches } = window
  const sorted = [...matches.values()].sort(executor.compare)
  if (sorted.length > capacity) window.boundary = sorted[capacity - 1]
  for (const { name } of sorted.splice(capacity)) matches.delete(name)
  return sorted
}
