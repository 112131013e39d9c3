import type { Random } from '../../../base/platform/random.ts'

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
