import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, spawn } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { knownMap } from '../first-map.ts'
import { findMoment } from '../moments/history-range.ts'
import { type At, foreignTagOfMoment, formatMomentCursor } from '../moments/moment-cursor.ts'
import { refuseForeignCursor } from '../watches/foreign-cursor.ts'
import { NO_CURSOR, type OpenWatch } from '../watches/initial-watcher.ts'
import type { LoadSpec } from '../watches/range-loader.ts'
import { type RestartSpec, Restarts } from '../watches/restarts.ts'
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

/** One attempt to follow the cluster. A failure ends it. */
interface Run {
  readonly merger: ChangeMerger
  phase: 'starting' | 'loading' | 'following'
  load?: FeedLoad
}

const ENDS_BEFORE_START = failure('invalid_argument', 'until is earlier than the start of the feed')

/** Delivers whole transactions in the order of their stamps, optionally after the current keys. */
export class ChangeFeed implements OpenWatch<FeedItem> {
  readonly restarts: Restarts
  readonly #context: WatchContext
  readonly #spec: FeedSpec
  readonly #onReadable: () => void
  #map!: ClusterMap
  #run: Run | undefined
  /** The moment that the consumer has, or 0 before it is known. */
  #stamp = 0
  /** The stamp of `until`, once it is known. */
  #upTo: Stamp | undefined
  #isComplete = false
  #mustLoad: boolean
  #stopStart: Cancel = () => {}
  #stopNotice: Cancel | undefined

  /** `onReadable` signals that an item or a failure may be available. */
  constructor(context: WatchContext, spec: FeedSpec, onReadable: () => void) {
    this.#context = context
    this.#spec = spec
    this.#onReadable = onReadable
    this.#mustLoad = Boolean(spec.initial) && !spec.from
    this.restarts = new Restarts(context, spec, {
      restart: () => this.start(),
      onLost: (failed) => this.#endAttempt(failed),
      staleness: () => (this.#run?.phase === 'following' ? this.#run.merger.staleness : undefined),
      onProgressDue: onReadable
    })
  }

  /** Undefined until `take` has returned all items. */
  get failure(): Failure | undefined {
    return this.restarts.failure
  }

  /** Whether `take` has returned the item whose cursor is `until`. */
  get isComplete(): boolean {
    return this.#isComplete
  }

  /** Estimates the memory of what has been fetched and not taken. */
  get bufferedBytes(): number {
    return (this.#run?.merger.bufferedBytes ?? 0) + (this.#run?.load?.bufferedBytes ?? 0)
  }

  start(): void {
    this.#stopStart = spawn(this.#findStart(), (failed) =>
      failed === undefined ? this.#merge() : this.restarts.onLost(failed)
    )
  }

  take(): FeedItem | undefined {
    const run = this.#run
    const item = run && this.#next(run)
    if (item !== undefined) return item
    if (run?.merger.failure !== undefined) this.restarts.onLost(run.merger.failure)
    return this.restarts.isProgressDue ? this.#progress() : undefined
  }

  /**
   * Whether all changes up to `stamp` have been taken. If not, the feed advances to it even if no
   * change follows; ask again after `onReadable`.
   */
  reaches(stamp: Stamp): boolean {
    const run = this.#run
    run?.merger.closeUpTo(stamp)
    return run?.phase === 'following' && run.merger.stamp >= stamp
  }

  /** `onReadable` is not called afterwards. */
  close(): void {
    this.restarts.close()
    this.#stopStart()
    this.#endRun()
    this.#stopNotice?.()
  }

  get #cursor(): string {
    return this.#mustLoad ? NO_CURSOR : formatMomentCursor(this.#map, this.#stamp)
  }

