import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, Task } from '../../../base/platform/coroutine.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import { type BackOffPolicy, backOff } from '../../routing/calls/retry.ts'
import { request } from '../requests.ts'
import type { WatchContext } from './watch-context.ts'
import type { Watcher } from './watcher.ts'

/** The time between `progress` items: half the documented one, to allow for delays. */
const PROGRESS_MS = 5_000
/** All watches lose their positions together, as in a restore, and must not all load at once. */
const RESTART_BACK_OFF: BackOffPolicy = { firstMs: 1_000, maxMs: 8_000, jitter: 'full' }
const NO_MAP = failure('unavailable', 'the cluster map is not known yet; retry shortly')

export interface RestartSpec {
  readonly timeoutMs: number
  /** With `empty`, nothing is loaded between `reset` and `synced`. */
  readonly initial?: boolean | 'empty' | undefined
  /** Whether a temporary failure before the first item is retried too. */
  readonly retriesStart?: boolean
}

/**
 * Yields items, and undefined while it has to wait. It runs only within `take`, so a slow consumer
 * holds it back. At the end of its attempt it is dropped, without its `finally` blocks.
 */
export type Items<Item, Result = void> = Generator<Item | undefined, Result, undefined>

/** Polls for changes. Its failure ends the attempt. */
interface ChangeReader
  extends Pick<Watcher, 'start' | 'close' | 'failure' | 'staleness' | 'bufferedBytes'> {
  reaches?(stamp: Stamp): boolean
}

export interface Attempt<Item, Reader> {
  readonly reader: Reader
  /** They may load the keys, and then follow the changes for ever. */
  readonly items: Items<Item>
}

interface Source<Item, Reader> {
  open(map: ClusterMap): Coroutine<Attempt<Item, Reader> | Failure>
  /** The item for the time that `scheduleProgress` has set. */
  progress(): Item
  /** Signals that an item or a failure may be available. */
  onReadable(): void
  /** Calls `onReadable` in a later turn, once for all replies of this one. */
  readonly signalsLater?: boolean
}

/** A watch or a change feed. It may load the keys, and makes a new attempt after a failure. */
export class ResumingWatch<Item = unknown, Reader extends ChangeReader = ChangeReader> {
  /** The failure that has ended the watch for good. Undefined while items are left. */
  failure: Failure | undefined
  /** The latest failure that did not end it. */
  lastProblem: Failure | undefined
  /** Whether the consumer has no position, and so must get the keys before any change. */
  mustLoad = false
  /** Whether `take` has returned an item. */
  hasStarted = false
  isFollowing = false
  isProgressDue = false
  /** Whether `take` has returned the last item. Only a feed with `until` has one. */
  isComplete = false
  isClosed = false
  /** The memory of the keys that a feed has scanned and not delivered. */
  loadedBytes = 0
  current: Attempt<Item, Reader> | undefined
  readonly #context: WatchContext
  readonly #spec: RestartSpec
  readonly #source: Source<Item, Reader>
  #restarts = 0
  /** When the consumer was last known to be current, unless the watch follows changes. */
  #currentAt: number
  #isTaking = false
  #stopProgress: Cancel = () => {}
  #stopSignal: Cancel | undefined
  /** Stops the opening, the work of `wait`, or the pause before a restart. */
  #stopWork: Cancel = () => {}

  constructor(context: WatchContext, spec: RestartSpec, source: Source<Item, Reader>) {
    this.#context = context
    this.#spec = spec
    this.#source = source
    this.#currentAt = context.clock.monotonic()
  }

