import { setImmediate as nextTurn, setTimeout as wait } from 'node:timers/promises'
import type { Job, Outcome } from './job.ts'
import { Window } from './window.ts'

/** Returned by a call that measures its own latency. */
export class Timed {
  readonly ms: number

  constructor(ms: number) {
    this.ms = ms
  }
}

/** Returns a function that waits until the next call is due. */
function pacer(perSecond: number): () => Promise<void> {
  let dueAt = performance.now()
  return async () => {
    dueAt += 1_000 / perSecond
    const earlyMs = dueAt - performance.now()
    if (earlyMs >= 1) await wait(earlyMs)
  }
}

/**
 * Measures `job.inFlight` loops, each with one call at a time. A call that resolves to undefined
 * counts as a missing key. `codeOf` classifies an error, or rethrows it to end the run.
 */
export async function runClosedLoop(
  job: Omit<Job, 'load'>,
  call: (caller: number) => Promise<unknown>,
  codeOf: (error: unknown) => string
): Promise<Outcome> {
  const window = new Window()
  const pace = job.perSecond === undefined ? undefined : pacer(job.perSecond)
  const loop = async (caller: number): Promise<void> => {
    while (!window.isOver) {
      if (pace !== undefined) await pace()
      const began = performance.now()
      try {
        const result = await call(caller)
        if (result === undefined) window.failed('missing', 'a key that was written is missing')
        else window.succeeded(result instanceof Timed ? result.ms : performance.now() - began)
      } catch (error) {
        window.failed(codeOf(error), error instanceof Error ? error.message : String(error))
        // A closed client may reject at once, which would starve the timer that ends the window.
        await nextTurn()
      }
    }
  }
  const [outcome] = await Promise.all([
    window.measure(job),
    ...Array.from({ length: job.inFlight }, (_, caller) => loop(caller))
  ])
  return outcome
}
