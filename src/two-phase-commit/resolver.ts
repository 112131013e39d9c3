import { probe } from '../platform/code-probe.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { AnchoredTransaction, TransactionRef } from '../protocol/transaction.ts'
import { transactionName } from '../state/row-keys.ts'
import {
  type CommandSender,
  decisionCommand,
  decisionOf,
  type OutcomeCallback
} from './coordinator.ts'

/** Asks the leader of a transaction's anchor what became of it; changes nothing. */
export interface OutcomeSource {
  outcome(ref: TransactionRef, onOutcome: OutcomeCallback): void
}

const PUSH_MS = 4_000

/** Those who wait for one answer, and those who came after it was asked for. */
interface Query {
  readonly current: OutcomeCallback[]
  readonly next: OutcomeCallback[]
}

/**
 * Finds out, for participants, what became of transactions that they hold a part of. Nobody is told
 * what was asked for before he came: a read may not show less than what was acknowledged before it.
 */
export class Resolver {
  /** Parts whose coordinators were waited for too long. */
  pushed = 0
  readonly #sender: CommandSender
  readonly #source: OutcomeSource
  readonly #pushing = new Set<string>()
  readonly #queries = new Map<string, Query>()

  constructor(sender: CommandSender, source: OutcomeSource) {
    this.#sender = sender
    this.#source = source
  }

  /** `hear` is told once what a record says that is read after this call. */
  queryOutcome(ref: TransactionRef, onOutcome: OutcomeCallback): void {
    const name = transactionName(ref)
    const query = this.#queries.get(name)
    if (query === undefined) this.#startQuery(ref, [onOutcome])
    else query.next.push(onOutcome)
  }

  /**
   * Has the transaction aborted if it is not decided, and `group`'s part of it resolved. Whether
   * that was done is seen in the part: who still finds it there calls again.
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
    this.#sender.send(ref.anchor, abort, PUSH_MS, (outcome) => {
      const decision = outcome.type === 'result' ? decisionOf(outcome.result) : undefined
      if (decision === undefined || ref.anchor === group) {
        done()
        return
      }
      probe('transaction: a participant resolves its part itself')
      const committed = decision === 'committed'
      const resolve = decisionCommand(ref, { type: 'resolve', committed })
      this.#sender.send(group, resolve, PUSH_MS, done)
    })
  }

  #startQuery(ref: TransactionRef, callbacks: OutcomeCallback[]): void {
    const name = transactionName(ref)
    const query: Query = { current: callbacks, next: [] }
    this.#queries.set(name, query)
    this.#source.outcome(ref, (outcome) => {
      this.#queries.delete(name)
      if (query.next.length > 0) this.#startQuery(ref, query.next)
      for (const onOutcome of query.current) onOutcome(outcome)
    })
  }
}