  /** In ms. It keeps growing until a load is complete. */
  get staleness(): number {
    const reader = this.isFollowing ? this.current?.reader : undefined
    return reader?.staleness ?? Math.round(this.#context.clock.monotonic() - this.#currentAt)
  }

  /** Estimates the memory of what has been fetched and not taken. */
  get bufferedBytes(): number {
    return (this.current?.reader.bufferedBytes ?? 0) + this.loadedBytes
  }

  start(): void {
    this.#work(this.#open(), (opened) => {
      if (!('reader' in opened)) return this.#lose(opened)
      this.current = opened
      opened.reader.start()
    })
  }

  /** The changes of one command are available together, so a reader that takes all splits none. */
  take(): Item | undefined {
    this.#isTaking = true
    let item = this.current?.items.next().value as Item | undefined
    const failed = item === undefined ? this.current?.reader.failure : undefined
    if (failed !== undefined) this.#lose(failed)
    if (this.isProgressDue) item ??= this.#source.progress()
    this.#isTaking = false
    this.hasStarted ||= item !== undefined
    return item
  }

  /**
   * Whether a feed has delivered all changes up to `stamp`. If not, it advances to that stamp even
   * if no change follows; ask again after `onReadable`.
   */
  reaches(stamp: Stamp): boolean {
    return this.current?.reader.reaches?.(stamp) === true && this.isFollowing
  }

  /** `onReadable` is not called afterwards. */
  close(): void {
    this.isClosed = true
    this.#stopSignal?.()
    this.#stopSignal = undefined
    this.isProgressDue = false
    this.#stopProgress()
    this.#endAttempt()
  }

  /** Signals that the items may go on. Within `take` they do, since they check before they wait. */
  readonly notify = (): void => {
    if (!this.#isTaking && !this.isClosed) this.#signal()
  };

  /** Runs `work`, and yields the items of `next` until `work` has ended and none is left. */
  *wait<T, Other = never>(work: Coroutine<T>, next?: () => Other | undefined): Items<Other, T> {
    const results: T[] = []
    this.#work(work, (result) => {
      results.push(result)
      this.notify()
    })
    yield* until(() => results.length > 0, next)
    return results[0] as T
  }

  /** Call when the consumer has all keys, and changes follow. */
  follow(): void {
    this.isFollowing = true
    this.mustLoad = false
    this.#restarts = 0
  }

  /** A load repeats its own reads after a temporary failure. */
  onLoadFailure(failed: Failure): void {
    if (CODES[failed.code].retryable) this.lastProblem = failed
    else this.#lose(failed)
  }

  scheduleProgress(): void {
    this.isProgressDue = false
    this.#stopProgress()
    if (this.isClosed) return
    this.#stopProgress = this.#context.timers.after(PROGRESS_MS, () => {
      this.isProgressDue = true
      this.notify()
    })
  }

  *#open(): Coroutine<Attempt<Item, Reader> | Failure> {
    let map = this.#context.view?.map
    if (map === undefined) {
      const { timeoutMs } = this.#spec
      const awaited = yield* request(this.#context, { kind: 'await-map' }, { timeoutMs })
      if (!awaited.ok) return awaited.failure
      // In a node, the view is not that of the router, which may get a map first.
      map = this.#context.view?.map
    }
    return map === undefined ? NO_MAP : yield* this.#source.open(map)
  }

  #signal(): void {
    if (!this.#source.signalsLater) return this.#source.onReadable()
    this.#stopSignal ??= this.#context.timers.after(0, () => {
      this.#stopSignal = undefined
      this.#source.onReadable()
    })
  }

  #work<T>(work: Coroutine<T>, done: (result: T) => void): void {
    if (this.isClosed) return
    const task = new Task(work, done)
    this.#stopWork = () => task.cancel()
    task.start()
  }

  /** A watch that has lost its position (`compacted`) can only restart if it loads the keys. */
  #lose(failed: Failure): void {
    const { clock, timers, random } = this.#context
    const { initial, retriesStart } = this.#spec
    const mayRetry = CODES[failed.code].retryable && (this.hasStarted || retriesStart)
    if (!(failed.code === 'compacted' ? initial : mayRetry)) {
      this.failure = failed
      this.close()
      if (!this.#isTaking) this.#signal()
      return
    }
    this.lastProblem = failed
    this.mustLoad ||= failed.code === 'compacted'
    this.#currentAt = clock.monotonic() - this.staleness
    this.#endAttempt()
    const delayMs = backOff(this.#restarts++, random, RESTART_BACK_OFF)
    this.#stopWork = timers.after(delayMs, () => this.start())
  }

  #endAttempt(): void {
    const attempt = this.current
    this.current = undefined
    this.isFollowing = false
    this.loadedBytes = 0
    this.#stopWork()
    attempt?.reader.close()
  }
}

/** Yields the items of `next` until it has none and `isDone`. */
export function* until<Item>(isDone: () => boolean, next?: () => Item | undefined): Items<Item> {
  for (let item = next?.(); item !== undefined || !isDone(); item = next?.()) yield item
}
