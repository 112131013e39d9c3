import { countedName, issuerOf } from '../../base/protocol/access/principal.ts'
import type { UserUsage } from '../../base/protocol/access/usage-report.ts'
import type { Accounts } from './accounts.ts'

export type Counters = Record<Exclude<keyof UserUsage, 'user'>, number>

const NO_USER = '(none)'

/** The requests and refusals of each user. A connection keeps its counters, to save the lookup. */
export class UserCounters {
  readonly #byName = new Map<string, Counters>()

  get all(): readonly UserUsage[] {
    return Array.from(this.#byName, ([name, counters]) => ({
      user: name || NO_USER,
      ...counters
    })).filter(({ requests, denied, limited }) => requests + denied + limited > 0)
  }

  of(principal: string): Counters {
    const name = countedName(principal)
    return this.#byName.getOrInsertComputed(name, () => ({ requests: 0, denied: 0, limited: 0 }))
  }

  forgetRemoved(accounts: Accounts): void {
    for (const name of this.#byName.keys())
      if (name !== '' && !accounts.named(issuerOf(name) ?? name)) this.#byName.delete(name)
  }
}
