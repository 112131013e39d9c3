import type { Cancel } from '../../../base/platform/clock.ts'
import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { knownMap } from '../first-map.ts'
import { findMoment } from '../moments/history-range.ts'
import { type At, foreignTagOfMoment, formatMomentCursor } from '../moments/moment-cursor.ts'
import { type Attempt, Attempts, type Items, type RestartSpec } from '../watches/attempts.ts'
import { refuseForeignCursor } from '../watches/foreign-cursor.ts'
import { NO_CURSOR, type OpenWatch } from '../watches/initial-watcher.ts'
import type { LoadSpec } from '../watches/range-loader.ts'
import type { WatchContext } from '../watches/watch-context.ts'
import { ChangeMerger, type MergeSpec } from './change-merger.ts'
import { FeedLoad } from './feed-load.ts'

export interface FeedSpec
  extends Omit<LoadSpec, 'isRaw'>,
    Omit<MergeSpec, 'groups' | 'since' | 'upTo'>,
    RestartSpec {
  /** The moment to resume from. By default the feed starts now. */
  readonly from?: At | undefined
  /** The moment at which the feed ends. It needs `from`, and cannot be combined with `initial`. */
  readonly until?: At | undefined
}

type ItemKind =
  | { readonly type: 'changes' | 'reset' | 'synced' }
  | {
      readonly type: 'progress'
      readonly staleness: number
      readonly waitingFor: readonly number[]
    }

/** Unless `cursor` is empty, the consumer has exactly the moment `stamp` after this item. */
export type FeedItem = ItemKind & {
  readonly stamp: Stamp
  readonly cursor: string
  readonly changes: readonly WatchedChange[]
}

const ENDS_BEFORE_START = failure('invalid_argument', 'until is earlier than the start of the feed')

/** Delivers whole transactions in the order of their stamps, optionally after the current keys. */
export class ChangeFeed implements OpenWatch<FeedItem> {
  readonly attempts: Attempts<FeedItem, ChangeMerger>
  /** Whether `take` has returned the item whose cursor is `until`. */
  isComplete = false
  readonly #context: WatchContext
  readonly #spec: FeedSpec
  readonly #onReadable: () => void
  #map!: ClusterMap
  #load: FeedLoad | undefined
  /** The moment that the consumer has, or 0 before it is known. */
  #stamp = 0
  /** The stamp of `until`, once it is known. */
  #upTo: Stamp | undefined
  #stopNotice: Cancel | undefined

  /** `onReadable` signals that an item or a failure may be available. */
  constructor(context: WatchContext, spec: FeedSpec, onReadable: () => void) {
    this.#context = context
    this.#spec = spec
    this.#onReadable = onReadable
    this.attempts = new Attempts(context, spec, {
      open: () => this.#open(),
      progress: () => this.#progress(),
      onReadable: () => this.#notifyLater()
    })
    this.attempts.mustLoad = Boolean(spec.initial) && !spec.from
  }

  /** Undefined until `take` has returned all items. */
  get failure(): Failure | undefined {
    return this.attempts.failure
  }

