import type { Cancel } from '../../base/platform/clock.ts'

/** An operation that calls `done` once, also if it is cancelled. */
export type Step<T> = (done: (outcome: T) => void) => Cancel

/** A coroutine of steps. Cancelling it cancels the step that is running, which then ends it. */
export type Sequence<T> = Generator<Step<unknown>, T, unknown>

export function* step<T>(start: Step<T>): Sequence<T> {
  return (yield start) as T
}

export function runSequence<T>(sequence: Sequence<T>, done: (outcome: T) => void): Cancel {
  let running: { cancel?: Cancel } = {}
  const resume = (outcome?: unknown): void => {
    // A step can end, and the next one start, before it has returned its `cancel`.
    const own: typeof running = {}
    running = own
    const next = sequence.next(outcome)
    if (next.done) done(next.value)
    else own.cancel = next.value(resume)
  }
  resume()
  return () => running.cancel?.()
}
