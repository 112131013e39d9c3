import type { Cancel } from '../../../base/platform/clock.ts'
import { CODES, type Failure } from '../../../base/protocol/errors.ts'
import { type BackOffPolicy, backOff } from '../../routing/retry.ts'
import type { LoadSpec } from './range-loader.ts'
import type { WatchContext } from './watch-context.ts'
import { foreignTagOf } from './watch-cursor.ts'
import { WatchLoad } from './watch-load.ts'
import { type PollSender, sendOnce } from './watch-polls.ts'
import { PROGRESS_MS, Watcher, type WatchItem, type WatchSpec } from './watcher.ts'

/** All watches lose their positions together, for example in a restore, and must not load so. */
export const RELOAD_BACK_OFF: BackOffPolicy = { firstMs: 1_000, maxMs: 8_000, jitter: 'full' }
/** Makes a node answer an idle poll at its next tick. */
const URGENT = { holdMs: 1, mayHoldLong: false, isUrgent: true } as const
/** The cursor between `reset` and `synced`. A watch that resumes from it loads again. */
export const NO_CURSOR = ''

export interface OpenWatchSpec extends WatchSpec, LoadSpec {
  /** With `empty`, nothing is loaded between `reset` and `synced`. */
  readonly initial?: boolean | 'empty' | undefined
  /** With `initial`: a temporary failure does not end the watch even before its first item. */
  readonly retriesStart?: boolean
}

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

type State =
  /** There is no watcher: before the start, before a reload, and after the end. */
  | { readonly type: 'idle' }
  | { readonly type: 'starting' | 'resuming' | 'following'; readonly watcher: Watcher }
  | { readonly type: 'loading'; readonly watcher: Watcher; readonly load: WatchLoad | undefined }

/** A watch that begins with the current keys, and loads them again if it has lost its position. */
export class InitialWatcher implements OpenWatch {
  readonly #context: WatchContext
  readonly #spec: OpenWatchSpec
  readonly #onReadable: () => void
  #state: State = { type: 'idle' }
  #failure: Failure | undefined
  #lastProblem: Failure | undefined
  #hasStarted = false
  #reloads = 0
  /** When the reader was last known to be current, unless the state is `following`. */
  #currentAt: number
  #isProgressDue = false
  #isTaking = false
  #mustLookAgain = false
  #stopReload: Cancel = () => {}
  #stopProgress: Cancel = () => {}

  /** `onReadable` signals that an item or a failure may be available. */
  constructor(context: WatchContext, spec: OpenWatchSpec, onReadable: () => void) {
    this.#context = context
    this.#spec = spec
    this.#onReadable = onReadable
    this.#currentAt = context.clock.monotonic()
  }

  /** Undefined until `take` has returned all items. */
  get failure(): Failure | undefined {
    return this.#failure
  }

  /** The latest failure that did not end the watch. */
  get lastProblem(): Failure | undefined {
    return this.#lastProblem
  }

