import { indexOfFirst } from '../../base/platform/binary-search.ts'
import type { Cancel } from '../../base/platform/clock.ts'
import { CODES, errorOf, failure } from '../../base/protocol/errors.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { KeySpan } from '../../base/protocol/reads/scan.ts'
import { isWithin, type WatchedChange } from '../../base/protocol/reads/watch.ts'
import type { CallOptions, Range } from '../../client/api/key-api.ts'
import { type ClientInternals, internalsOf } from '../../client/calls/internals.ts'
import { runOperation } from '../../client/calls/promises.ts'
import { clusterMapOf, partitionCount } from '../../client/keys/scan.ts'
import { type ChangeFeed, openFeed } from '../../client/operations/changes/change-feed.ts'
import { fetchRange } from '../../client/operations/moments/history-range.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { openWatch, type Watch } from '../../client/operations/watches/open-watch.ts'
import { sharedOf } from '../../client/operations/watches/watch-context.ts'
import { type PollSender, withBriefHold } from '../../client/operations/watches/watch-polls.ts'
import { Watcher } from '../../client/operations/watches/watcher.ts'
import { groupOf } from '../../client/routing/calls/transaction-plan.ts'
import { resolveTarget } from '../../client/watches/watch.ts'
import type { StoredRow } from './executor.ts'
import { readerOf } from './reader.ts'
import type { StoredTable } from './stored-table.ts'

const CLOSED = failure('closed', CODES.closed.advice)

interface RowFeedSpec {
  /** They must not overlap. */
  readonly ranges: readonly Range[]
  /** Whether subscribers get whole transactions, in all ranges up to the same moment. */
  readonly isConsistent: boolean
  /** How long a node may hold an idle poll. */
  readonly holdMs: number
}

export interface RowEvent {
  readonly name: string
  readonly key: Uint8Array
  readonly position: number
  /** Undefined if the row was deleted. */
  readonly row: StoredRow | undefined
}

/** How far the changes of one range in one partition have been delivered. */
export interface Progress {
  readonly group: GroupId
  position: number
  /** The log index at which the watch has started. */
  readonly startIndex: number
}

export interface Subscriber {
  mayHave(name: string): boolean
  /** Whether it waits for `progress` to advance, or with `hasEvents`, would after an event. */
  awaits(progress: Progress, hasEvents: boolean): boolean
  /** A consistent feed has no `progress`. */
  onEvent(event: RowEvent, progress: Progress | undefined): void
  /** Changes were lost. */
  onReset(): void
  /** Follows the other calls in the same turn. */
  onProgress(): void
  end(error: unknown): void
}

interface FollowedRange {
  readonly span: KeySpan
  readonly source: Watch | ChangeFeed
  readonly progress: Map<GroupId, Progress>
  /** For each long poll in flight, the function that replaces it by a brief one. */
  readonly longPolls: Set<Cancel>
  isStarted: boolean
  /** What remains of one batch of a change feed, until all ranges have reached its stamps. */
  held: readonly WatchedChange[]
}

/** It is delivered in one turn, so that no subscriber sees a part of a transaction. */
interface Delivery {
  readonly events: RowEvent[]
  readonly positions: Map<Progress, number>
  isReset: boolean
}

/**
 * Shares the changes of some ranges of rows among live queries, and ends with the last of those. It
 * loads no rows, because a query may need only a few of a large range.
 */
export class RowFeed {
  readonly isConsistent: boolean
  /** Stays pending if the feed fails first. */
  readonly started: Promise<void>
  readonly #table: StoredTable
  readonly #client: ClientInternals<Uint8Array>
  readonly #ranges: readonly FollowedRange[]
  readonly #onEnded: () => void
  readonly #subscribers = new Set<Subscriber>()
  readonly #registration = { return: () => this.#fail(errorOf(CLOSED)) }
  /** The feeds with overlapping ranges. The first to get a change delivers it for all. */
  readonly #neighbours = new Set<RowFeed>()
  /** The rows that a neighbour has delivered at a position that this feed has not reached. */
  readonly #ahead = new Map<string, number>()
  readonly #readable = new Set<FollowedRange>()
  #isDelivering = false
  #isConfirming = false
  #onStarted = (): void => {}

  constructor(table: StoredTable, spec: RowFeedSpec, onEnded: () => void) {
    this.#table = table
    this.#client = internalsOf(table.store, 'openTables()')
    this.#client.checkOpen()
    this.#onEnded = onEnded
    this.isConsistent = spec.isConsistent
    this.started = new Promise((resolve) => {
      this.#onStarted = resolve
    })
    this.#ranges = spec.ranges.map((range) => this.#follow(range, spec.holdMs))
  }

  get isStarted(): boolean {
    return this.#ranges.every(({ isStarted }) => isStarted)
  }