  /** Finds the stamps at which the feed starts and ends. */
  *#findStart(): Coroutine<Failure | undefined> {
    const { timeoutMs, groupsOf, initial, until } = this.#spec
    const known = yield* knownMap(this.#context, timeoutMs)
    if (!known.ok) return known.failure
    const { map } = known
    this.#map = map
    const groups = groupsOf(map.settings.partitions)
    const from = this.#stamp === 0 ? this.#spec.from : this.#cursor
    const tag = this.#mustLoad ? undefined : foreignTagOfMoment(from, map.clusterId)
    if (tag !== undefined && !initial) {
      const cursor = { tag, group: groups[0] as GroupId, timeoutMs }
      return yield* refuseForeignCursor(this.#context, cursor)
    }
    // After a restore or a recovery, a stored cursor is one of the cluster that was lost.
    this.#mustLoad ||= tag !== undefined
    const query = { map, groups, timeoutMs, at: this.#mustLoad ? undefined : from }
    const start = yield* findMoment(this.#context, query)
    if (!start.ok) return start.failure
    this.#stamp = start.stamp
    if (until === undefined || this.#upTo !== undefined) return undefined
    const end = yield* findMoment(this.#context, { ...query, at: until })
    // The history has the start, so a moment that is too old lies before it.
    if (end.ok ? end.stamp < start.stamp : end.failure.code === 'compacted')
      return ENDS_BEFORE_START
    if (!end.ok) return { ...end.failure, message: `until: ${end.failure.message}` }
    this.#upTo = end.stamp
    return undefined
  }

  #merge(): void {
    const groups = this.#spec.groupsOf(this.#map.settings.partitions)
    const spec = { ...this.#spec, groups, since: this.#stamp, upTo: this.#upTo }
    const merger = new ChangeMerger(this.#context, spec, this.#notify)
    this.#run = { merger, phase: 'starting' }
    if (!this.restarts.hasStarted) this.restarts.scheduleProgress()
    merger.start()
  }

  #next(run: Run): FeedItem | undefined {
    const { merger, phase, load } = run
    // Until all groups are closed up to the start, a write could still get a stamp below it.
    if (phase === 'starting') return merger.stamp < this.#stamp ? undefined : this.#begin(run)
    const changes = (phase === 'loading' ? load?.take() : merger.take()) ?? []
    this.#stamp = changes.at(-1)?.stamp ?? merger.stamp
    if (changes.length > 0) return this.#item({ type: 'changes' }, changes)
    if (this.#stamp === this.#upTo) return this.#progress()
    if (phase === 'following' || load?.isComplete === false) return undefined
    this.#follow(run)
    return this.#item({ type: 'synced' })
  }

  #begin(run: Run): FeedItem {
    if (!this.#mustLoad) {
      this.#follow(run)
      return this.#progress()
    }
    run.phase = 'loading'
    if (this.#spec.initial === true) {
      // Each previous value must be one that the consumer has got, also that of an expired key.
      const spec = { ...this.#spec, map: this.#map, isRaw: this.#spec.previous ?? true }
      run.load = new FeedLoad(this.#context, spec, run.merger, {
        onProgress: this.#notify,
        onFailure: (failed) => this.restarts.onLoadFailure(failed)
      })
    }
    return this.#item({ type: 'reset' })
  }

  #follow(run: Run): void {
    run.phase = 'following'
    this.#mustLoad = false
    this.restarts.resetBackOff()
  }

  #progress(): FeedItem {
    const merger = this.#run?.merger
    const waitingFor = merger?.waitingFor ?? []
    merger?.refresh()
    return this.#item({ type: 'progress', staleness: this.restarts.staleness, waitingFor })
  }

  #item(kind: ItemKind, changes: readonly WatchedChange[] = []): FeedItem {
    this.restarts.hasStarted = true
    this.#isComplete = this.#stamp === this.#upTo
    if (this.#isComplete) this.close()
    else this.restarts.scheduleProgress()
    return { ...kind, stamp: this.#stamp, cursor: this.#cursor, changes }
  }

  #endAttempt({ code }: Failure): void {
    this.#mustLoad ||= code === 'compacted'
    if (!this.restarts.isClosed) return this.#endRun()
    this.close()
    this.#stopNotice = this.#context.timers.after(0, this.#onReadable)
  }

  #endRun(): void {
    this.#run?.merger.close()
    this.#run?.load?.close()
    this.#run = undefined
  }

  /** Notifies in a later turn, because a request that `take` sends may complete at once. */
  readonly #notify = (): void => {
    this.#stopNotice ??= this.#context.timers.after(0, () => {
      this.#stopNotice = undefined
      this.#onReadable()
    })
  }
}
