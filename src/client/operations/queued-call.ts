import type { Cancel } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { Semaphore, Slot } from '../../base/platform/semaphore.ts'
import { CODES, type Failure, failure } from '../../base/protocol/errors.ts'
import type { RequestRouter } from '../routing/request-router.ts'
import { type BackOffPolicy, backOff } from '../routing/retry.ts'
import type {
  CallKind,
  CallOf,
  OnOutcome,
  OutcomeWaiter,
  RequestOptions
} from '../routing/types.ts'

/** Random back-off, added to the retry time that the node requests. */
const BACK_OFF: BackOffPolicy = { firstMs: 20, maxMs: 500, jitter: 'full' }
/**
 * A retry leaves this share of the timeout for its reply, up to REPLY_MS_MAX. A later one would
 * often turn a clear rejection into an unknown outcome.
 */
const REPLY_SHARE = 1 / 10
const REPLY_MS_MAX = 1_000

export interface BaseContext extends Pick<RequestRouter, 'call' | 'clock' | 'timers' | 'random'> {
  readonly limiter: Semaphore
}

export interface Caller {
  readonly context: BaseContext
  readonly options: RequestOptions
  readonly remainingMs: number
  /** The result is no longer needed, so the call is not retried. */
  readonly isDone: boolean
}

/**
 * A call that waits for a slot in the client's limiter. It is retried after `overloaded`, so that
 * one rejection does not fail a whole transaction. `done` may be called synchronously.
 */
export class QueuedCall<Kind extends CallKind> {
  readonly #caller: Caller
  readonly #operation: CallOf<Kind>
  readonly #done: OnOutcome<Kind>
  readonly #waiter: OutcomeWaiter | undefined
  #rejections = 0
  #slot: Slot | undefined
  #isInFlight = false
  #isCancelled = false
  #cancel: Cancel = () => {}
  #stopTimer: Cancel = () => {}

  constructor(
    caller: Caller,
    operation: CallOf<Kind>,
    done: OnOutcome<Kind>,
    waiter?: OutcomeWaiter
  ) {
    this.#waiter = waiter
    this.#caller = caller
    this.#operation = operation
    this.#done = done
  }

  get isInFlight(): boolean {
    return this.#isInFlight
  }

  start(): void {
    const { context, remainingMs } = this.#caller
    const slot = context.limiter.acquire(() => {
      this.#stopTimer()
      this.#send()
    })
    this.#slot = slot
    if (slot === undefined) this.#onOverloaded(this.#limitFailure())
    else if (slot.state === 'granted') this.#send()
    else {
      probe('operations: a call of a transaction waits for a slot')
      this.#stopTimer = context.timers.after(Math.max(0, remainingMs), () =>
        this.#end(this.#limitFailure())
      )
    }
  }

  cancel(): void {
    this.#isCancelled = true
    if (this.#isInFlight) this.#cancel()
    else this.#end(failure('timeout', 'the call was cancelled'))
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
      { ...options, timeoutMs: remainingMs, waiter: this.#waiter },
      (outcome) => {
        this.#isInFlight = false
        this.#releaseSlot()
        const isOverloaded = !outcome.ok && outcome.failure.code === 'overloaded'
        if (!isOverloaded || outcome.failure.outcome !== 'not_applied') this.#done(outcome)
        else this.#onOverloaded(outcome.failure)
      }
    )
  }

  #onOverloaded(rejection: Failure): void {
    const { context, options, isDone, remainingMs } = this.#caller
    const waitMs =
      (rejection.retryAfterMs ?? 0) + backOff(this.#rejections++, context.random, BACK_OFF)
    const replyMs = Math.min(REPLY_MS_MAX, REPLY_SHARE * options.timeoutMs)
    if (isDone || this.#isCancelled || waitMs + replyMs >= remainingMs) {
      this.#end(rejection)
      return
    }
    probe('operations: a call of a transaction is retried after overloaded')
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
    if (this.#slot === undefined) return
    const { limiter } = this.#caller.context
    limiter.release(this.#slot)
    this.#slot = undefined
    limiter.grantQueued()
  }

  #limitFailure(): Failure {
    const { capacity, waiting } = this.#caller.context.limiter
    const message =
      `this client has reached its limit of ${capacity} transaction requests in flight, and ` +
      `${waiting} more are queued`
    return failure('overloaded', `${message}. ${CODES.overloaded.advice}`)
  }
}
