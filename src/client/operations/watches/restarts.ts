import type { Cancel } from '../../../base/platform/clock.ts'
import { CODES, type Failure } from '../../../base/protocol/errors.ts'
import { type BackOffPolicy, backOff } from '../../routing/calls/retry.ts'
import type { WatchContext } from './watch-context.ts'
import { PROGRESS_MS } from './watcher.ts'

/** All watches lose their positions together, as in a restore, and must not all load at once. */
const RESTART_BACK_OFF: BackOffPolicy = { firstMs: 1_000, maxMs: 8_000, jitter: 'full' }

export interface RestartSpec {
  /** With `empty`, nothing is loaded between `reset` and `synced`. */
  readonly initial?: boolean | 'empty' | undefined
  /** Whether a temporary failure before the first item is retried too. */
  readonly retriesStart?: boolean
}

/** A watch or a change feed. Each attempt starts, may load the keys, and then follows changes. */
interface Source {
  restart(): void
  /** Must end the current attempt. */
  onLost(failed: Failure): void
  /** Undefined unless the attempt follows changes. */
  staleness(): number | undefined
  onProgressDue(): void
}

/** Restarts a source after a failure. Also keeps its staleness and its timer for `progress`. */
export class Restarts {
  /** The failure that has ended the source for good. */
  failure: Failure | undefined
  /** The latest failure that did not end it. */
  lastProblem: Failure | undefined
  /** The source sets this at its first item. */
  hasStarted = false
  isProgressDue = false
  isClosed = false
  readonly #context: WatchContext
  readonly #spec: RestartSpec
  readonly #source: Source
  #count = 0
  /** When the consumer was last known to be current, unless the source follows changes. */
  #currentAt: number
  #stopRestart: Cancel = () => {}
  #stopProgress: Cancel = () => {}

  constructor(context: WatchContext, spec: RestartSpec, source: Source) {
    this.#context = context
    this.#spec = spec
    this.#source = source
    this.#currentAt = context.clock.monotonic()
  }

  /** In ms. It keeps growing until a load is complete. */
  get staleness(): number {
    return this.#source.staleness() ?? Math.round(this.#context.clock.monotonic() - this.#currentAt)
  }

  /** Call when an attempt begins to follow changes. */
  resetBackOff(): void {
    this.#count = 0
  }

  /** A load repeats its own reads after a temporary failure. */
  onLoadFailure(failed: Failure): void {
    if (CODES[failed.code].retryable) this.lastProblem = failed
    else this.onLost(failed)
  }

  /** A source that has lost its position (`compacted`) can only restart if it loads the keys. */
  onLost(failed: Failure): void {
    if (this.isClosed) return
    const { clock, timers, random } = this.#context
    const { initial, retriesStart } = this.#spec
    const mayRetry = CODES[failed.code].retryable && (this.hasStarted || retriesStart)
    if (failed.code === 'compacted' ? initial : mayRetry) {
      this.lastProblem = failed
      this.#currentAt = clock.monotonic() - this.staleness
      const delayMs = backOff(this.#count++, random, RESTART_BACK_OFF)
      this.#stopRestart = timers.after(delayMs, () => this.#source.restart())
    } else {
      this.failure = failed
      this.close()
    }
    this.#source.onLost(failed)
  }

  scheduleProgress(): void {
    this.cancelProgress()
    if (this.isClosed) return
    this.#stopProgress = this.#context.timers.after(PROGRESS_MS, () => {
      this.isProgressDue = true
      this.#source.onProgressDue()
    })
  }

  cancelProgress(): void {
    this.isProgressDue = false
    this.#stopProgress()
  }

  close(): void {
    this.isClosed = true
    this.#stopRestart()
    this.cancelProgress()
  }
}
