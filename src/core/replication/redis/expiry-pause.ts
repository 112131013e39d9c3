import { sectionOfKey } from '../../../base/protocol/redis/databases.ts'
import type { ReplicaView } from '../replica-view.ts'
import type { Responder } from '../replies.ts'

/**
 * Lets a long Redis write use the keys as of one moment, although some expire before it commits.
 * Meanwhile nothing is swept, and a strong read waits instead of finding a Redis key absent.
 */
export class ExpiryPause {
  readonly #replica: ReplicaView
  #since: number | undefined

  constructor(replica: ReplicaView) {
    this.#replica = replica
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
    this.#replica.held.release('expiry')
  }

  /** Whether this is a Redis key that has expired during the pause. */
  covers(key: Uint8Array): boolean {
    if (this.#since === undefined || sectionOfKey(key) === undefined) return false
    const { state, clock } = this.#replica
    return (state.transactions.read(key, this.#since)?.expiresAt ?? Infinity) <= clock.peek()
  }

  wait(responder: Responder, retry: () => void): void {
    const replica = this.#replica
    const resume = (): void => (replica.mayServe ? retry() : responder.respond(replica.notLeader()))
    replica.held.hold('expiry', '', undefined, { responder, resume })
    responder.park?.()
  }
}
