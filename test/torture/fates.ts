import { setTimeout as wait } from 'node:timers/promises'
import type { Random } from '../../src/platform/random.ts'
import type { Caller } from './callers.ts'
import type { Ran, State } from './transactors.ts'

/** The longest time a transaction may stay undecided on a healthy cluster. */
const DECIDED_MS_MAX = 30_000
const PAUSE_MS = 200
/** One in this many committed transactions is also queried. */
const ONE_IN = 4

/** The known outcome of a transaction. A status query may resolve an unknown outcome. */
export interface Fate {
  outcome: 'ok' | 'failed' | 'unknown'
  /** The time at which the outcome became known. */
  returned: number | undefined
}

interface Open {
  readonly id: string
  readonly fate: Fate
}

/**
 * Tracks transaction outcomes from responses and later status queries, which must agree. A query
 * that resolves an unknown outcome updates the history, so the checkers verify the query too.
 */
export class Fates {
  /** Number of status queries by result. */
  readonly answers: Record<State, number> = {
    committed: 0,
    aborted: 0,
    pending: 0,
    gone: 0,
    unanswered: 0
  }
  /** Number of transactions by the outcome in their original response. */
  readonly told = { ok: 0, failed: 0, unknown: 0 }
  readonly #random: Random
  #open: readonly Open[] = []
  readonly #contradictions: string[] = []

  constructor(random: Random) {
    this.#random = random
  }

  /** Must be called as soon as the result arrives, because it records the time. */
  of({ outcome, id }: Ran): Fate {
    const known = outcome === 'committed' ? 'ok' : 'failed'
    const fate: Fate =
      outcome === 'unknown'
        ? { outcome, returned: undefined }
        : { outcome: known, returned: performance.now() }
    this.told[fate.outcome]++
    const isAsked = outcome === 'unknown' || (known === 'ok' && this.#random.below(ONE_IN) === 0)
    if (id !== undefined && isAsked) this.#open = [...this.#open, { id, fate }]
    return fate
  }

  /** Queries one transaction. Returns false if there is none or the caller does not use HTTP. */
  async one(caller: Caller): Promise<boolean> {
    const open = this.#open[this.#random.below(Math.max(1, this.#open.length))]
    if (open === undefined || caller.transactor.type !== 'http') return false
    await this.#ask(caller, open)
    return true
  }

  /**
   * Queries all remaining transactions and reports the undecided ones. Requires a healthy cluster.
   */
  async settle(caller: Caller): Promise<string[]> {
    const end = performance.now() + DECIDED_MS_MAX
    while (this.#open.length > 0 && performance.now() < end) {
      for (const open of this.#open) await this.#ask(caller, open)
      if (this.#open.length > 0) await wait(PAUSE_MS)
    }
    return this.#open.map(
      ({ id }) => `transaction ${id} is still undecided after ${DECIDED_MS_MAX} ms`
    )
  }

  /** Returns the contradictions between responses and status queries. */
  check(): readonly string[] {
    return this.#contradictions
  }

  async #ask(caller: Caller, open: Open): Promise<void> {
    const { transactor } = caller
    if (transactor.type !== 'http') throw new Error('a status query requires an HTTP caller')
    const { id, fate } = open
    const before = fate.outcome
    const state = await transactor.stateOf(id)
    this.answers[state]++
    if (state === 'unanswered') return
    if (contradicts(state, before) || (state !== 'pending' && contradicts(state, fate.outcome))) {
      this.#contradictions.push(
        `transaction ${id} had the outcome ${fate.outcome}, but its status is ${state}`
      )
    } else if (state === 'pending') return
    this.#open = this.#open.filter((other) => other !== open)
    if (fate.outcome !== 'unknown' || state === 'gone') return
    fate.outcome = state === 'committed' ? 'ok' : 'failed'
    fate.returned = performance.now()
  }
}

function contradicts(state: State, known: Fate['outcome']): boolean {
  if (known === 'unknown' || state === 'gone') return false
  return (state === 'committed') !== (known === 'ok')
}
