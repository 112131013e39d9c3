import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import { knownMap } from '../first-map.ts'
import type { LoadSpec } from './range-loader.ts'
import { type Attempt, type Items, type RestartSpec, ResumingWatch } from './resuming-watch.ts'
import type { WatchContext } from './watch-context.ts'
import { foreignTagOf } from './watch-cursor.ts'
import { loadWatch } from './watch-load.ts'
import { type PollSender, sendOnce } from './watch-polls.ts'
import { Watcher, type WatchItem, type WatchSpec } from './watcher.ts'

/** Makes a node answer an idle poll at its next tick. */
const URGENT = { holdMs: 1, mayHoldLong: false, isUrgent: true } as const
/** The cursor between `reset` and `synced`. A watch that resumes from it loads again. */
export const NO_CURSOR = ''

export interface OpenWatchSpec extends WatchSpec, LoadSpec, RestartSpec {}

export type OpenWatchItem =
  | WatchItem
  | { readonly type: 'reset'; readonly cursor: string }
  | { readonly type: 'synced'; readonly cursor: string }

export type InitialWatch = ResumingWatch<OpenWatchItem, Watcher>

export interface OpenWatch<Item = OpenWatchItem>
  extends Pick<Watcher, 'start' | 'failure' | 'close'> {
  /** True once `take` has returned the last item. Only a feed with `until` has a last item. */
  readonly isComplete?: boolean
  take(): Item | undefined
}

export function openWatch(
  context: WatchContext,
  spec: OpenWatchSpec,
  onReadable: () => void
): OpenWatch {
  return spec.initial
    ? openInitialWatch(context, spec, onReadable)
    : new Watcher(context, spec, onReadable)
}

/** A watch that begins with the current keys, and loads them again if it has lost its position. */
export function openInitialWatch(
  context: WatchContext,
  spec: OpenWatchSpec,
  onReadable: () => void
): InitialWatch {
  const open = () => openAttempt(context, spec, watch)
  // For the times in which no watcher reports its own progress.
  const progress = (): OpenWatchItem => {
    watch.scheduleProgress()
    return { type: 'progress', cursor: NO_CURSOR, staleness: watch.staleness }
  }
  const watch: InitialWatch = new ResumingWatch(context, spec, { open, progress, onReadable })
  return watch
}

function* openAttempt(
  context: WatchContext,
  spec: OpenWatchSpec,
  watch: InitialWatch
): Coroutine<Attempt<OpenWatchItem, Watcher> | Failure> {
  const { from = NO_CURSOR, timeoutMs, initial, sendPoll: inner = sendOnce } = spec
  // Only the first attempt resumes from the cursor.
  watch.mustLoad = from === NO_CURSOR || watch.lastProblem !== undefined
  if (!watch.mustLoad) {
    const known = yield* knownMap(context, timeoutMs)
    if (!known.ok) return known.failure
    // After a restore or a recovery, a stored cursor is one of the cluster that was lost.
    const scope = { clusterId: known.map.clusterId, partitions: known.map.settings.partitions }
    watch.mustLoad = foreignTagOf(from, scope) !== undefined
  }
  // A load waits for positions, which advance without any change that the watcher would signal.
  const sendPoll: PollSender = (poll, send, done) => {
    if (initial === 'empty' || !watch.mustLoad || poll.bytesMax === 0)
      return inner(poll, send, done)
    return inner({ ...poll, ...URGENT }, send, (outcome) => {
      done(outcome)
      if (watch.mustLoad) watch.notify()
    })
  }
  const own = { ...spec, from: watch.mustLoad ? undefined : from, sendPoll }
  const watcher = new Watcher(context, own, watch.notify)
  return { reader: watcher, items: itemsOf(context, spec, watcher, watch) }
}

function* itemsOf(
  context: WatchContext,
  spec: OpenWatchSpec,
  watcher: Watcher,
  watch: InitialWatch
): Items<OpenWatchItem> {
  let first: OpenWatchItem | undefined = watcher.take()
  for (; first === undefined; first = watcher.take()) yield
  if (watch.mustLoad) {
    watch.scheduleProgress()
    yield { type: 'reset', cursor: NO_CURSOR }
    for (const change of spec.initial === 'empty' ? [] : loadWatch(context, spec, watcher, watch))
      yield change && { type: 'change', change, cursor: NO_CURSOR }
    first = { type: 'synced', cursor: watcher.cursor }
  }
  watch.follow()
  yield first
  for (;;) yield watcher.take()
}
