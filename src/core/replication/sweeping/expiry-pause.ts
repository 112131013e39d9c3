import { sectionOfKey } from '../../../base/protocol/evaluation/databases.ts'
import type { ReplicaView } from '../replica-view.ts'

/**
 * Lets a long Redis write use the keys as of one moment, although some expire before it commits.
 * Meanwhile nothing is swept, and a strong read waits instead of finding a Redis key absent.
 */
export class ExpiryPause {
  readonly #replica: ReplicaView
  #since: number | undefined
  readonly #waiting: (() => void)[] = []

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
    for (const retry of this.#waiting.splice(0)) retry()
  }

  /** Whether this is a Redis key that has expired during the pause. */
  covers(key: Uint8Array): boolean {
    if (this.#since === undefined || sectionOfKey(key) === undefined) return false
    const { state, clock } = this.#replica
    return (state.transactions.read(key, this.#since)?.expiresAt ?? Infinity) <= clock.peek()
  }

  wait(retry: () => void): void {
    this.#waiting.push(retry)
  }
}
