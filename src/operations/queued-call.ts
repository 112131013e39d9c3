import type { Cancel } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { CallOperation, CallOutcome, RequestOptions } from '../routing/types.ts'
import type { Slot } from './key-queues.ts'
import type { CallContext } from './retry-loop.ts'

/** What is added to the wait that a refusal asks for: anything below twice as much each time. */
const FIRST_WAIT_MS = 20
const WAIT_MS_MAX = 500

/** Whose calls they are. */
export interface Caller {
  readonly context: CallContext
  readonly options: RequestOptions
  /** Milliseconds to the deadline; below 0 after it. */
  readonly remainingMs: number
  /** Nobody needs what it still asks for. */
  readonly isDone: boolean
}

/**
 * One call that waits in line until it may be made, and comes back as long as it is refused for
 * load alone: others rest on what it brings. `done` is called once, possibly before `start`
 * returns.
 */
export class QueuedCall {
  readonly #caller: Caller
  readonly #operation: CallOperation
  readonly #done: (outcome: CallOutcome) => void
  #rejections = 0
  #slot: Slot | undefined
  #isInFlight = false
  #isCancelled = false
  #cancel: Cancel = () => {}
  #stopTimer: Cancel = () => {}

  constructor(caller: Caller, operation: CallOperation, done: (outcome: CallOutcome) => void) {
    this.#caller = caller
    this.#operation = operation
    this.#done = done
  }

  /** Whether it has left, and has no answer yet. */
  get isInFlight(): boolean {
    return this.#isInFlight
  }

  start(): void {
    const { context, remainingMs } = this.#caller
    const slot = context.turns.limiter.acquire(() => {
      this.#stopTimer()
      this.#send()
    })
    this.#slot = slot
    if (slot === undefined) this.#onOverloaded(this.#limitFailure())
    else if (slot.isGranted) this.#send()
    else {
      probe('client: a call of a transaction waits in line')
      this.#stopTimer = context.timers.after(Math.max(0, remainingMs), () =>
        this.#end(this.#limitFailure())
      )
    }
  }

  /** `done` hears what is certain about it. */
  cancel(): void {
    this.#isCancelled = true
    if (this.#isInFlight) this.#cancel()
    else this.#end(failure('timeout', 'its caller stopped waiting'))
  }

  #send(): void {
    const { context, options, remainingMs } = this.#caller
    if (remainingMs <= 0) {
      this.#end(this.#limitFailure())
      return
    }
    this.#isInFlight = true
    this.#cancel = context.call(
      this.#operation,
      { ...options, timeoutMs: remainingMs },
      (outcome) => {
        this.#isInFlight = false
        this.#releaseSlot()
        const isOverloaded = !outcome.ok && outcome.failure.code === 'overloaded'
        if (!isOverloaded || outcome.failure.outcome !== 'not_applied') this.#done(outcome)
        else this.#onOverloaded(outcome.failure)
      }
    )
  }

  /** Surely it did nothing. */
  #onOverloaded(rejection: Failure): void {
    const { context, isDone, remainingMs } = this.#caller
    const bound = Math.min(WAIT_MS_MAX, FIRST_WAIT_MS * 2 ** Math.min(this.#rejections++, 10))
    const waitMs = (rejection.retryAfterMs ?? 0) + 1 + context.random.below(bound)
    if (isDone || this.#isCancelled || waitMs >= remainingMs) {
      this.#end(rejection)
      return
    }
    probe('client: a call of a transaction comes back after a refusal')
    this.#stopTimer = context.timers.after(waitMs, () => {
      if (this.#caller.isDone) this.#end(rejection)
      else this.start()
    })
  }

  #end(failed: Failure): void {
    this.#stopTimer()
    this.#releaseSlot()
    this.#done({ ok: false, failure: failed })
  }

  #releaseSlot(): void {
    const slot = this.#slot
    this.#slot = undefined
    slot?.release()
  }

  #limitFailure(): Failure {
    const { waiting } = this.#caller.context.turns.limiter
    const message = `it got no turn among transactions of this client, ${waiting} calls wait`
    return failure('overloaded', `${message}. ${CODES.overloaded.advice}`)
  }
}
