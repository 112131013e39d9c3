import { KeyMeshError } from '../../base/protocol/errors.ts'
import type { CallOptions } from '../../client/key-api.ts'
import { ConsistentResult } from './consistent-result.ts'
import { IndexDroppedError } from './errors.ts'
import type { Match } from './executor.ts'
import { LiveResult } from './live-result.ts'
import type { CheckedQuery } from './query.ts'
import { readerOf } from './reader.ts'
import type { Row } from './row.ts'
import type { RowFeed } from './row-feed.ts'
import type { OpenTable } from './table-transaction.ts'

const RETRY_DELAY_MS = 250

/** The iterator returned by `live`. Unlike a generator, it can be ended while `next` is waiting. */
export class LiveQuery implements AsyncIterableIterator<Row[]> {
  readonly #open: OpenTable
  readonly #feed: RowFeed
  readonly #result: LiveResult | ConsistentResult
  readonly #signal: AbortSignal | undefined
  readonly #results = this.#run()
  #shown: readonly Match[] | undefined
  #isEnded = false
  #interrupt = (): void => {}

  constructor(open: OpenTable, feed: RowFeed, query: CheckedQuery, options: CallOptions) {
    this.#open = open
    this.#feed = feed
    this.#signal = options.signal
    const source = { ...open, reader: readerOf(open.table.store, options) }
    this.#result = feed.isConsistent
      ? new ConsistentResult(source, query, options)
      : new LiveResult(source, query)
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  next(): Promise<IteratorResult<Row[]>> {
    return this.#results.next()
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
    while (!this.#isEnded) {
      try {
        yield* this.#follow()
      } catch (error) {
        if (this.#isEnded) return
        if (error instanceof IndexDroppedError) continue
        if (!(error instanceof KeyMeshError) || this.#shown === undefined) throw error
        this.#signal?.throwIfAborted()
        if (error.code === 'closed') return
        if (!error.retryable) throw error
        await this.#open.table.store.runtime.sleep(RETRY_DELAY_MS)
      }
    }
  }

  async *#follow(): AsyncGenerator<Row[]> {
    const signal = this.#signal
    signal?.throwIfAborted()
    const subscription = this.#feed.subscribe()
    this.#interrupt = () => subscription.end(signal?.reason)
    signal?.addEventListener('abort', this.#interrupt)
    try {
      for (;;) {
        const matches = await this.#result.update(await subscription.take(), subscription)
        if (matches === undefined || this.#isEnded || isSame(matches, this.#shown)) continue
        this.#shown = matches
        yield matches.map(({ row }) => row)
      }
    } finally {
      signal?.removeEventListener('abort', this.#interrupt)
      subscription.end(undefined)
    }
  }
}

function isSame(a: readonly Match[], b: readonly Match[] | undefined): boolean {
  if (a.length !== b?.length) return false
  return a.every(({ name, revision }, i) => name === b[i]?.name && revision === b[i].revision)
}
