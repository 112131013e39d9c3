import type { Random } from '../../src/platform/random.ts'
import { Accounts } from './accounts.ts'
import type { Caller } from './callers.ts'
import { Fates } from './fates.ts'
import { Lists } from './lists.ts'
import { Tallies } from './tallies.ts'

/** Combines the list, bank and mirrored-counter workloads with transaction status queries. */
export class Ledgers {
  readonly #random: Random
  readonly #fates: Fates
  readonly #lists: Lists
  readonly #accounts: Accounts
  readonly #tallies: Tallies

  constructor(prefix: string, random: Random) {
    this.#random = random
    this.#fates = new Fates(random)
    this.#lists = new Lists(`${prefix}/list`, random, this.#fates)
    this.#accounts = new Accounts(`${prefix}/account`, random, this.#fates)
    this.#tallies = new Tallies(`${prefix}/tally`, random, this.#fates)
  }

  /** Number of transactions by the outcome in their original response. */
  get counts(): Fates['told'] {
    return this.#fates.told
  }

  /** Number of status queries by result. */
  get answers(): Fates['answers'] {
    return this.#fates.answers
  }

  get lists(): Lists['history'] {
    return this.#lists.history
  }

  /** Runs one transaction or status query and returns its error code, or '' on success. */
  async one(caller: Caller): Promise<string> {
    const drawn = this.#random.below(12)
    if (drawn < 1 && (await this.#fates.one(caller))) return ''
    if (drawn < 6) return this.#lists.one(caller)
    return drawn < 10 ? this.#accounts.one(caller) : this.#tallies.one(caller)
  }

  /**
   * Resolves all outcomes, reads the final state, and returns any problems. The outcomes come
   * first, so that the final reads must reflect them.
   */
  async settle(caller: Caller): Promise<string[]> {
    const ills: string[] = []
    for (const part of [this.#fates, this.#lists, this.#accounts, this.#tallies]) {
      ills.push(...(await part.settle(caller)))
    }
    return ills
  }

  /** Returns the anomalies. Call `finish` first. */
  check(): string[] {
    const parts = [this.#fates, this.#lists, this.#accounts, this.#tallies]
    return parts.flatMap((part) => part.check())
  }
}
