import { assert } from '../../base/platform/assert.ts'
import type { Semaphore } from '../../base/platform/semaphore.ts'
import type { JobWorkers } from '../../client/operations/job-workers.ts'

type Run = () => Promise<void>

export interface AttemptHistory {
  /** The number of the attempt to come. */
  readonly attempt: number
  /** How many of the latest attempts have not ended, because of a crash or a lost lock. */
  readonly crashes: number
}

/**
 * A crash interrupts all jobs of a worker, so it proves something only about a job that ran alone.
 * Running alone is slow, and most single crashes have another cause, so it takes a second one.
 * Until then the job is a suspect, which runs beside any job but an isolated one.
 */
export function treatmentOf({ attempt, crashes }: AttemptHistory, attempts: number) {
  if (attempt > attempts) return 'dead'
  if (crashes === 0) return 'shared'
  return crashes >= 2 || attempt === attempts ? 'isolated' : 'suspect'
}

/**
 * Calls `run` when no other interrupted job of the client runs, unless `stopped` resolves first.
 */
export function runIsolated(workers: JobWorkers, stopped: Promise<void>, run: Run): Promise<void> {
  return runInTurn(workers.isolation, stopped, async () => {
    const ended = new Promise((resolve) => workers.suspects.wait(() => resolve(true)))
    if (await Promise.race([stopped, ended])) await run()
  })
}

/** Like `runIsolated`, but suspects may run together. */
export async function runSuspect(workers: JobWorkers, stopped: Promise<void>, run: Run) {
  let running: Promise<void> | undefined
  await runInTurn(workers.isolation, stopped, () => {
    running = workers.suspects.track(run)
  })
  await running
}

/** Calls `run` with a slot of `semaphore`, unless `stopped` resolves first. */
async function runInTurn(
  semaphore: Semaphore,
  stopped: Promise<void>,
  run: () => unknown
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
