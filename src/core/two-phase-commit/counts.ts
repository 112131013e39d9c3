import { Histogram } from '../../base/platform/metrics.ts'
import type { Result } from '../../base/protocol/commands/result.ts'
import { ABORT_REASONS, abortCodeOf } from '../../base/protocol/commands/result.ts'
import { decisionOf } from './steps.ts'

/** Counters since the node started. */
export class TransactionCounts {
  started = 0
  /** Those of `started` that use two-phase commit. */
  twoPhase = 0
  committed = 0
  readonly aborted = new Map<string, number>(ABORT_REASONS.map((reason) => [reason, 0]))
  recovered = 0
  /** Those of `committed` that were one entry of a shared log. */
  oneEntry = 0
  /** From the start to the last vote. */
  readonly preparedMs = new Histogram()
  /** From the last vote to the commit. */
  readonly decidedMs = new Histogram()
  /** From the decision to the last participant's reply. */
  readonly resolvedMs = new Histogram()

  recordOneEntry(result: Result): void {
    this.started++
    if (result.type === 'transacted') this.oneEntry++
    this.recordDecision(result)
  }

  recordDecision(result: Result): void {
    if (decisionOf(result) === 'committed') this.committed++
    else {
      const why = result.type === 'aborted' ? abortCodeOf(result.why) : 'ended'
      this.aborted.set(why, (this.aborted.get(why) ?? 0) + 1)
    }
  }
}