  /** As for a `Watcher`, but it keeps growing until a load is complete. */
  get staleness(): number {
    if (this.#state.type === 'following') return this.#state.watcher.staleness
    return Math.round(this.#context.clock.monotonic() - this.#currentAt)
  }

  start(): void {
    const { from = NO_CURSOR } = this.#spec
    const { map } = this.#context.view ?? {}
    // After a restore or a recovery, a stored cursor is one of the cluster that was lost.
    const scope = map && { clusterId: map.clusterId, partitions: map.settings.partitions }
    const isForeign = scope !== undefined && foreignTagOf(from, scope) !== undefined
    this.#watch(from === NO_CURSOR || isForeign ? undefined : from)
  }

  /** The changes of one command are available together, so a reader that takes all splits none. */
  take(): OpenWatchItem | undefined {
    let item: OpenWatchItem | undefined
    this.#isTaking = true
    do {
      this.#mustLookAgain = false
      item = this.#next()
    } while (item === undefined && this.#mustLookAgain)
    this.#isTaking = false
    if (item !== undefined || !this.#isProgressDue) return item
    this.#scheduleProgress()
    return { type: 'progress', cursor: NO_CURSOR, staleness: this.staleness }
  }

  close(): void {
    this.#stopReload()
    this.#cancelProgress()
    this.#leave()
  }

  #next(): OpenWatchItem | undefined {
    const state = this.#state
    if (state.type === 'idle') return undefined
    const { watcher } = state
    if (state.type === 'loading') return this.#nextOfLoad(watcher, state.load)
    const item = watcher.take()
    if (item === undefined) {
      if (watcher.failure !== undefined) this.#onLost(watcher.failure)
      return undefined
    }
    this.#hasStarted = true
    if (state.type === 'starting') return this.#beginLoad(watcher)
    if (state.type === 'resuming') this.#state = { type: 'following', watcher }
    return item
  }

  #beginLoad(watcher: Watcher): OpenWatchItem {
    const onFailure = (failed: Failure): void => {
      if (isTemporary(failed)) this.#lastProblem = failed
      else this.#onLost(failed)
      this.#notify()
    }
    const load =
      this.#spec.initial === 'empty'
        ? undefined
        : new WatchLoad(this.#context, this.#spec, { onProgress: this.#notify, onFailure })
    this.#state = { type: 'loading', watcher, load }
    this.#scheduleProgress()
    return { type: 'reset', cursor: NO_CURSOR }
  }

  #nextOfLoad(watcher: Watcher, load: WatchLoad | undefined): OpenWatchItem | undefined {
    if (load === undefined) return this.#endLoad(watcher)
    const entry = load.takeEntry()
    if (entry !== undefined) return { type: 'change', change: entry, cursor: NO_CURSOR }
    if (load.isScanning) return undefined
    for (let item = watcher.take(); item !== undefined; item = watcher.take()) {
      if (item.type === 'change' && load.isNews(item.change)) return { ...item, cursor: NO_CURSOR }
    }
    if (watcher.failure !== undefined) this.#onLost(watcher.failure)
    else if (load.advance(watcher.positions)) return this.#endLoad(watcher)
    return undefined
  }

  #endLoad(watcher: Watcher): OpenWatchItem {
    this.#state = { type: 'following', watcher }
    this.#reloads = 0
    this.#cancelProgress()
    return { type: 'synced', cursor: watcher.cursor }
  }

  #watch(from: string | undefined): void {
    const spec = { ...this.#spec, from, sendPoll: this.#sendPoll }
    const watcher = new Watcher(this.#context, spec, this.#notify)
    this.#state = { type: from === undefined ? 'starting' : 'resuming', watcher }
    watcher.start()
  }

  /** A load waits for positions, which advance without any change that the watcher would signal. */
  readonly #sendPoll: PollSender = (poll, send, done) => {
    const { sendPoll = sendOnce, initial } = this.#spec
    const { type } = this.#state
    const willLoad = initial !== 'empty' && (type === 'starting' || type === 'loading')
    if (!willLoad || poll.bytesMax === 0) return sendPoll(poll, send, done)
    return sendPoll({ ...poll, ...URGENT }, send, (outcome) => {
      done(outcome)
      if (this.#state.type === 'loading') this.#notify()
    })
  }

  #onLost(failed: Failure): void {
    const mayRetry = this.#hasStarted || this.#spec.retriesStart === true
    const { clock, timers, random } = this.#context
    if (failed.code !== 'compacted' && !(mayRetry && isTemporary(failed))) {
      this.#failure ??= failed
      this.close()
      return
    }
    this.#lastProblem = failed
    if (this.#state.type === 'following') {
      this.#currentAt = clock.monotonic() - this.staleness
      this.#scheduleProgress()
    }
    this.#leave()
    const delayMs = backOff(this.#reloads++, random, RELOAD_BACK_OFF)
    this.#stopReload = timers.after(delayMs, () => this.#watch(undefined))
  }

  #leave(): void {
    const state = this.#state
    this.#state = { type: 'idle' }
    if (state.type !== 'idle') state.watcher.close()
    if (state.type === 'loading') state.load?.close()
  }

  #scheduleProgress(): void {
    this.#cancelProgress()
    this.#stopProgress = this.#context.timers.after(PROGRESS_MS, () => {
      this.#isProgressDue = true
      this.#notify()
    })
  }

  #cancelProgress(): void {
    this.#isProgressDue = false
    this.#stopProgress()
  }

  readonly #notify = (): void => {
    if (this.#isTaking) this.#mustLookAgain = true
    else this.#onReadable()
  }
}

export const isTemporary = ({ code }: Failure): boolean => CODES[code].retryable
