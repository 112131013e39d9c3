import { indexOfFirst } from '../../base/platform/binary-search.ts'
import { CODES, errorOf, type Failure, failure } from '../../base/protocol/errors.ts'
import type { Stamp } from '../../base/protocol/stamp.ts'
import type { WatchedChange } from '../../base/protocol/watch.ts'
import { type ClientInternals, internalsOf } from '../../client/internals.ts'
import type { Range } from '../../client/key-api.ts'
import { ChangeFeed } from '../../client/operations/changes/change-feed.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { InitialWatcher } from '../../client/operations/watches/initial-watcher.ts'
import type { PollSender } from '../../client/operations/watches/watch-polls.ts'
import { resolveTarget } from '../../client/watch.ts'
import type { Store } from './catalogue.ts'
import { Subscription } from './subscription.ts'

const CLOSED = failure('closed', CODES.closed.advice)

interface RowFeedSpec {
  /** They must not overlap. */
  readonly ranges: readonly Range[]
  /** Whether subscribers get whole transactions, in all ranges up to the same moment. */
  readonly isConsistent: boolean
  /** How long a node may hold an idle poll. */
  readonly holdMs: number
}

interface FollowedRange {
  readonly source: InitialWatcher | ChangeFeed
  isStarted: boolean
  /** What remains of one batch of a change feed, until all ranges have reached its stamps. */
  held: readonly WatchedChange[]
}

/**
 * Shares the changes of some ranges of rows among live queries, and ends with the last of those. It
 * loads no rows, because a query may need only a few of a large range.
 */
export class RowFeed {
  readonly #client: ClientInternals<Uint8Array>
  readonly #ranges: readonly FollowedRange[]
  readonly #onEnded: () => void
  readonly #subscriptions = new Set<Subscription>()
  readonly #registration = { return: () => this.#fail(CLOSED) }

  constructor(store: Store, { ranges, isConsistent, holdMs }: RowFeedSpec, onEnded: () => void) {
    this.#client = internalsOf(store, 'openTables()')
    this.#client.checkOpen()
    this.#onEnded = onEnded
    const { context, namespace, timeoutMs } = this.#client
    const common = { timeoutMs, initial: 'empty', previous: false, checksPermission: true } as const
    const Source = isConsistent ? ChangeFeed : InitialWatcher
    const sendPoll: PollSender = (poll, send, done) =>
      send(poll.mayHoldLong ? { ...poll, holdMs } : poll, done)
    this.#ranges = ranges.map((range) => {
      const spec = { ...resolveTarget(namespace, range), ...common, sendPoll }
      const source = new Source(context, spec, () => this.#distribute(followed))
      const followed: FollowedRange = { source, isStarted: false, held: [] }
      return followed
    })
  }

  /** The subscriber is told to run its query once the feed has started, so it misses no change. */
  subscribe(): Subscription {
    const subscription: Subscription = new Subscription({
      reaches: (stamp) => this.#reaches(stamp),
      staleness: () => Math.max(0, ...this.#ranges.map(({ source }) => source.restarts.staleness)),
      unsubscribe: () => this.#unsubscribe(subscription)
    })
    this.#subscriptions.add(subscription)
    if (this.#subscriptions.size === 1) this.#start()
    if (this.#isStarted) subscription.invalidate()
    return subscription
  }

  get #isStarted(): boolean {
    return this.#ranges.every(({ isStarted }) => isStarted)
  }

  #start(): void {
    this.#client.watches.add(this.#registration)
    // A source that fails at once closes the others.
    for (const { source } of this.#ranges) if (!source.restarts.isClosed) source.start()
  }

  /** Passes on all it can in one turn, so that no subscriber sees a part of a transaction. */
  #distribute(readable: FollowedRange): void {
    for (let ranges = [readable]; ranges.length > 0; ranges = this.#release()) {
      for (const range of ranges) this.#take(range)
    }
    for (const subscription of this.#subscriptions) subscription.wake()
  }

  #take(range: FollowedRange): void {
    const { source } = range
    while (range.held.length === 0) {
      const item = source.take()
      if (item === undefined) break
      if (item.type === 'change') this.#add([item.change])
      else if (item.type === 'changes') range.held = item.changes
      else if (item.type === 'reset') this.#onReset(range)
    }
    if (source.failure !== undefined) this.#fail(source.failure)
  }

  #onReset(range: FollowedRange): void {
    range.isStarted = true
    if (this.#isStarted) for (const subscription of this.#subscriptions) subscription.invalidate()
  }

  /** Passes on the held changes that all ranges have reached. Returns the ranges that had any. */
  #release(): FollowedRange[] {
    const released: FollowedRange[] = []
    for (const range of this.#ranges) {
      const { held } = range
      const last = held.at(-1)
      if (last === undefined) continue
      const isAhead = ({ stamp }: WatchedChange): boolean => !this.#hasTaken(stamp as Stamp)
      const count = isAhead(last) ? indexOfFirst(held, isAhead) : held.length
      if (count === 0) continue
      this.#add(held.slice(0, count))
      range.held = held.slice(count)
      released.push(range)
    }
    return released
  }

  /** Asks every source, because that also makes it advance to `stamp`. */
  #hasTaken(stamp: Stamp): boolean {
    return this.#ranges
      .map(({ source }) => source instanceof ChangeFeed && source.reaches(stamp))
      .every(Boolean)
  }

  #reaches(stamp: Stamp): boolean {
    const isReleased = ({ held }: FollowedRange): boolean => (held[0]?.stamp ?? Infinity) > stamp
    return this.#hasTaken(stamp) && this.#ranges.every(isReleased)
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
    if (!this.#subscriptions.delete(subscription) || this.#subscriptions.size > 0) return
    for (const { source } of this.#ranges) source.close()
    this.#onEnded()
    this.#client.watches.delete(this.#registration)
  }
}
