import { assert } from '../../base/platform/assert.ts'
import type { Semaphore } from '../../base/platform/semaphore.ts'

export interface AttemptHistory {
  /** The number of the attempt to come. */
  readonly attempt: number
  /** How many of the latest attempts have not ended, because of a crash or a lost lock. */
  readonly crashes: number
}

/**
 * A crash interrupts all jobs of a worker, so it proves something only about a job that ran alone.
 * Running alone is slow, and most single crashes have another cause, so it takes a second one.
 */
export function treatmentOf({ attempt, crashes }: AttemptHistory, attempts: number) {
  if (attempt < attempts) return crashes >= 2 ? 'isolated' : 'shared'
  if (attempt === attempts) return crashes >= 1 ? 'isolated' : 'shared'
  // A last attempt that was shared is repeated, unless jobs must not run twice.
  return attempt === attempts + 1 && crashes === 1 && attempts > 1 ? 'isolated' : 'dead'
}

/** Calls `run` with a slot of `semaphore`, unless `stopped` resolves first. */
export async function runInTurn(
  semaphore: Semaphore,
  stopped: Promise<void>,
  run: () => Promise<void>
): Promise<void> {
  const granted = Promise.withResolvers<void>()
  const slot = semaphore.acquire(granted.resolve)
  assert(slot !== undefined, 'a semaphore without a limit of waiters is full')
  try {
    if (slot.state === 'queued') await Promise.race([granted.promise, stopped])
    if (slot.state === 'granted') await run()
  } finally {
    semaphore.leave(slot)
  }
}
