import type { Timers } from '../../base/platform/clock.ts'

/** Work that is too long for one turn of the event loop. It yields where it may be paused. */
export type Steps<T> = Generator<void, T>

/** This many keys, strings or replies are handled in a few milliseconds. */
export const ITEMS_PER_STEP = 8_192

/** Takes one step per turn. The first one runs at once, so `done` may be called synchronously. */
export function runSteps<T>(
  timers: Pick<Timers, 'nextTurn'>,
  steps: Steps<T>,
  done: (result: T) => void
): void {
  const step = steps.next()
  if (step.done) done(step.value)
  else timers.nextTurn(() => runSteps(timers, steps, done))
}
