import type { Index } from '../raft/types.ts'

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
  /** A report whose index is not applied yet. One is enough, since reports keep coming. */
  #pending: LeaderProgress | undefined

  /** Records that a confirmed leader, queried at `requestedAt`, had applied `index`. */
  record(requestedAt: number, index: Index, applied: Index): void {
    this.#applyPending(applied)
    if (requestedAt <= this.#currentAt) return
    if (applied >= index) this.#currentAt = requestedAt
    else this.#pending ??= { requestedAt, index }
  }

  /** The state at `applied` has every entry committed before this time. -Infinity if unknown. */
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
