import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import { knownMap } from '../first-map.ts'
import { type Attempt, Attempts, type Items, type RestartSpec } from './attempts.ts'
import type { LoadSpec } from './range-loader.ts'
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
  return new (spec.initial ? InitialWatcher : Watcher)(context, spec, onReadable)
}

/** A watch that begins with the current keys, and loads them again if it has lost its position. */
export class InitialWatcher implements OpenWatch {
  readonly attempts: Attempts<OpenWatchItem, Watcher>
  readonly #context: WatchContext
  readonly #spec: OpenWatchSpec

  /** `onReadable` signals that an item or a failure may be available. */
  constructor(context: WatchContext, spec: OpenWatchSpec, onReadable: () => void) {
    this.#context = context
    this.#spec = spec
    const source = { open: () => this.#open(), progress: () => this.#progress(), onReadable }
    this.attempts = new Attempts(context, spec, source)
  }

  /** Undefined until `take` has returned all items. */
  get failure(): Failure | undefined {
    return this.attempts.failure
  }

  start(): void {
    this.attempts.start()
  }

  /** The changes of one command are available together, so a reader that takes all splits none. */
  take(): OpenWatchItem | undefined {
    return this.attempts.take()
  }

  close(): void {
    this.attempts.close()
  }

  *#open(): Coroutine<Attempt<OpenWatchItem, Watcher> | Failure> {
    const { attempts } = this
    const { from = NO_CURSOR, timeoutMs } = this.#spec
    // Only the first attempt resumes from the cursor.
    attempts.mustLoad = from === NO_CURSOR || attempts.lastProblem !== undefined
    if (!attempts.mustLoad) {
      const known = yield* knownMap(this.#context, timeoutMs)
      if (!known.ok) return known.failure
      // After a restore or a recovery, a stored cursor is one of the cluster that was lost.
      const scope = { clusterId: known.map.clusterId, partitions: known.map.settings.partitions }
      attempts.mustLoad = foreignTagOf(from, scope) !== undefined
    }
    const own = { from: attempts.mustLoad ? undefined : from, sendPoll: this.#sendPoll }
    const watcher = new Watcher(this.#context, { ...this.#spec, ...own }, attempts.notify)
    return { reader: watcher, items: this.#items(watcher) }
  }

  *#items(watcher: Watcher): Items<OpenWatchItem> {
    let first: OpenWatchItem | undefined = watcher.take()
    for (; first === undefined; first = watcher.take()) yield
    if (this.attempts.mustLoad) {
      this.attempts.scheduleProgress()
      yield { type: 'reset', cursor: NO_CURSOR }
      if (this.#spec.initial !== 'empty')
        for (const change of loadWatch(this.#context, this.#spec, watcher, this.attempts))
          yield change && { type: 'change', change, cursor: NO_CURSOR }
      first = { type: 'synced', cursor: watcher.cursor }
    }
    this.attempts.follow()
    yield first
    for (;;) yield watcher.take()
  }

  /** For the times in which no watcher reports its own progress. */
  #progress(): OpenWatchItem {
    this.attempts.scheduleProgress()
    return { type: 'progress', cursor: NO_CURSOR, staleness: this.attempts.staleness }
  }

  /** A load waits for positions, which advance without any change that the watcher would signal. */
  readonly #sendPoll: PollSender = (poll, send, done) => {
    const { sendPoll = sendOnce, initial } = this.#spec
    const willLoad = initial !== 'empty' && this.attempts.mustLoad
    if (!willLoad || poll.bytesMax === 0) return sendPoll(poll, send, done)
    return sendPoll({ ...poll, ...URGENT }, send, (outcome) => {
      done(outcome)
      if (this.attempts.mustLoad) this.attempts.notify()
    })
  }
}
