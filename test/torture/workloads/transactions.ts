import type { Random } from '../../../src/base/platform/random.ts'
import type { Caller } from '../callers.ts'
import { Accounts } from './accounts.ts'
import { Lists } from './lists.ts'
import { MirroredCounter } from './mirrored-counter.ts'
import { StatusTracker } from './status-tracker.ts'

const LONG_LIST_ELEMENTS = 40
const SHORT_LIST_ELEMENTS = 1

/** Combines the list, bank and mirrored-counter workloads with transaction status queries. */
export class TransactionWorkload {
  readonly #random: Random
  readonly #tracker: StatusTracker
  readonly #longLists: Lists
  /** Many appends to these create a key, which is a phantom to a concurrent scan. */
  readonly #shortLists: Lists
  readonly #accounts: Accounts
  readonly #counter: MirroredCounter

  constructor(prefix: string, random: Random) {
    this.#random = random
    this.#tracker = new StatusTracker(random)
    this.#longLists = new Lists(`${prefix}/long`, LONG_LIST_ELEMENTS, random, this.#tracker)
    this.#shortLists = new Lists(`${prefix}/short`, SHORT_LIST_ELEMENTS, random, this.#tracker)
    this.#accounts = new Accounts(`${prefix}/account`, random, this.#tracker)
    this.#counter = new MirroredCounter(`${prefix}/tally`, random, this.#tracker)
  }

  /** Number of transactions by the outcome in their original response. */
  get counts(): StatusTracker['counts'] {
    return this.#tracker.counts
  }

  /** Number of status queries by result. */
  get queryResults(): StatusTracker['queryResults'] {
    return this.#tracker.queryResults
  }

  get lists(): Lists['history'] {
    return [...this.#longLists.history, ...this.#shortLists.history]
  }

  /** Number of committed bank transfers of the caller `name`. */
  countTransfers(name: string): number {
    return this.#accounts.countTransfers(name)
  }

  /** Runs one transaction or status query and returns its error code, or '' on success. */
  async step(caller: Caller): Promise<string> {
    const choice = this.#random.below(12)
    if (choice < 1 && (await this.#tracker.step(caller))) return ''
    if (choice < 6) return (choice < 3 ? this.#longLists : this.#shortLists).step(caller)
    return choice < 10 ? this.#accounts.step(caller) : this.#counter.step(caller)
  }

  /**
   * Resolves all outcomes, reads the final state, and returns any problems. The outcomes come
   * first, so that the final reads must reflect them.
   */
  async finish(caller: Caller): Promise<string[]> {
    const problems: string[] = []
    for (const part of this.#parts) problems.push(...(await part.finish(caller)))
    return problems
  }

  /** Returns the anomalies. Call `finish` first. */
  check(): string[] {
    return this.#parts.flatMap((part) => part.check())
  }

  get #parts() {
    return [this.#tracker, this.#longLists, this.#shortLists, this.#accounts, this.#counter]
  }
}
