import { WaitGroup } from '../../base/platform/wait-group.ts'
import type { BaseContext } from '../operations/base-context.ts'

/**
 * What one run of a transaction's callback has started and may not have awaited. The commit waits
 * for all of it, so that a forgotten `await` cannot commit a part of the writes.
 */
export class CallbackWork {
  /** The first error that the callback may not have seen. It counts like one that it throws. */
  failure: { readonly error: unknown } | undefined
  /** The error of the last read, if it has failed. */
  readError: unknown
  /** The calls of layers that have begun to read. Each relies on its reads until it ends. */
  readonly layerCalls = new WaitGroup()
  readonly #context: Pick<BaseContext, 'clock' | 'timers'>
  readonly #running = new WaitGroup()
  #started = 0
  #reads = 0
  #progressAt = 0
  #hasReturned = false

  constructor(context: Pick<BaseContext, 'clock' | 'timers'>) {
    this.#context = context
  }

  /** How long the reads in flight have been without any reply; 0 if there are none. */
  get waitedMs(): number {
    return this.#reads === 0 ? 0 : this.#context.clock.monotonic() - this.#progressAt
  }

  beginRead(): void {
    if (this.#reads++ === 0) this.#progressAt = this.#context.clock.monotonic()
    this.#begin()
  }

  endRead(error?: unknown): void {
    this.readError = error
    if (error !== undefined) this.#onCallFailed(error)
    if (--this.#reads > 0) this.#progressAt = this.#context.clock.monotonic()
    this.#running.end()
  }

  /** Like `beginRead` and `endRead`, for a promise. */
  async read<T>(reading: Promise<T>): Promise<T> {
    this.beginRead()
    try {
      const result = await reading
      this.endRead()
      return result
    } catch (error) {
      this.endRead(error)
      throw error
    }
  }

  /** An iterator is in flight only during `next`, so one that is abandoned delays no commit. */
  iterate<T>(source: AsyncGenerator<T>): AsyncIterable<T> {
    const next = () => this.read(source.next())
    return { [Symbol.asyncIterator]: () => ({ next, return: () => source.return(undefined) }) }
  }

  /** Makes the commit wait for a call of a layer, such as a write to a table. */
  track(call: Promise<unknown>): void {
    this.#begin()
    const end = (): void => this.#running.end()
    call.then(end, (error) => {
      this.#onCallFailed(error)
      end()
    })
  }

  /** Like `track`, but a failure counts only if the caller leaves it unhandled. */
  waitFor<T>(call: Promise<T>): Promise<T> {
    this.#begin()
    return call.finally(() => this.#running.end())
  }

  fail(error: unknown): void {
    this.failure ??= { error }
  }

  /**
   * Call when the callback has ended. Calls `done` when its calls have ended, and a whole turn has
   * passed without a new one. Promise reactions of any depth run within that turn.
   */
  finish(done: () => void): void {
    this.#hasReturned = true
    this.#awaitQuietTurn(this.isIdle ? 'soon' : 'nextTurn', done)
  }

  /** Within a task of the timers, `soon` would run the check before any promise reaction. */
  #awaitQuietTurn(when: 'soon' | 'nextTurn', done: () => void): void {
    this.#running.wait(() => {
      const started = this.#started
      this.#context.timers[when](() =>
        started === this.#started ? done() : this.#awaitQuietTurn('nextTurn', done)
      )
    })
  }

  get isIdle(): boolean {
    return this.#running.isIdle
  }

  /** Until it returns, the callback can catch the error itself. */
  #onCallFailed(error: unknown): void {
    if (this.#hasReturned) this.fail(error)
  }

  #begin(): void {
    this.#started++
    this.#running.begin()
  }
}
