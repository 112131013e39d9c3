import { issuerOf } from '../../base/protocol/access/principal.ts'
import type { Failure } from '../../base/protocol/errors.ts'
import { type CallerContext, refuseForRate } from './caller.ts'
import { HISTORY_BYTES_PER_REQUEST } from './rate-limits.ts'

/**
 * Applies a principal's rate to the stored history. The node that reads it must do that, because a
 * reply does not show how many changes of other keys it has passed.
 */
export interface HistoryRate {
  /** Counts and returns a refusal until the earlier reads are paid for. */
  throttle(): Failure | undefined
  charge(bytes: number): void
}

/** Returns undefined if the principal has no rate. */
export function historyRateOf(context: CallerContext, principal: string): HistoryRate | undefined {
  const { accounts, rates } = context
  const rate = accounts.named(issuerOf(principal) ?? principal)?.permissions.rate
  if (rate === undefined) return undefined
  return {
    throttle: () => {
      const waitMs = rates.historyWaitMs(principal, rate)
      return waitMs === 0 ? undefined : refuseForRate(context, principal, rate, waitMs)
    },
    charge: (bytes) => {
      const requests = Math.floor(bytes / HISTORY_BYTES_PER_REQUEST)
      if (requests > 0) rates.chargeHistory(principal, rate, requests)
    }
  }
}
