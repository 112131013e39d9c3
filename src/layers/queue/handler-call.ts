import { invalid } from '../../base/protocol/errors.ts'
import type { Tx } from '../../client/api/api.ts'
import { followsAbort } from '../../client/calls/promises.ts'
import type { Job } from './api.ts'
import type { Claim } from './claim.ts'

export type Handler<T, V> = (job: Job<T, V>) => unknown

/** With `stopped`, the worker has ended the attempt, which then does not count. */
export interface Interruption {
  readonly type: 'failed' | 'stopped'
  readonly error: unknown
}

/** With `returned`, the job has succeeded but is not removed yet. */
export type HandlerOutcome = { readonly type: 'returned' | 'completed' } | Interruption

const ROLLED_BACK: HandlerOutcome = {
  type: 'failed',
  error: 'the transaction of complete() was rolled back'
}

/** One call of a handler. */
export class HandlerCall<T, V> {
  readonly claim: Claim<T, V>
  readonly #onLateError: (error: unknown) => void
  readonly #controller = new AbortController()
  readonly #end = Promise.withResolvers<HandlerOutcome>()
  readonly #handlerEnd = Promise.withResolvers<void>()
  #completion: Promise<HandlerOutcome> | undefined
  #state: 'running' | 'interrupted' | 'ended' = 'running'
  /** Resolves when the handler has ended, which can be long after an interruption. */
  readonly ended = this.#handlerEnd.promise

  /** `onLateError` gets the errors that no longer change the outcome. */
  constructor(claim: Claim<T, V>, onLateError: (error: unknown) => void) {
    this.claim = claim
    this.#onLateError = onLateError
  }

  /** A completion that has begun is awaited even after an interruption, because it may commit. */
  async run(handler: Handler<T, V>): Promise<HandlerOutcome> {
    const { signal } = this.claim.lock
    signal.addEventListener('abort', () => this.#controller.abort(signal.reason), { once: true })
    this.#handlerEnd.resolve(this.#invoke(handler))
    const end = await this.#end.promise
    const completion = await this.#completion
    if (end.type === 'returned') return completion ?? end
    if (completion?.type !== 'completed') return end
    if (end.type === 'failed') this.#onLateError(end.error)
    return completion
  }

  /** Ends the attempt without waiting for the handler, which can no longer complete the job. */
  interrupt(interruption: Interruption): void {
    if (this.#state !== 'running') return
    this.#state = 'interrupted'
    this.#end.resolve(interruption)
    this.#controller.abort(interruption.error)
  }

  async #invoke(handler: Handler<T, V>): Promise<void> {
    const { signal } = this.#controller
    const { claim } = this
    try {
      const job = { ...claim.job, value: claim.decode(), signal, complete: this.#complete }
      await claim.inTraceContext(() => handler(job))
      this.#end.resolve({ type: 'returned' })
    } catch (error) {
      if (this.#state === 'running') this.#end.resolve({ type: 'failed', error })
      else if (!followsAbort(error, signal)) this.#onLateError(error)
    }
    this.#state = 'ended'
  }

  readonly #complete = <R>(run: (tx: Tx<V>) => Promise<R> | R): Promise<R> => {
    if (typeof run !== 'function') throw invalid('the argument of complete() must be a function')
    if (this.#state === 'ended' || this.#completion !== undefined)
      throw invalid('call complete() only once, and before the handler returns')
    const { signal } = this.#controller
    const committed = signal.aborted ? Promise.reject(signal.reason) : this.claim.complete(run)
    const result = committed.then((outcome) => outcome.result)
    // This also handles the rejection of `result`, which a handler need not await.
    this.#completion = Promise.all([committed, result]).then(
      ([{ isRolledBack }]) => (isRolledBack ? ROLLED_BACK : { type: 'completed' }),
      (error: unknown) => ({ type: 'failed', error })
    )
    return result
  }
}
