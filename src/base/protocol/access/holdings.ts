import { Tally } from '../../platform/tally.ts'
import { issuerOf } from './principal.ts'

/** How many entries of a table each principal holds. */
export class Holdings {
  readonly users = new Tally()
  /** What the visitors of each user hold together. */
  readonly issuers = new Tally()
  readonly #visitors = new Tally()

  get total(): number {
    return this.users.total + this.issuers.total
  }

  of(principal: string): number {
    return this.users.of(principal) || this.#visitors.of(principal)
  }

  /** `count` may be negative. */
  add(principal: string, count: number): void {
    const issuer = issuerOf(principal)
    if (issuer === undefined) this.users.add(principal, count)
    else {
      this.issuers.add(issuer, count)
      this.#visitors.add(principal, count)
    }
  }

  clear(): void {
    for (const tally of [this.users, this.issuers, this.#visitors]) tally.clear()
  }
}
