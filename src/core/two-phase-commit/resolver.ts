import { probe } from '../../base/platform/code-probe.ts'
import { Rounds } from '../../base/platform/rounds.ts'
import type { AnchoredTransaction, TransactionRef } from '../../base/protocol/commit/transaction.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import { transactionName } from '../state/rows/row-keys.ts'
import { decisionCommand, decisionOf, type OutcomeCallback, type StepSender } from './steps.ts'

export interface OutcomeSource {
  outcome(ref: TransactionRef, onOutcome: OutcomeCallback): void
}

/** Determines transaction outcomes for participants. */
export class Resolver {
  pushed = 0
  readonly #sender: StepSender
  readonly #source: OutcomeSource
  readonly #pushing = new Set<string>()
  readonly #queries = new Rounds<string, OutcomeCallback>()

  constructor(sender: StepSender, source: OutcomeSource) {
    this.#sender = sender
    this.#source = source
  }

  isQuerying(ref: TransactionRef): boolean {
    return this.#queries.waiting(transactionName(ref)) !== undefined
  }

  queryOutcome(ref: TransactionRef, onOutcome: OutcomeCallback): void {
    this.#queries.join(transactionName(ref), onOutcome, (waiters, end) =>
      this.#source.outcome(ref, (outcome) => {
        end()
        for (const waiter of waiters) waiter(outcome)
      })
    )
  }

  /**
   * Aborts the transaction if it is undecided, and resolves its part in `group`. Failures are not
   * reported: the caller tries again as long as the part exists.
   */
  push(ref: AnchoredTransaction, group: GroupId): void {
    const name = `${transactionName(ref)}@${group}`
    if (this.#pushing.has(name)) return
    this.#pushing.add(name)
    this.pushed++
    const done = (): void => {
      this.#pushing.delete(name)
    }
    const abort = decisionCommand(ref, {
      type: 'abort',
      why: 'ended',
      knownApplied: ref.knownApplied
    })
    this.#sender.send(ref.anchor, abort, this.#sender.stepMs(), (outcome) => {
      const result = outcome.type === 'result' ? outcome.result : undefined
      const decision = result && decisionOf(result)
      if (decision === undefined) {
        done()
        return
      }
      probe('two-phase-commit: a participant resolves its own part')
      const committed = decision === 'committed'
      const stamp = result?.type === 'ended' ? result.stamp : undefined
      const resolve = decisionCommand(ref, { type: 'resolve', committed, stamp })
      this.#sender.send(group, resolve, this.#sender.stepMs(), done)
    })
  }
}
