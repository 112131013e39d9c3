import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import type { WatchedChange } from '../../../base/protocol/reads/watch.ts'
import type { LoadSpec } from './range-loader.ts'
import { type Attempt, type Items, type RestartSpec, ResumingWatch } from './resuming-watch.ts'
import type { WatchContext } from './watch-context.ts'
import { foreignTagOf } from './watch-cursor.ts'
import { loadWatch } from './watch-load.ts'
import { type PollSender, sendOnce } from './watch-polls.ts'
import { findStart, Watcher, type WatchSpec } from './watcher.ts'

/** Makes a node answer an idle poll at its next tick. */
const URGENT = { holdMs: 1, mayHoldLong: false, isUrgent: true } as const
/** The cursor between `reset` and `synced`. A watch that resumes from it loads again. */
export const NO_CURSOR = ''

export interface OpenWatchSpec extends WatchSpec, LoadSpec, RestartSpec {}

/** `cursor` resumes the watch after this item. */
export type WatchItem =
  | { readonly type: 'change'; readonly change: WatchedChange; readonly cursor: string }
  /** `staleness`: the longest time, in ms, for which a group has had no replica that answers. */
  | { readonly type: 'progress'; readonly cursor: string; readonly staleness: number }
  | { readonly type: 'reset'; readonly cursor: string }
  | { readonly type: 'synced'; readonly cursor: string }

export type Watch = ResumingWatch<WatchItem, Watcher>

export interface OpenWatch<Item = WatchItem> extends Pick<Watch, 'start' | 'failure' | 'close'> {
  readonly isComplete?: boolean
  take(): Item | undefined
}

/** With `initial`, a watch begins with the keys, and loads them again if it loses its position. */
export function openWatch(
  context: WatchContext,
  spec: OpenWatchSpec,
  onReadable: () => void
): Watch {
  const watch: Watch = new ResumingWatch(context, spec, {
    open: (map) => openAttempt(context, spec, watch, map),
    progress: () => progressOf(watch),
    onReadable
  })
  return watch
}

function* openAttempt(
  context: WatchContext,
  spec: OpenWatchSpec,
  watch: Watch,
  map: ClusterMap
): Coroutine<Attempt<WatchItem, Watcher> | Failure> {
  // Only the first attempt resumes. After a restore, a stored cursor is one of the lost cluster.
  const mayResume = spec.from && !watch.lastProblem && !foreignTagOf(spec.from, map)
  watch.mustLoad = Boolean(spec.initial) && !mayResume
  const own = watch.mustLoad ? specOfLoad(spec, watch) : spec
  const start = yield* findStart(context, own, map)
  if ('code' in start) return start
  const watcher = new Watcher(context, own, start, watch.notify)
  const load = spec.initial === 'empty' ? [] : loadWatch(context, spec, watcher, watch)
  return { reader: watcher, items: itemsOf(watch, watcher, load) }
}

/** A load waits for positions, which advance without any change that the watcher would signal. */
function specOfLoad(spec: OpenWatchSpec, watch: Watch): OpenWatchSpec {
  const { initial, sendPoll: inner = sendOnce } = spec
  const sendPoll: PollSender = (poll, send, done) => {
    if (initial === 'empty' || !watch.mustLoad || poll.bytesMax === 0)
      return inner(poll, send, done)
    return inner({ ...poll, ...URGENT }, send, (outcome) => {
      done(outcome)
      if (watch.mustLoad) watch.notify()
    })
  }
  return { ...spec, from: undefined, sendPoll }
}

function* itemsOf(
  watch: Watch,
  watcher: Watcher,
  load: Iterable<WatchedChange | undefined>
): Items<WatchItem> {
  while (!watcher.isStarted) yield
  const { mustLoad } = watch
  if (mustLoad) {
    watch.scheduleProgress()
    yield { type: 'reset', cursor: NO_CURSOR }
    for (const change of load) yield change && { type: 'change', change, cursor: NO_CURSOR }
  }
  watch.follow()
  yield mustLoad ? { type: 'synced', cursor: watcher.cursor } : progressOf(watch)
  for (;;) {
    // Even a watch that is never idle reports its staleness.
    if (watch.isProgressDue) yield progressOf(watch)
    const change = watcher.take()
    yield change && { type: 'change', change, cursor: watcher.cursor }
  }
}

function progressOf(watch: Watch): WatchItem {
  watch.scheduleProgress()
  const cursor = (watch.isFollowing && watch.current?.reader.cursor) || NO_CURSOR
  return { type: 'progress', cursor, staleness: watch.staleness }
}
