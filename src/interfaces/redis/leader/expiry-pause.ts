import type { Replica } from '../../../core/replication/replica.ts'

/**
 * Lets a long write use the keys as of one moment, although some expire before it commits.
 * Meanwhile they are not swept, and a Redis read waits instead of finding them absent.
 */
export class ExpiryPause {
  readonly #replica: Replica
  #since: number | undefined
  readonly #waiting: (() => void)[] = []

  constructor(replica: Replica) {
    this.#replica = replica
  }

  /** In group time. Undefined unless the pause is on. */
  get since(): number | undefined {
    return this.#since
  }

  begin(time: number): void {
    this.#since = time
    this.#replica.isSweepingPaused = true
  }

  end(): void {
    this.#since = undefined
    this.#replica.isSweepingPaused = false
    for (const retry of this.#waiting.splice(0)) retry()
  }

  /** Whether the key has expired during the pause. */
  covers(key: Uint8Array): boolean {
    if (this.#since === undefined) return false
    const { state, clock } = this.#replica
    return (state.transactions.read(key, this.#since)?.expiresAt ?? Infinity) <= clock.peek()
  }

  wait(retry: () => void): void {
    this.#waiting.push(retry)
  }
}
