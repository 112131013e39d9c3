import { CODES, errorOf, failure } from '../../base/protocol/errors.ts'
import { withCallers } from '../../client/callers.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import type { Change, WatchEvent } from '../../client/watch-api.ts'
import type { StoredTable } from './stored-table.ts'

export type RowEvent = Exclude<Change<Uint8Array>, { type: 'progress' }>

/** A subscriber with a larger backlog of changes drops it and runs its whole query again. */
const BACKLOG_BYTES_MAX = 4 * 1024 * 1024
const EVENT_OVERHEAD_BYTES = 256

/** Collects changed rows until a live query is ready for them. */
export class Subscription {
  /** The latest change of each row. Undefined if it is unknown which rows have changed. */
  #backlog: Map<string, RowEvent> | undefined = new Map()
  #bytes = 0
  #failure: { readonly error: unknown } | undefined
  #wake = (): void => {}

  /** Waits for changes, and resolves with undefined if the query has to run from the start. */
  async take(): Promise<ReadonlyMap<string, RowEvent> | undefined> {
    if (this.#backlog?.size === 0 && this.#failure === undefined) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    if (this.#failure !== undefined) throw withCallers(this.#failure.error)
    const backlog = this.#backlog
    this.#backlog = new Map()
    this.#bytes = 0
    return backlog
  }

  add(name: string, event: RowEvent): void {
    this.#bytes += EVENT_OVERHEAD_BYTES + (event.type === 'put' ? event.value.length : 0)
    if (this.#bytes > BACKLOG_BYTES_MAX) this.#backlog = undefined
    this.#backlog?.set(name, event)
    this.#wake()
  }

  invalidate(): void {
    this.#backlog = undefined
    this.#wake()
  }

  fail(error: unknown): void {
    this.#failure ??= { error }
    this.#wake()
  }
}

interface Watch {
  readonly changes: AsyncIterableIterator<WatchEvent<Uint8Array>>
  readonly subscriptions: Set<Subscription>
  isStarted: boolean
}

/**
 * Shares one watch on a table's rows among its live queries, for as long as there are any. It loads
 * no rows, because a query may need only a few of a large table.
 */
export class RowFeed {
  readonly #table: StoredTable
  #watch: Watch | undefined

  constructor(table: StoredTable) {
    this.#table = table
  }

  /**
   * Adds the subscription and makes it run its query once the watch has started, so that it misses
   * no change. Returns a function that unsubscribes.
   */
  subscribe(subscription: Subscription): () => void {
    const watch = this.#watch ?? this.#start()
    watch.subscriptions.add(subscription)
    if (watch.isStarted) subscription.invalidate()
    return () => {
      watch.subscriptions.delete(subscription)
      if (watch.subscriptions.size > 0) return
      if (this.#watch === watch) this.#watch = undefined
      void watch.changes.return?.()
    }
  }

  #start(): Watch {
    const { store, layout } = this.#table
    const changes = store.watch({ prefix: layout.allRows, initial: 'empty' })
    const watch = { changes, subscriptions: new Set<Subscription>(), isStarted: false }
    const fail = (error: unknown): void => {
      if (this.#watch === watch) this.#watch = undefined
      for (const subscription of watch.subscriptions) subscription.fail(error)
    }
    this.#watch = watch
    distribute(watch).then(() => fail(errorOf(failure('closed', CODES.closed.advice))), fail)
    return watch
  }
}

async function distribute(watch: Watch): Promise<void> {
  for await (const change of watch.changes) {
    if (change.type === 'reset') {
      watch.isStarted = true
      for (const subscription of watch.subscriptions) subscription.invalidate()
    }
    if (change.type !== 'put' && change.type !== 'delete') continue
    const name = nameOfKey(change.keyBytes)
    for (const subscription of watch.subscriptions) subscription.add(name, change)
  }
}
