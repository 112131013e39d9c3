import { setTimeout as wait } from 'node:timers/promises'
import type { Random } from '../../../src/base/platform/random.ts'
import type { Caller } from '../callers.ts'
import type { State, TransactionResult } from '../transactors.ts'

/** The longest time a transaction may stay undecided on a healthy cluster. */
const DECIDED_MS_MAX = 30_000
const PAUSE_MS = 200
/** One in this many committed transactions is also queried. */
const QUERY_ONE_IN = 4

/** The known outcome of a transaction. A status query may resolve an unknown outcome. */
export interface TransactionStatus {
  outcome: 'ok' | 'failed' | 'unknown'
  /** The time at which the outcome became known. */
  returned: number | undefined
}

interface PendingQuery {
  readonly id: string
  readonly status: TransactionStatus
}

/**
 * Tracks transaction outcomes from responses and later status queries, which must agree. A query
 * that resolves an unknown outcome updates the history, so the checkers verify the query too.
 */
export class StatusTracker {
  /** Number of status queries by result. */
  readonly queryResults: Record<State, number> = {
    committed: 0,
    aborted: 0,
    pending: 0,
    gone: 0,
    unanswered: 0
  }
  /** Number of transactions by the outcome in their original response. */
  readonly counts = { ok: 0, failed: 0, unknown: 0 }
  readonly #random: Random
  #queries: readonly PendingQuery[] = []
  readonly #contradictions: string[] = []

  constructor(random: Random) {
    this.#random = random
  }

  /** Must be called as soon as the result arrives, because it records the time. */
  track({ outcome, id }: TransactionResult): TransactionStatus {
    const known = outcome === 'committed' ? 'ok' : 'failed'
    const status: TransactionStatus =
      outcome === 'unknown'
        ? { outcome, returned: undefined }
        : { outcome: known, returned: performance.now() }
    this.counts[status.outcome]++
    const shouldQuery =
      outcome === 'unknown' || (known === 'ok' && this.#random.below(QUERY_ONE_IN) === 0)
    if (id !== undefined && shouldQuery) this.#queries = [...this.#queries, { id, status }]
    return status
  }

  /** Queries one transaction. Returns false if there is none or the caller does not use HTTP. */
  async step(caller: Caller): Promise<boolean> {
    const query = this.#queries[this.#random.below(Math.max(1, this.#queries.length))]
    if (query === undefined || caller.transactor.type !== 'http') return false
    await this.#query(caller, query)
    return true
  }

  /**
   * Queries all remaining transactions and reports the undecided ones. Requires a healthy cluster.
   */
  async finish(caller: Caller): Promise<string[]> {
    const end = performance.now() + DECIDED_MS_MAX
    while (this.#queries.length > 0 && performance.now() < end) {
      for (const query of this.#queries) await this.#query(caller, query)
      if (this.#queries.length > 0) await wait(PAUSE_MS)
    }
    return this.#queries.map(
      ({ id }) => `transaction ${id} is still undecided after ${DECIDED_MS_MAX} ms`
    )
  }

  /** Returns the contradictions between responses and status queries. */
  check(): readonly string[] {
    return this.#contradictions
  }

  async #query(caller: Caller, query: PendingQuery): Promise<void> {
    const { transactor } = caller
    if (transactor.type !== 'http') throw new Error('a status query requires an HTTP caller')
    const { id, status } = query
    const before = status.outcome
    const state = await transactor.stateOf(id)
    this.queryResults[state]++
    if (state === 'unanswered') return
    if (contradicts(state, before) || (state !== 'pending' && contradicts(state, status.outcome))) {
      this.#contradictions.push(
        `transaction ${id} had the outcome ${status.outcome}, but its status is ${state}`
      )
    } else if (state === 'pending') return
    this.#queries = this.#queries.filter((other) => other !== query)
    if (status.outcome !== 'unknown' || state === 'gone') return
    status.outcome = state === 'committed' ? 'ok' : 'failed'
    status.returned = performance.now()
  }
}

function contradicts(state: State, known: TransactionStatus['outcome']): boolean {
  if (known === 'unknown' || state === 'gone') return false
  return (state === 'committed') !== (known === 'ok')
}
