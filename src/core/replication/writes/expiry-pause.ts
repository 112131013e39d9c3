import type { Operation } from '../../../base/protocol/commands/command.ts'
import type { HeldRequests } from '../partition/held-requests.ts'

/**
 * Lets a long Redis write use the keys as of one moment, although some expire before it commits.
 * Meanwhile nothing is swept, and a strong read waits instead of finding a Redis key absent.
 */
export class ExpiryPause {
  readonly #held: HeldRequests
  #since: number | undefined

  constructor(held: HeldRequests) {
    this.#held = held
  }

  /** In group time. Undefined unless the pause is on. */
  get since(): number | undefined {
    return this.#since
  }

  begin(time: number): void {
    this.#since = time
  }

  end(): void {
    this.#since = undefined
    this.#held.release('expiry')
  }

  stops(operation: Operation): boolean {
    return this.#since !== undefined && operation.type === 'sweep'
  }
}
