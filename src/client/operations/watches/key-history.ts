import { type Coroutine, suspend, within } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Failed, Failure, OrFailure } from '../../../base/protocol/errors.ts'
import { type Stamp, stampAt } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { keyAfter } from '../../../base/protocol/reads/scan.ts'
import { bytesOfChange, type WatchedChange } from '../../../base/protocol/reads/watch.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import { findMoment } from '../moments/history-range.ts'
import type { WatchContext } from './watch-context.ts'
import { type PollerSpec, WatchPoller } from './watch-poller.ts'
import { WatchedPartition } from './watched-partition.ts'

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

/** Where a search is. It holds a valid result at any time, because a timeout may end it. */
interface Search extends KeyHistoryQuery {
  readonly groups: readonly [GroupId]
  changes: readonly WatchedChange[]
  oldest: Stamp
  /** The changes up to this stamp are yet to be found. */
  until: Stamp
}

/** Reads the changes of one key up to the present. */
export function* readKeyHistory(
  context: WatchContext,
  query: KeyHistoryQuery
): Coroutine<KeyHistoryOutcome> {
  const { key, map, timeoutMs, before = Infinity } = query
  const groups = [groupOf(key, map.settings.partitions)] as const
  const now = yield* findMoment(context, { map, timeoutMs, groups })
  if (!now.ok) return now
  const start = { changes: [], oldest: now.range.oldest, until: Math.min(now.stamp, before - 1) }
  const search: Search = { ...query, groups, ...start }
  const failed = yield* within(context.timers, timeoutMs, searchBack(context, search))
  const { changes, oldest, until } = search
  return failed ?? { ok: true, changes, oldest, isComplete: until <= oldest, next: until + 1 }
}

/**
 * The history has no index by key, and is read only forwards. The search therefore goes back in
 * ever longer periods, so that it finds recent changes without reading all of it.
 */
function* searchBack(context: WatchContext, search: Search): Coroutine<Failed | undefined> {
  let periodMs = FIRST_PERIOD_MS
  while (search.until > search.oldest && search.changes.length < search.limit) {
    const since = Math.max(search.oldest, search.until - stampAt(periodMs))
    const failure = yield* readPeriod(context, search, since)
    if (failure === undefined) {
      if (search.until !== since) break
      periodMs *= PERIOD_GROWTH
      continue
    }
    // Repeat the period if its beginning has been trimmed meanwhile.
    const now = failure.code === 'compacted' ? yield* findMoment(context, search) : undefined
    if (now?.ok === false) return now
    if (now === undefined || now.range.oldest <= since) return { ok: false, failure }
    search.oldest = now.range.oldest
  }
  return undefined
}

/** Adds the changes after `since`. If not all of them fit, `until` stays above `since`. */
function readPeriod(context: WatchContext, search: Search, since: Stamp) {
  const { key, limit, groups, changes: newer, until } = search
  const partition = new WatchedPartition(groups[0])
  let kept = newer
  let newestDropped: Stamp | undefined
  const spec = { ...search, span: { start: key, end: keyAfter(key) }, prefersLeaders: true }
  return suspend<Failure | undefined>((done) => {
    const poller = new WatchPoller(context, spec, {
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
        search.changes = kept
        search.until = newestDropped ?? since
        done(undefined)
      },
      onFailure: done
    })
    poller.start([partition], { since, previous: true })
    return () => poller.close()
  })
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
