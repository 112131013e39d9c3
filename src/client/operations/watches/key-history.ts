import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, spawn, suspend, within } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Failed, Failure, OrFailure } from '../../../base/protocol/errors.ts'
import { type Stamp, stampAt } from '../../../base/protocol/history/stamp.ts'
import { type GroupId, groupOfPartition } from '../../../base/protocol/ids.ts'
import { partitionOf } from '../../../base/protocol/keys/partitioning.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { bytesOfChange, type WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { findMoment } from '../moments/history-range.ts'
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
  return spawn(new KeySearch(context, query).run(), done)
}

/**
 * The history has no index by key, and is read only forwards. The search therefore goes back in
 * ever longer periods, so that it finds recent changes without reading all of it.
 */
class KeySearch {
  readonly #context: WatchContext
  readonly #query: KeyHistoryQuery
  readonly #group: GroupId
  #changes: readonly WatchedChange[] = []
  #oldest: Stamp = 0
  /** The changes up to this stamp are yet to be found. */
  #until: Stamp = 0

  constructor(context: WatchContext, query: KeyHistoryQuery) {
    this.#context = context
    this.#query = query
    this.#group = groupOfPartition(partitionOf(query.key, query.map.settings.partitions))
  }

  *run(): Coroutine<KeyHistoryOutcome> {
    const { timeoutMs, before = Infinity } = this.#query
    const now = yield* this.#readRange()
    if (!now.ok) return now
    this.#until = Math.min(now.stamp, before - 1)
    const failed = yield* within(this.#context.timers, timeoutMs, this.#search())
    const [changes, oldest, until] = [this.#changes, this.#oldest, this.#until]
    return failed ?? { ok: true, changes, oldest, isComplete: until <= oldest, next: until + 1 }
  }

  *#readRange() {
    const now = yield* findMoment(this.#context, { ...this.#query, groups: [this.#group] })
    if (now.ok) this.#oldest = now.range.oldest
    return now
  }

  *#search(): Coroutine<Failed | undefined> {
    let periodMs = FIRST_PERIOD_MS
    while (this.#until > this.#oldest && this.#changes.length < this.#query.limit) {
      const since = Math.max(this.#oldest, this.#until - stampAt(periodMs))
      const failure = yield* this.#readPeriod(since)
      if (failure === undefined) {
        if (this.#until !== since) break
        periodMs *= PERIOD_GROWTH
        continue
      }
      // Repeat the period if its beginning has been trimmed meanwhile.
      const now = failure.code === 'compacted' ? yield* this.#readRange() : undefined
      if (now?.ok === false) return now
      if (this.#oldest <= since) return { ok: false, failure }
    }
    return undefined
  }

  /** Adds the changes after `since`. If not all of them fit, `#until` stays above `since`. */
  *#readPeriod(since: Stamp): Coroutine<Failure | undefined> {
    const { key, limit } = this.#query
    const [newer, until] = [this.#changes, this.#until]
    const partition = newWatchedPartition(this.#group, { position: 0 })
    let kept = newer
    let newestDropped: Stamp | undefined
    const spec = { ...this.#query, span: { start: key, end: keyAfter(key) }, prefersLeaders: true }
    return yield* suspend<Failure | undefined>((done) => {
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
          done(undefined)
        },
        onFailure: done
      })
      poller.start([partition], { since, previous: true })
      return () => poller.close()
    })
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
