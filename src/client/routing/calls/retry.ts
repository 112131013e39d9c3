import type { Random } from '../../../base/platform/random.ts'
import type { Code, RoutingCode } from '../../../base/protocol/errors.ts'

export interface BackOffPolicy {
  readonly firstMs: number
  readonly maxMs: number
  /** `full` randomizes the whole delay, `equal` only its upper half. */
  readonly jitter: 'full' | 'equal'
}

/**
 * After this many timeouts with `overloaded` in a row, the outcome of a write remains unknown. The
 * results of later commands may have filled its session, and only its end would free them.
 */
export const OVERLOADED_TIMEOUTS_MAX = 12

const DEFAULT_BACK_OFF: BackOffPolicy = { firstMs: 20, maxMs: 500, jitter: 'equal' }

/** Exponential back-off with jitter, in milliseconds. `attempt` counts from 0. */
export function backOff(attempt: number, random: Random, policy = DEFAULT_BACK_OFF): number {
  const max = Math.min(policy.maxMs, policy.firstMs * 2 ** attempt)
  const min = policy.jitter === 'full' ? 1 : max / 2
  return min + random.below(max - min + 1)
}

/**
 * The reaction to a rejection:
 * - `redirect`: try another node.
 * - `refresh`: fetch the cluster map, then retry.
 * - `later`: retry after a back-off.
 * - `shed`: try another replica, retry later or fail, as `retriesOverload` says.
 * - `fail`: fail, unless retries are needed to resolve a mutation in doubt.
 * - `renumber`: retry in a new session.
 * - `stop`: never retry.
 */
type RetryAction = 'redirect' | 'refresh' | 'later' | 'shed' | 'fail' | 'renumber' | 'stop'

const RETRY_ACTIONS: Partial<Record<Code | RoutingCode, RetryAction>> = {
  not_leader: 'redirect',
  wrong_cluster: 'redirect',
  unavailable: 'fail',
  // Returned by a node that is shutting down.
  closed: 'redirect',
  wrong_epoch: 'refresh',
  overloaded: 'shed',
  timeout: 'later',
  session_expired: 'renumber'
}

export function retryActionOf(code: Code | RoutingCode | ''): RetryAction {
  return (code === '' ? undefined : RETRY_ACTIONS[code]) ?? 'stop'
}