  /** Estimates the memory of what has been fetched and not taken. */
  get bufferedBytes(): number {
    const merger = this.attempts.current?.reader
    return merger === undefined ? 0 : merger.bufferedBytes + (this.#load?.bufferedBytes ?? 0)
  }

  start(): void {
    this.attempts.start()
  }

  take(): FeedItem | undefined {
    return this.attempts.take()
  }

  /**
   * Whether all changes up to `stamp` have been taken. If not, the feed advances to it even if no
   * change follows; ask again after `onReadable`.
   */
  reaches(stamp: Stamp): boolean {
    const merger = this.attempts.current?.reader
    merger?.closeUpTo(stamp)
    return merger !== undefined && this.attempts.isFollowing && merger.stamp >= stamp
  }

  /** `onReadable` is not called afterwards. */
  close(): void {
    this.attempts.close()
    this.#stopNotice?.()
  }

  get #cursor(): string {
    return this.attempts.mustLoad ? NO_CURSOR : formatMomentCursor(this.#map, this.#stamp)
  }

  /** Finds the stamps at which the feed starts and ends. */
  *#open(): Coroutine<Attempt<FeedItem, ChangeMerger> | Failure> {
    const { attempts } = this
    const { timeoutMs, groupsOf, initial, until } = this.#spec
    const known = yield* knownMap(this.#context, timeoutMs)
    if (!known.ok) return known.failure
    const { map } = known
    this.#map = map
    const query = { map, groups: groupsOf(map.settings.partitions), timeoutMs }
    const from = this.#stamp === 0 ? this.#spec.from : this.#cursor
    const tag = attempts.mustLoad ? undefined : foreignTagOfMoment(from, map.clusterId)
    if (tag !== undefined && !initial) return yield* refuseForeignCursor(this.#context, tag, query)
    // After a restore or a recovery, a stored cursor is one of the cluster that was lost.
    attempts.mustLoad ||= tag !== undefined
    const at = attempts.mustLoad ? undefined : from
    const start = yield* findMoment(this.#context, { ...query, at })
    if (!start.ok) return start.failure
    this.#stamp = start.stamp
    if (until !== undefined && this.#upTo === undefined) {
      const end = yield* findMoment(this.#context, { ...query, at: until })
      // The history has the start, so a moment that is too old lies before it.
      if (end.ok ? end.stamp < start.stamp : end.failure.code === 'compacted')
        return ENDS_BEFORE_START
      if (!end.ok) return { ...end.failure, message: `until: ${end.failure.message}` }
      this.#upTo = end.stamp
    }
    const spec = { ...this.#spec, groups: query.groups, since: start.stamp, upTo: this.#upTo }
    const merger = new ChangeMerger(this.#context, spec, attempts.notify)
    this.#load = undefined
    if (!attempts.hasStarted) attempts.scheduleProgress()
    return { reader: merger, items: this.#items(merger) }
  }

  *#items(merger: ChangeMerger): Items<FeedItem> {
    // Until all groups are closed up to the start, a write could still get a stamp below it.
    while (merger.stamp < this.#stamp) yield
    const { mustLoad } = this.attempts
    if (mustLoad) yield* this.#loadKeys(merger)
    this.attempts.follow()
    yield mustLoad ? this.#item({ type: 'synced' }) : this.#progress()
    for (;;) {
      const item = this.#advance(merger, merger.take())
      yield item ?? (this.#stamp === this.#upTo ? this.#progress() : undefined)
    }
  }

  *#loadKeys(merger: ChangeMerger): Items<FeedItem> {
    yield this.#item({ type: 'reset' })
    if (this.#spec.initial === true) {
      // Each previous value must be one that the consumer has got, also that of an expired key.
      const spec = { ...this.#spec, map: this.#map, isRaw: this.#spec.previous ?? true }
      this.#load = new FeedLoad(this.#context, spec, merger, this.attempts)
      for (const batch of this.#load.batches()) yield this.#advance(merger, batch ?? [])
    }
    this.#stamp = merger.stamp
  }

  /** Moves the consumer past `changes`. Returns their item, unless there are none. */
  #advance(merger: ChangeMerger, changes: readonly WatchedChange[]): FeedItem | undefined {
    this.#stamp = changes.at(-1)?.stamp ?? merger.stamp
    return changes.length > 0 ? this.#item({ type: 'changes' }, changes) : undefined
  }

  #progress(): FeedItem {
    const merger = this.attempts.current?.reader
    const waitingFor = merger?.waitingFor ?? []
    merger?.refresh()
    return this.#item({ type: 'progress', staleness: this.attempts.staleness, waitingFor })
  }

  #item(kind: ItemKind, changes: readonly WatchedChange[] = []): FeedItem {
    this.isComplete = this.#stamp === this.#upTo
    if (this.isComplete) this.close()
    else this.attempts.scheduleProgress()
    return { ...kind, stamp: this.#stamp, cursor: this.#cursor, changes }
  }

  /** The replies of one turn then share a notice, and none interrupts its consumer. */
  #notifyLater(): void {
    this.#stopNotice ??= this.#context.timers.after(0, () => {
      this.#stopNotice = undefined
      this.#onReadable()
    })
  }
}
