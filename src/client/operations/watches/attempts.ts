import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, Task } from '../../../base/platform/coroutine.ts'
import { CODES, type Failure } from '../../../base/protocol/errors.ts'
import { type BackOffPolicy, backOff } from '../../routing/calls/retry.ts'
import type { WatchContext } from './watch-context.ts'
import { PROGRESS_MS, type Watcher } from './watcher.ts'

/** All watches lose their positions together, as in a restore, and must not all load at once. */
const RESTART_BACK_OFF: BackOffPolicy = { firstMs: 1_000, maxMs: 8_000, jitter: 'full' }

export interface RestartSpec {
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
type ChangeReader = Pick<Watcher, 'start' | 'close' | 'failure' | 'staleness'>

export interface Attempt<Item, Reader> {
  readonly reader: Reader
  /** They may load the keys, and then follow the changes for ever. */
  readonly items: Items<Item>
}

/** A watch or a change feed. */
interface Source<Item, Reader> {
  open(): Coroutine<Attempt<Item, Reader> | Failure>
  /** The item for the time that `scheduleProgress` has set. */
  progress(): Item
  onReadable(): void
}

/** What a load needs of the attempt that it belongs to. */
export type LoadHost = Pick<Attempts<unknown, ChangeReader>, 'wait' | 'notify' | 'onLoadFailure'>

/** Delivers the items of a source, and opens it again after a failure. */
export class Attempts<Item, Reader extends ChangeReader> {
  /** The failure that has ended the source for good. */
  failure: Failure | undefined
  /** The latest failure that did not end it. */
  lastProblem: Failure | undefined
  /** Whether the consumer has no position, and so must get the keys before any change. */
  mustLoad = false
  /** Whether `take` has returned an item. */
  hasStarted = false
  isFollowing = false
  isClosed = false
  current: Attempt<Item, Reader> | undefined
  readonly #context: WatchContext
  readonly #spec: RestartSpec
  readonly #source: Source<Item, Reader>
  #restarts = 0
  /** When the consumer was last known to be current, unless the source follows changes. */
  #currentAt: number
  #isTaking = false
  #isProgressDue = false
  #stopProgress: Cancel | undefined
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

  start(): void {
    this.#work(this.#source.open(), (opened) => {
      if (!('reader' in opened)) return this.#lose(opened)
      this.current = opened
      opened.reader.start()
    })
  }

  take(): Item | undefined {
    this.#isTaking = true
    let item = this.current?.items.next().value ?? undefined
    const failed = item === undefined ? this.current?.reader.failure : undefined
    if (failed !== undefined) this.#lose(failed)
    if (this.#isProgressDue) item ??= this.#source.progress()
    this.#isTaking = false
    this.hasStarted ||= item !== undefined
    return item
  }

  close(): void {
    this.isClosed = true
    this.#cancelProgress()
    this.#endAttempt()
  }

  /** Signals that the items may go on. Within `take` they do, since they check before they wait. */
  readonly notify = (): void => {
    if (!this.#isTaking && !this.isClosed) this.#source.onReadable()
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
    this.#cancelProgress()
  }

  /** A load repeats its own reads after a temporary failure. */
  onLoadFailure(failed: Failure): void {
    if (CODES[failed.code].retryable) this.lastProblem = failed
    else this.#lose(failed)
  }

  scheduleProgress(): void {
    this.#cancelProgress()
    if (this.isClosed) return
    this.#stopProgress = this.#context.timers.after(PROGRESS_MS, () => {
      this.#isProgressDue = true
      this.notify()
    })
  }

  #cancelProgress(): void {
    this.#isProgressDue = false
    this.#stopProgress?.()
    this.#stopProgress = undefined
  }

  #work<T>(work: Coroutine<T>, done: (result: T) => void): void {
    if (this.isClosed) return
    const task = new Task(work, done)
    this.#stopWork = () => task.cancel()
    task.start()
  }

  /** A source that has lost its position (`compacted`) can only restart if it loads the keys. */
  #lose(failed: Failure): void {
    const { clock, timers, random } = this.#context
    const { initial, retriesStart } = this.#spec
    const mayRetry = CODES[failed.code].retryable && (this.hasStarted || retriesStart)
    if (!(failed.code === 'compacted' ? initial : mayRetry)) {
      this.failure = failed
      this.close()
      if (!this.#isTaking) this.#source.onReadable()
      return
    }
    this.lastProblem = failed
    this.mustLoad ||= failed.code === 'compacted'
    this.#currentAt = clock.monotonic() - this.staleness
    if (this.isFollowing && this.#stopProgress === undefined) this.scheduleProgress()
    this.#endAttempt()
    const delayMs = backOff(this.#restarts++, random, RESTART_BACK_OFF)
    this.#stopWork = timers.after(delayMs, () => this.start())
  }

  #endAttempt(): void {
    const attempt = this.current
    this.current = undefined
    this.isFollowing = false
    this.#stopWork()
    attempt?.reader.close()
  }
}

/** Yields the items of `next` until it has none and `isDone`. */
export function* until<Item>(isDone: () => boolean, next?: () => Item | undefined): Items<Item> {
  for (let item = next?.(); item !== undefined || !isDone(); item = next?.()) yield item
}
