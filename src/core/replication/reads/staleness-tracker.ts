import type { Index } from '../../raft/types.ts'

/** Every entry committed before `requestedAt` is at or below `index`. */
interface LeaderProgress {
  readonly requestedAt: number
  readonly index: Index
}

/** Tracks the monotonic time at which a replica's state was last known to be current. */
export class StalenessTracker {
  /** Set by reads, so that the leader is queried at the next tick. */
  needsRefresh = false
  #currentAt = Number.NEGATIVE_INFINITY
  /**
   * A leader's report of an index that this replica has not applied yet. While this is set, other
   * reports of unapplied indexes are dropped.
   */
  #pending: LeaderProgress | undefined

  /**
   * Records that a confirmed leader had applied `index` when it answered a query sent at
   * `requestedAt`. `applied` is the local applied index.
   */
  record(requestedAt: number, index: Index, applied: Index): void {
    this.#applyPending(applied)
    if (requestedAt <= this.#currentAt) return
    if (applied >= index) this.#currentAt = requestedAt
    else this.#pending ??= { requestedAt, index }
  }

  /** The latest time at which the state at `applied` is known to be current, or -Infinity. */
  currentAt(applied: Index): number {
    this.#applyPending(applied)
    return this.#currentAt
  }

  #applyPending(applied: Index): void {
    const pending = this.#pending
    if (pending === undefined || applied < pending.index) return
    this.#pending = undefined
    this.#currentAt = Math.max(this.#currentAt, pending.requestedAt)
  }
}
