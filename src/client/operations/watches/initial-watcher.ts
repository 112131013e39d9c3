import type { Cancel } from '../../../base/platform/clock.ts'
import { spawn } from '../../../base/platform/coroutine.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import { knownMap } from '../first-map.ts'
import type { LoadSpec } from './range-loader.ts'
import { type RestartSpec, Restarts } from './restarts.ts'
import type { WatchContext } from './watch-context.ts'
import { foreignTagOf } from './watch-cursor.ts'
import { WatchLoad } from './watch-load.ts'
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

type State =
  /** There is no watcher: before the start, before a reload, and after the end. */
  | { readonly type: 'idle' }
  | { readonly type: 'starting' | 'resuming' | 'following'; readonly watcher: Watcher }
  | { readonly type: 'loading'; readonly watcher: Watcher; readonly load: WatchLoad | undefined }

/** A watch that begins with the current keys, and loads them again if it has lost its position. */
export class InitialWatcher implements OpenWatch {
  readonly restarts: Restarts
  readonly #context: WatchContext
  readonly #spec: OpenWatchSpec
  readonly #onReadable: () => void
  #state: State = { type: 'idle' }
  #stopStart: Cancel = () => {}
  #isTaking = false
  #mustLookAgain = false

  /** `onReadable` signals that an item or a failure may be available. */
  constructor(context: WatchContext, spec: OpenWatchSpec, onReadable: () => void) {
    this.#context = context
    this.#spec = spec
    this.#onReadable = onReadable
    this.restarts = new Restarts(context, spec, {
      restart: () => this.#watch(undefined),
      onLost: () => {
        if (this.#state.type === 'following') this.restarts.scheduleProgress()
        this.#leave()
      },
      staleness: () =>
        this.#state.type === 'following' ? this.#state.watcher.staleness : undefined,
      onProgressDue: this.#notify
    })
  }

  /** Undefined until `take` has returned all items. */
  get failure(): Failure | undefined {
    return this.restarts.failure
  }

  get watcher(): Pick<Watcher, 'startedAt' | 'positions'> | undefined {
    return this.#state.type === 'idle' ? undefined : this.#state.watcher
  }

  start(): void {
    const { from = NO_CURSOR, timeoutMs } = this.#spec
    if (from === NO_CURSOR) return this.#watch(undefined)
    this.#stopStart = spawn(knownMap(this.#context, timeoutMs), (known) => {
      if (!known.ok) {
        this.restarts.onLost(known.failure)
        return this.#notify()
      }
      // After a restore or a recovery, a stored cursor is one of the cluster that was lost.
      const scope = { clusterId: known.map.clusterId, partitions: known.map.settings.partitions }
      this.#watch(foreignTagOf(from, scope) === undefined ? from : undefined)
    })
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
    if (item !== undefined || !this.restarts.isProgressDue) return item
    this.restarts.scheduleProgress()
    return { type: 'progress', cursor: NO_CURSOR, staleness: this.restarts.staleness }
  }

  close(): void {
    this.restarts.close()
    this.#stopStart()
    this.#leave()
  }

  #next(): OpenWatchItem | undefined {
    const state = this.#state
    if (state.type === 'idle') return undefined
    const { watcher } = state
    if (state.type === 'loading') return this.#nextOfLoad(watcher, state.load)
    const item = watcher.take()
    if (item === undefined) {
      if (watcher.failure !== undefined) this.restarts.onLost(watcher.failure)
      return undefined
    }
    this.restarts.hasStarted = true
    if (state.type === 'starting') return this.#beginLoad(watcher)
    if (state.type === 'resuming') this.#state = { type: 'following', watcher }
    return item
  }

  #beginLoad(watcher: Watcher): OpenWatchItem {
    const onFailure = (failed: Failure): void => {
      this.restarts.onLoadFailure(failed)
      this.#notify()
    }
    const load =
      this.#spec.initial === 'empty'
        ? undefined
        : new WatchLoad(this.#context, this.#spec, { onProgress: this.#notify, onFailure })
    this.#state = { type: 'loading', watcher, load }
    this.restarts.scheduleProgress()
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
    if (watcher.failure !== undefined) this.restarts.onLost(watcher.failure)
    else if (load.advance(watcher.positions)) return this.#endLoad(watcher)
    return undefined
  }

  #endLoad(watcher: Watcher): OpenWatchItem {
    this.#state = { type: 'following', watcher }
    this.restarts.resetBackOff()
    this.restarts.cancelProgress()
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

  #leave(): void {
    const state = this.#state
    this.#state = { type: 'idle' }
    if (state.type !== 'idle') state.watcher.close()
    if (state.type === 'loading') state.load?.close()
  }

  readonly #notify = (): void => {
    if (this.#isTaking) this.#mustLookAgain = true
    else this.#onReadable()
  }
}
