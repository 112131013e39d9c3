import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { findMoment } from '../moments/history-range.ts'
import { type At, foreignTagOfMoment, formatMomentCursor } from '../moments/moment-cursor.ts'
import { refuseForeignCursor } from '../watches/foreign-cursor.ts'
import { NO_CURSOR } from '../watches/open-watch.ts'
import type { LoadSpec } from '../watches/range-loader.ts'
import {
  type Attempt,
  type Items,
  type RestartSpec,
  ResumingWatch
} from '../watches/resuming-watch.ts'
import type { WatchContext } from '../watches/watch-context.ts'
import { ChangeMerger, type MergeSpec } from './change-merger.ts'
import { loadFeed } from './feed-load.ts'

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

export type ChangeFeed = ResumingWatch<FeedItem, ChangeMerger>

/** Delivers whole transactions in the order of their stamps, optionally after the current keys. */
export function openFeed(
  context: WatchContext,
  spec: FeedSpec,
  onReadable: () => void
): ChangeFeed {
  return new FeedSource(context, spec, onReadable).feed
}

class FeedSource {
  readonly feed: ChangeFeed
  readonly #context: WatchContext
  readonly #spec: FeedSpec
  #map!: ClusterMap
  /** The moment that the consumer has, or 0 before it is known. */
  #stamp = 0
  /** The stamp of `until`, once it is known. */
  #upTo: Stamp | undefined

  constructor(context: WatchContext, spec: FeedSpec, onReadable: () => void) {
    this.#context = context
    this.#spec = spec
    const source = { open: this.#open.bind(this), progress: () => this.#progress() }
    this.feed = new ResumingWatch(context, spec, { ...source, onReadable, signalsLater: true })
    this.feed.mustLoad = Boolean(spec.initial) && !spec.from
  }

  get #cursor(): string {
    return this.feed.mustLoad ? NO_CURSOR : formatMomentCursor(this.#map, this.#stamp)
  }

  /** Finds the stamps at which the feed starts and ends. */
  *#open(map: ClusterMap): Coroutine<Attempt<FeedItem, ChangeMerger> | Failure> {
    const { feed } = this
    const { timeoutMs, groupsOf, initial, until } = this.#spec
    this.#map = map
    const query = { map, groups: groupsOf(map.settings.partitions), timeoutMs }
    const from = this.#stamp === 0 ? this.#spec.from : this.#cursor
    const tag = feed.mustLoad ? undefined : foreignTagOfMoment(from, map.clusterId)
    if (tag !== undefined && !initial) return yield* refuseForeignCursor(this.#context, tag, query)
    // After a restore or a recovery, a stored cursor is one of the cluster that was lost.
    feed.mustLoad ||= tag !== undefined
    const at = feed.mustLoad ? undefined : from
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
    const merger = new ChangeMerger(this.#context, spec, feed.notify)
    if (!feed.hasStarted) feed.scheduleProgress()
    return { reader: merger, items: this.#items(merger) }
  }

  *#items(merger: ChangeMerger): Items<FeedItem> {
    // Until all groups are closed up to the start, a write could still get a stamp below it.
    while (merger.stamp < this.#stamp) yield
    const { mustLoad } = this.feed
    if (mustLoad) yield* this.#loadKeys(merger)
    this.feed.follow()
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
      for (const batch of loadFeed(this.#context, spec, merger, this.feed))
        yield this.#advance(merger, batch ?? [])
    }
    this.#stamp = merger.stamp
  }

  /** Moves the consumer past `changes`. Returns their item, unless there are none. */
  #advance(merger: ChangeMerger, changes: readonly WatchedChange[]): FeedItem | undefined {
    this.#stamp = changes.at(-1)?.stamp ?? merger.stamp
    return changes.length > 0 ? this.#item({ type: 'changes' }, changes) : undefined
  }

  #progress(): FeedItem {
    const merger = this.feed.current?.reader
    const waitingFor = merger?.waitingFor ?? []
    merger?.refresh()
    return this.#item({ type: 'progress', staleness: this.feed.staleness, waitingFor })
  }

  #item(kind: ItemKind, changes: readonly WatchedChange[] = []): FeedItem {
    this.feed.isComplete = this.#stamp === this.#upTo
    if (this.feed.isComplete) this.feed.close()
    else this.feed.scheduleProgress()
    return { ...kind, stamp: this.#stamp, cursor: this.#cursor, changes }
  }
}
