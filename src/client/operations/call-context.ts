import { Semaphore } from '../../base/platform/semaphore.ts'
import type { ClusterMap } from '../../base/protocol/cluster-map.ts'
import type { ClusterView } from '../../base/protocol/cluster-view.ts'
import type { RequestRouter } from '../routing/request-router.ts'
import { JobWorkers } from './job-workers.ts'
import { LockManager } from './locks/lock-manager.ts'
import type { BaseContext } from './queued-call.ts'
import { ContendedKeys, KeyQueues } from './transactions/key-queues.ts'

/**
 * Limits the concurrent calls of all transactions. Limiting transactions instead would not work: a
 * transaction can make a thousand calls, and a nested one could wait for its parent's slot.
 */
const CALLS_IN_FLIGHT_MAX = 512
const CALLS_WAITING_MAX = 65_536

/** A router, and the state that all transactions and locks of one client share. */
export interface CallContext extends BaseContext {
  readonly view: ClusterView | undefined
  /** Cheaper than `view.map`, because a node builds its view on every access. */
  readonly map: ClusterMap | undefined
  /** Absent if the calls do not go straight to a router. */
  readonly merging?: (BaseContext & Pick<RequestRouter, 'mergeableGroups'>) | undefined
  /**
   * Replaces `limiter` for transactions that hold locks, because the others may wait for them. It
   * fits all reads of one transaction.
   */
  readonly holderLimiter: Semaphore
  readonly keyQueues: KeyQueues
  readonly contendedKeys: ContendedKeys
  readonly locks: LockManager
  readonly workers: JobWorkers
  /** Reports trouble that no call can throw. A simulated client prints nothing. */
  warn?: (message: string, code: string) => void
}

export function createCallContext(
  router: Omit<BaseContext, 'limiter'> &
    Partial<Pick<RequestRouter, 'view' | 'mergeableGroups'> & Pick<CallContext, 'map'>>,
  callsInFlightMax = CALLS_IN_FLIGHT_MAX
): CallContext {
  const base: BaseContext = {
    call: (operation, options, done) => router.call(operation, options, done),
    clock: router.clock,
    timers: router.timers,
    random: router.random,
    limiter: new Semaphore(callsInFlightMax, CALLS_WAITING_MAX)
  }
  const mergeableGroups = router.mergeableGroups?.bind(router)
  return {
    ...base,
    merging: mergeableGroups && { ...base, mergeableGroups },
    holderLimiter: new Semaphore(2 * callsInFlightMax, CALLS_WAITING_MAX),
    keyQueues: new KeyQueues(),
    contendedKeys: new ContendedKeys(),
    locks: new LockManager(base),
    workers: new JobWorkers(),
    get view() {
      return router.view
    },
    get map() {
      return router.map ?? router.view?.map
    }
  }
}
