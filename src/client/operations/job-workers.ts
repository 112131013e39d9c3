import { Semaphore } from '../../base/platform/semaphore.ts'
import { WaitGroup } from '../../base/platform/wait-group.ts'

/** What the workers of one client share, whatever their queues. */
export class JobWorkers {
  /** Held by the one job that runs alone, because it may have crashed the process. */
  readonly isolation = new Semaphore(1)
  /** The other running jobs whose last attempt was interrupted. */
  readonly suspects = new WaitGroup()
}
