import { KeyMeshError } from '../../base/protocol/errors.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { checkFlag, checkNames } from '../../client/calls/arguments.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import type { LiveOptions, LiveResults } from './api.ts'
import { IndexDroppedError } from './errors.ts'
import type { Match } from './executor.ts'
import { LiveResult } from './live-result.ts'
import { type CheckedQuery, checkQuery } from './query.ts'
import { checkCall } from './reader.ts'
import type { Row } from './row.ts'
import type { RowFeeds } from './row-feeds.ts'

const RETRY_DELAY_MS = 250

/** Resolves once the table exists, or with undefined if the client is closed before that. */
type AwaitTable = (options: CallOptions) => Promise<RowFeeds | undefined>

/** The iterator returned by `live`. Unlike a generator, it can be ended while `next` is waiting. */
export class LiveQuery implements LiveResults<Row> {
  readonly #table: RowFeeds | AwaitTable
  readonly #query: CheckedQuery
  readonly #options: CallOptions
  readonly #isConsistent: boolean
  readonly #results = this.#run()
  #shown: readonly Match[] | undefined
  #isEnded = false
  #staleness = (): number => Infinity
  #interrupt = (): void => {}

  constructor(table: RowFeeds | AwaitTable, query: unknown, options: LiveOptions = {}) {
    checkNames(options, ['signal', 'timeout', 'consistent'])
    const { consistent, ...call } = options
    this.#table = table
    this.#isConsistent = checkFlag(consistent, 'consistent') ?? false
    this.#query = checkQuery(query)
    this.#options = checkCall(call)
  }

  get staleness(): number {
    return this.#staleness()
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  next(): Promise<IteratorResult<Row[]>> {
    return outsideTransactions(() => this.#results.next())
  }

  return(): Promise<IteratorResult<Row[]>> {
    this.#isEnded = true
    this.#interrupt()
    return this.#results.return(undefined)
  }

  /**
   * Yields the results. After the first one, temporary cluster failures are retried, as in a watch.
   */
  async *#run(): AsyncGenerator<Row[]> {
    const feeds = typeof this.#table === 'function' ? await this.#wait(this.#table) : this.#table
    while (feeds !== undefined && !this.#isEnded) {
      const { latest } = feeds
      try {
        if (latest !== feeds) await latest.renewGrant()
        if (!this.#isEnded) yield* this.#follow(latest)
      } catch (error) {
        if (this.#isEnded) return
        if (error instanceof IndexDroppedError) continue
        if (await feeds.isReplaced(latest, error, this.#options)) continue
        if (!(error instanceof KeyMeshError) || this.#shown === undefined) throw error
        this.#options.signal?.throwIfAborted()
        if (error.code === 'closed') return
        if (!error.retryable) throw error
        await feeds.open.table.store.runtime.sleep(RETRY_DELAY_MS)
      }
    }
  }

  async #wait(awaitTable: AwaitTable): Promise<RowFeeds | undefined> {
    const { signal } = this.#options
    signal?.throwIfAborted()
    const waiting = new AbortController()
    this.#interrupt = () => waiting.abort(signal?.reason)
    signal?.addEventListener('abort', this.#interrupt)
    try {
      return await awaitTable({ ...this.#options, signal: waiting.signal })
    } catch (error) {
      if (this.#isEnded) return undefined
      throw error
    } finally {
      signal?.removeEventListener('abort', this.#interrupt)
    }
  }

  async *#follow(feeds: RowFeeds): AsyncGenerator<Row[]> {
    const { signal } = this.#options
    signal?.throwIfAborted()
    const { schema, table } = feeds.open
    // A misspelt column widens the range, and must not be reported as a missing permission.
    schema.checkQuery(this.#query, table.descriptor.columns)
    const result = new LiveResult(feeds, this.#query, this.#options, this.#isConsistent)
    this.#interrupt = () => result.end(signal?.reason)
    signal?.addEventListener('abort', this.#interrupt)
    try {
      for (;;) {
        const matches = await result.take()
        this.#staleness = () => result.staleness
        if (this.#isEnded || isSame(matches, this.#shown)) continue
        this.#shown = matches
        yield matches.map(({ row }) => row)
      }
    } finally {
      signal?.removeEventListener('abort', this.#interrupt)
      result.end(undefined)
    }
  }
}

function isSame(a: readonly Match[], b: readonly Match[] | undefined): boolean {
  if (a.length !== b?.length) return false
  return a.every(({ name, revision }, i) => name === b[i]?.name && revision === b[i].revision)
}
