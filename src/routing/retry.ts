import type { Random } from '../platform/random.ts'
import type { Code, RoutingCode } from '../protocol/errors.ts'

const FIRST_MS = 20
const MAX_MS = 500

/**
 * How long to wait after `attempt` failures in a row (0: the first): doubling from 20 ms to 500 ms,
 * the upper half of it by chance, so that callers who failed together do not come back together.
 */
export function backOff(attempt: number, random: Random): number {
  const whole = Math.min(MAX_MS, FIRST_MS * 2 ** Math.min(attempt, 10))
  return whole / 2 + random.below(whole / 2 + 1)
}

/**
 * The reaction to a rejection:
 * - `redirect`: try another node.
 * - `refresh`: fetch the cluster map, then retry.
 * - `later`: retry after a back-off.
 * - `shed`: throttle requests to this node.
 * - `fail`: fail, unless retries are needed to resolve a mutation in doubt.
 * - `renumber`: retry in a new session.
 * - `stop`: never retry.
 */
export type RetryAction = 'redirect' | 'refresh' | 'later' | 'shed' | 'fail' | 'renumber' | 'stop'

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
