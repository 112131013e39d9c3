import type { Timers } from '../../base/platform/clock.ts'
import { Semaphore } from '../../base/platform/semaphore.ts'
import { WaitGroup } from '../../base/platform/wait-group.ts'

/** Without a majority, jobs cannot be given back, and the program must still exit. */
const STOP_MS_MAX = 4_000

/** What the workers of one client share, whatever their queues. */
export class JobWorkers {
  /** Held by the one job that runs alone, because it may have crashed the process. */
  readonly isolation = new Semaphore(1)
  /** The other running jobs whose last attempt was interrupted. */
  readonly suspects = new WaitGroup()
  /** `return` stops a worker, and resolves when it has given back its jobs. */
  readonly running = new Set<{ return(): Promise<unknown> }>()

  async stop(timers: Timers): Promise<void> {
    const overdue = Promise.withResolvers<void>()
    const cancel = timers.after(STOP_MS_MAX, overdue.resolve)
    const returned = Promise.all(Array.from(this.running, (worker) => worker.return()))
    await Promise.race([returned, overdue.promise]).finally(cancel)
  }
}
