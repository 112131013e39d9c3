import { CODES, errorOf, type Failure, failure } from '../../base/protocol/errors.ts'
import type { WatchedChange } from '../../base/protocol/watch.ts'
import { type ClientInternals, internalsOf } from '../../client/internals.ts'
import { ChangeFeed } from '../../client/operations/changes/change-feed.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { InitialWatcher } from '../../client/operations/watches/initial-watcher.ts'
import { resolveTarget } from '../../client/watch.ts'
import type { StoredTable } from './stored-table.ts'
import { Subscription } from './subscription.ts'

const CLOSED = failure('closed', CODES.closed.advice)

/**
 * Shares the changes of a table's rows among its live queries, for as long as there are any. It
 * loads no rows, because a query may need only a few of a large table.
 */
export class RowFeed {
  /** Whether subscribers get whole transactions in commit order. */
  readonly isConsistent: boolean
  readonly #table: StoredTable
  readonly #subscriptions = new Set<Subscription>()
  readonly #registration = { return: () => this.#fail(CLOSED) }
  #source: InitialWatcher | ChangeFeed | undefined
  #isStarted = false

  constructor(table: StoredTable, { isConsistent }: Pick<RowFeed, 'isConsistent'>) {
    this.isConsistent = isConsistent
    this.#table = table
  }

  /** The subscriber is told to run its query once the feed has started, so it misses no change. */
  subscribe(): Subscription {
    this.#client.checkOpen()
    const subscription: Subscription = new Subscription({
      reaches: (stamp) => this.#source instanceof ChangeFeed && this.#source.reaches(stamp),
      unsubscribe: () => this.#unsubscribe(subscription)
    })
    this.#subscriptions.add(subscription)
    if (this.#source === undefined) this.#start()
    else if (this.#isStarted) subscription.invalidate()
    return subscription
  }

  get #client(): ClientInternals<Uint8Array> {
    return internalsOf(this.#table.store, 'openTables()')
  }

  #start(): void {
    const { context, namespace, timeoutMs, watches } = this.#client
    const target = resolveTarget(namespace, { prefix: this.#table.layout.allRows })
    const spec = {
      ...target,
      timeoutMs,
      initial: 'empty',
      previous: false,
      checksPermission: true
    } as const
    const Source = this.isConsistent ? ChangeFeed : InitialWatcher
    const source: InitialWatcher | ChangeFeed = new Source(context, spec, () =>
      this.#distribute(source)
    )
    this.#source = source
    this.#isStarted = false
    watches.add(this.#registration)
    source.start()
  }

  /** Takes all items in one turn, so that no subscriber sees a part of a batch. */
  #distribute(source: InitialWatcher | ChangeFeed): void {
    for (let item = source.take(); item !== undefined; item = source.take()) {
      if (item.type === 'change') this.#add([item.change])
      else if (item.type === 'changes') this.#add(item.changes)
      else if (item.type === 'reset') {
        this.#isStarted = true
        for (const subscription of this.#subscriptions) subscription.invalidate()
      }
    }
    if (source.failure !== undefined) this.#fail(source.failure)
    for (const subscription of this.#subscriptions) subscription.wake()
  }

  #add(changes: readonly WatchedChange[]): void {
    const prefixLength = this.#client.namespace.range({}).prefix.length
    for (const { key, value, revision } of changes) {
      // The copies do not keep the whole reply in memory.
      const keyBytes = new Uint8Array(key.subarray(prefixLength))
      const row = value && { keyBytes, revision, value: new Uint8Array(value) }
      const [name, event] = [nameOfKey(keyBytes), { keyBytes, revision, row }]
      for (const subscription of this.#subscriptions) subscription.add(name, event)
    }
  }

  #fail(failed: Failure): void {
    for (const subscription of this.#subscriptions) subscription.end(errorOf(failed))
  }

  #unsubscribe(subscription: Subscription): void {
    this.#subscriptions.delete(subscription)
    if (this.#subscriptions.size > 0) return
    this.#source?.close()
    this.#source = undefined
    this.#client.watches.delete(this.#registration)
  }
}