  get staleness(): number {
    return Math.max(0, ...this.#ranges.map(({ source }) => source.staleness))
  }

  subscribe(subscriber: Subscriber): void {
    if (this.#subscribers.add(subscriber).size > 1) return
    this.#client.watches.add(this.#registration)
    // A source that fails at once closes the others.
    for (const { source } of this.#ranges) if (!source.isClosed) source.start()
    if (this.isStarted) this.#onStarted()
  }

  unsubscribe(subscriber: Subscriber): void {
    if (!this.#subscribers.delete(subscriber) || this.#subscribers.size > 0) return
    for (const { source } of this.#ranges) source.close()
    for (const other of this.#neighbours) other.#neighbours.delete(this)
    this.#neighbours.clear()
    this.#onEnded()
    this.#client.watches.delete(this.#registration)
  }

  /** Makes both feeds deliver the changes that they have in common at the same time. */
  link(other: RowFeed): void {
    if (this.isConsistent || other.isConsistent) return
    if (!this.#ranges.some((a) => other.#ranges.some((b) => overlap(a.span, b.span)))) return
    this.#neighbours.add(other)
    other.#neighbours.add(this)
  }

  progressOf(key: Uint8Array): Progress | undefined {
    const fullKey = this.#client.namespace.fullKey(key)
    const range = this.#ranges.find(({ span }) => isWithin(fullKey, span))
    return range?.progress.get(groupOf(fullKey, partitionCount(this.#client.context)))
  }

  /** Whether the feed has every change that reads at these log indexes have missed. */
  precedes(reads: ReadonlyMap<GroupId, number>): boolean {
    return this.progress.every(
      ({ group, startIndex }) => startIndex <= (reads.get(group) ?? Infinity)
    )
  }

  /** Returns a test of whether a partition, or a whole consistent feed, has passed the present. */
  async markPresent(options: CallOptions): Promise<(progress?: Progress) => boolean> {
    const { context } = this.#client
    const { timeout: timeoutMs = this.#client.timeoutMs } = options
    if (this.isConsistent) {
      const query = { map: clusterMapOf(context), timeoutMs }
      const { range } = await runOperation(fetchRange(context, query), options.signal)
      return () => this.#reaches(range.now)
    }
    const reads = Array.from(new Set(this.progress.map(({ group }) => group)), (group) =>
      runOperation(sharedOf(context).positions.read({ groups: [group], timeoutMs }))
    )
    const ends = new Map((await Promise.all(reads)).flatMap(({ byGroup }) => [...byGroup]))
    return (progress) => !progress || progress.position >= (ends.get(progress.group) ?? 0)
  }

  /** Call when a subscriber awaits a position. Writes of other keys do not end a long poll. */
  hurry(): void {
    for (const range of this.#ranges)
      if (this.#isAwaited(range)) for (const hurry of [...range.longPolls]) hurry()
  }

  get progress(): Progress[] {
    return this.#ranges.flatMap(({ progress }) => [...progress.values()])
  }

  #follow(keys: Range, holdMs: number): FollowedRange {
    const { context, namespace, timeoutMs } = this.#client
    const onReadable = (): void => {
      this.#readable.add(range)
      if (!this.#isDelivering) this.#distribute().catch((error) => this.#fail(error))
    }
    const longPolls = new Set<Cancel>()
    // Positions advance with each reply, also without a change that the source would signal.
    const sendPoll: PollSender = (poll, send, done) => {
      if (!poll.mayHoldLong) return send(poll, done)
      const finish: typeof done = (outcome) => {
        done(outcome)
        if (!this.isConsistent) onReadable()
      }
      if (this.#isAwaited(range)) return send(withBriefHold(poll), finish)
      const hurry = (): void => {
        stop()
        cancel = send(withBriefHold(poll), finish)
      }
      const stop = (): void => {
        longPolls.delete(hurry)
        cancel()
      }
      longPolls.add(hurry)
      let cancel = send({ ...poll, holdMs }, (it) => void (longPolls.delete(hurry) && finish(it)))
      return stop
    }
    const common = { timeoutMs, initial: 'empty', previous: false, checksPermission: true } as const
    const spec = { ...resolveTarget(namespace, keys), ...common, sendPoll }
    const source = (this.isConsistent ? openFeed : openWatch)(context, spec, onReadable)
    const { span } = spec
    const range: FollowedRange = {
      span,
      source,
      progress: new Map(),
      longPolls,
      isStarted: false,
      held: []
    }
    return range
  }

  #isAwaited({ progress }: FollowedRange): boolean {
    for (const one of progress.values())
      for (const subscriber of this.#subscribers)
        if (subscriber.awaits(one, this.#isDelivering)) return true
    return false
  }

  async #distribute(): Promise<void> {
    this.#isDelivering = true
    while (this.#readable.size > 0 && this.#subscribers.size > 0) {
      const delivery: Delivery = { events: [], positions: new Map(), isReset: false }
      let ranges = [...this.#readable]
      this.#readable.clear()
      for (; ranges.length > 0; ranges = this.#release(delivery))
        for (const range of ranges) this.#take(range, delivery)
      // A drop deletes rows too, and no result may show a part of that.
      const deleted = delivery.events.find(({ name, row }) => !row && this.#mayBeShown(name))
      if (deleted !== undefined) {
        const { store, layout } = this.#table
        this.#isConfirming = true
        await this.#table.confirmExists(readerOf(store, {}), layout.shardOfKey(deleted.key))
        this.#isConfirming = false
      }
      this.#deliver(delivery)
    }
    this.#isDelivering = false
  }

  #mayBeShown(name: string): boolean {
    return [this, ...this.#neighbours].some((feed) =>
      [...feed.#subscribers].some((subscriber) => subscriber.mayHave(name))
    )
  }

  #deliver({ events, positions, isReset }: Delivery): void {
    const feeds = new Set<RowFeed>([this])
    for (const event of events) {
      const { name, key, position } = event
      if (this.#emit(event, this.progressOf(key))) this.#ahead.delete(name)
      for (const other of this.#neighbours) {
        const progress = other.progressOf(key)
        if (!progress || position <= progress.position || !other.#emit(event, progress)) continue
        other.#ahead.set(name, position)
        feeds.add(other)
      }
    }
    for (const [progress, position] of positions) progress.position = position
    if (isReset) this.#ahead.clear()
    if (isReset) for (const subscriber of this.#subscribers) subscriber.onReset()
    if (this.isStarted) this.#onStarted()
    for (const feed of feeds) for (const subscriber of feed.#subscribers) subscriber.onProgress()
  }

  /** Returns false if the subscribers have got a later change of the row. */
  #emit(event: RowEvent, progress: Progress | undefined): boolean {
    if (event.position < (this.#ahead.get(event.name) ?? 0)) return false
    for (const subscriber of this.#subscribers) subscriber.onEvent(event, progress)
    return true
  }

  #take(range: FollowedRange, delivery: Delivery): void {
    const { source, progress } = range
    while (range.held.length === 0) {
      const item = source.take()
      if (item === undefined) break
      if (item.type === 'change') this.#add([item.change], delivery)
      else if (item.type === 'changes') range.held = item.changes
      else if (item.type === 'reset') {
        delivery.isReset ||= range.isStarted
        this.#onStart(range)
      }
    }
    if (source.failure !== undefined) throw errorOf(source.failure)
    for (const [group, position] of watcherOf(range)?.positions ?? []) {
      const own = progress.get(group)
      if (own !== undefined) delivery.positions.set(own, position)
    }
  }

  /** A watch of the whole table also covers partitions without a shard. */
  #onStart(range: FollowedRange): void {
    const { context, namespace } = this.#client
    range.isStarted = true
    const start = watcherOf(range)?.startedAt.positions
    if (start === undefined) return
    const groupOfShard = (prefix: Uint8Array) =>
      groupOf(namespace.fullKey(prefix), partitionCount(context))
    const { byGroup, applied } = start
    const groups =
      byGroup.size > 1 ? this.#table.layout.rowPrefixes.map(groupOfShard) : byGroup.keys()
    for (const group of groups) {
      const [position = 0, startIndex = Infinity] = [byGroup.get(group), applied.get(group)]
      range.progress.set(group, { group, position, startIndex })
    }
  }

  /** Passes on the held changes that all ranges have reached. Returns the ranges that had any. */
  #release(delivery: Delivery): FollowedRange[] {
    const released: FollowedRange[] = []
    for (const range of this.#ranges) {
      const { held } = range
      const last = held.at(-1)
      if (last === undefined) continue
      const isAhead = ({ stamp }: WatchedChange): boolean => !this.#hasTaken(stamp as Stamp)
      const count = isAhead(last) ? indexOfFirst(held, isAhead) : held.length
      if (count === 0) continue
      this.#add(held.slice(0, count), delivery)
      range.held = held.slice(count)
      released.push(range)
    }
    return released
  }

  /** Asks every source, because that also makes it advance to `stamp`. */
  #hasTaken(stamp: Stamp): boolean {
    return this.#ranges.map(({ source }) => source.reaches(stamp)).every(Boolean)
  }

  #reaches(stamp: Stamp): boolean {
    const isReleased = ({ held }: FollowedRange): boolean => (held[0]?.stamp ?? Infinity) > stamp
    return this.#hasTaken(stamp) && this.#ranges.every(isReleased) && !this.#isConfirming
  }

  #add(changes: readonly WatchedChange[], { events }: Delivery): void {
    const prefixLength = this.#client.namespace.range({}).prefix.length
    for (const { key: fullKey, value, revision, position } of changes) {
      // The copies do not keep the whole reply in memory.
      const key = new Uint8Array(fullKey.subarray(prefixLength))
      if (this.#table.layout.shardOfKey(key) === undefined) continue
      const row = value && { keyBytes: key, revision, value: new Uint8Array(value) }
      events.push({ name: nameOfKey(key), key, position, row })
    }
  }

  #fail(error: unknown): void {
    for (const subscriber of this.#subscribers) subscriber.end(error)
  }
}

const watcherOf = ({ source }: FollowedRange) =>
  source.current?.reader instanceof Watcher ? source.current.reader : undefined

const overlap = (a: KeySpan, b: KeySpan): boolean => isWithin(a.start, b) || isWithin(b.start, a)
