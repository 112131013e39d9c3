import type { Cancel } from '../../../base/platform/clock.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Failure, OrFailure } from '../../../base/protocol/errors.ts'
import { type Stamp, stampAt } from '../../../base/protocol/history/stamp.ts'
import { type GroupId, groupOfPartition } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { bytesOfChange, type WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { resolveMoment } from '../moments/history-range.ts'
import type { WatchContext } from './watch-context.ts'
import { type PollerSpec, WatchPoller } from './watch-poller.ts'
import { newWatchedPartition } from './watched-partition.ts'

const BYTES_MAX = 8 * 1024 * 1024
const FIRST_PERIOD_MS = 1_000
const PERIOD_GROWTH = 4

interface KeyHistoryQuery extends Pick<PollerSpec, 'timeoutMs' | 'preferredNode' | 'sendPoll'> {
  readonly map: ClusterMap
  readonly key: Uint8Array
  /** It is exceeded to keep the changes of one stamp together. */
  readonly limit: number
  /** Omits the changes from this stamp on. */
  readonly before?: Stamp | undefined
}

export interface KeyHistory {
  /** The latest changes of the key, newest first. */
  readonly changes: readonly WatchedChange[]
  /** Where the history of the key's partition begins. */
  readonly oldest: Stamp
  /** False if the limit, BYTES_MAX or the timeout has ended the search before `oldest`. */
  readonly isComplete: boolean
  /** The `before` with which to continue. */
  readonly next: Stamp
}

export type KeyHistoryOutcome = OrFailure<KeyHistory>

type Done = (outcome: KeyHistoryOutcome) => void

/** Reads the changes of one key up to the present. `done` is not called after cancellation. */
export function readKeyHistory(context: WatchContext, query: KeyHistoryQuery, done: Done): Cancel {
  const search = new KeySearch(context, query, done)
  search.start()
  return () => search.cancel()
}

/**
 * The history has no index by key, and is read only forwards. The search therefore goes back in
 * ever longer periods, so that it finds recent changes without reading all of it.
 */
class KeySearch {
  readonly #context: WatchContext
  readonly #query: KeyHistoryQuery
  readonly #done: Done
  readonly #group: GroupId
  readonly #cancels: Cancel[] = []
  #changes: readonly WatchedChange[] = []
  #oldest: Stamp = 0
  /** The changes up to this stamp are yet to be found. */
  #until: Stamp = 0
  #periodMs = FIRST_PERIOD_MS
  #isOver = false

  constructor(context: WatchContext, query: KeyHistoryQuery, done: Done) {
    this.#context = context
    this.#query = query
    this.#done = done
    this.#group = groupOfPartition(partitionOf(query.key, query.map.settings.partitions))
  }

  start(): void {
    this.#readRange((now) => {
      const { timeoutMs, before = Infinity } = this.#query
      this.#until = Math.min(now, before - 1)
      this.#cancels.push(this.#context.timers.after(timeoutMs, () => this.#succeed()))
      this.#search()
    })
  }

  cancel(): void {
    this.#isOver = true
    for (const cancel of this.#cancels.splice(0)) cancel()
  }

  #readRange(then: (now: Stamp) => void): void {
    const query = { ...this.#query, groups: [this.#group] }
    const cancel = resolveMoment(this.#context, query, (moment) => {
      if (!moment.ok) return this.#end(moment)
      this.#oldest = moment.range.oldest
      then(moment.stamp)
    })
    this.#cancels.push(cancel)
  }

  #search(): void {
    const { key, limit } = this.#query
    const [newer, until] = [this.#changes, this.#until]
    if (until <= this.#oldest || newer.length >= limit) return this.#succeed()
    const since = Math.max(this.#oldest, until - stampAt(this.#periodMs))
    const partition = newWatchedPartition(this.#group, { position: 0 })
    let kept = newer
    let newestDropped: Stamp | undefined
    const spec = { ...this.#query, span: { start: key, end: keyAfter(key) }, prefersLeaders: true }
    const poller = new WatchPoller(this.#context, spec, {
      wants: () => true,
      onStarted: () => poller.closeUpTo(until),
      onChanges: (_, changes) => {
        const found = changes.filter(({ stamp = 0 }) => stamp <= until).reverse()
        const all = [...newer, ...found, ...kept.slice(newer.length)]
        kept = firstOf(all, limit)
        newestDropped = all[kept.length]?.stamp ?? newestDropped
      },
      onReply: () => {
        if (partition.closed < until) return
        poller.close()
        this.#changes = kept
        this.#until = newestDropped ?? since
        this.#periodMs *= PERIOD_GROWTH
        if (newestDropped === undefined) this.#search()
        else this.#succeed()
      },
      onFailure: (failure) => this.#onFailure(failure, since)
    })
    this.#cancels.push(() => poller.close())
    poller.start([partition], { since, previous: true })
  }

  /** Repeats the period if its beginning has been trimmed meanwhile. */
  #onFailure(failure: Failure, since: Stamp): void {
    if (failure.code !== 'compacted') return this.#end({ ok: false, failure })
    this.#readRange(() => {
      if (this.#oldest > since) this.#search()
      else this.#end({ ok: false, failure })
    })
  }

  #succeed(): void {
    const [changes, oldest, until] = [this.#changes, this.#oldest, this.#until]
    this.#end({ ok: true, changes, oldest, isComplete: until <= oldest, next: until + 1 })
  }

  #end(outcome: KeyHistoryOutcome): void {
    if (this.#isOver) return
    this.cancel()
    this.#done(outcome)
  }
}

function firstOf(changes: readonly WatchedChange[], limit: number): readonly WatchedChange[] {
  let bytes = 0
  for (const [count, change] of changes.entries()) {
    const isFull = count >= limit || bytes >= BYTES_MAX
    if (isFull && change.stamp !== changes[count - 1]?.stamp) return changes.slice(0, count)
    bytes += bytesOfChange(change)
  }
  return changes
}
