import { probe } from '../../../base/platform/code-probe.ts'
import type { LockCheckpoint, LockExpiry, LockName } from '../../../base/protocol/commands/lock.ts'
import { LOCK_BATCH_MAX } from '../../../base/protocol/limits.ts'
import { QUICK_RETRY_MS, TICK_MS } from '../../../base/protocol/timing.ts'
import type { LockEntry } from '../../state/locks/locks.ts'

/**
 * A longer gap between ticks means that the process was paused and could not receive renewals. The
 * gap counts as one TICK_MS, not as zero, so that locks still expire on a slow leader.
 */
const GAP_MS_MIN = 3 * TICK_MS
/**
 * An entry is overdue after this share of its TTL. Clients renew after a third, so a live one
 * causes no checkpoints.
 */
const OVERDUE_SHARE = 1 / 2
/**
 * A new leader doubles the interval between checkpoints from the minimum to a share of the TTL.
 * Even a short term thus counts by at least half.
 */
const CHECKPOINT_MS_MIN = 250
const CHECKPOINT_SHARE_MAX = 1 / 10

/** Times are in ms on the monotonic clock. */
interface Timer {
  readonly lock: LockName
  dueAt: number
  checkpointAt: number
  checkpointIntervalMs: number
}

/**
 * The leader's timers for the holders and waiters of a group's locks. As with etcd's lease
 * checkpoints, the leader logs how much of a TTL is left, and the next leader continues from there.
 * Time without a leader does not count, and no wall clock is involved.
 */
export class LockTimers {
  readonly #timers = new Map<LockEntry, Timer>()
  /** No timer is due before this time. */
  #earliest = Number.POSITIVE_INFINITY
  #earliestCheckpoint = Number.POSITIVE_INFINITY
  #tickedAt = Number.POSITIVE_INFINITY

  /** Starts the full TTL. */
  start(lock: LockName, entry: LockEntry, now: number): void {
    const dueAt = now + entry.ttlMs
    const checkpointAt = now + Math.max(CHECKPOINT_MS_MIN, entry.ttlMs * OVERDUE_SHARE)
    this.#set(entry, { lock, dueAt, checkpointAt, checkpointIntervalMs: intervalMsMax(entry) })
  }

  /** Continues from the last checkpoint, unless the entry's timer is due even earlier. */
  resume(lock: LockName, entry: LockEntry, now: number): void {
    const dueAt = now + (entry.remainingMs ?? entry.ttlMs)
    if (dueAt >= (this.#timers.get(entry)?.dueAt ?? Number.POSITIVE_INFINITY)) return
    const checkpointAt = now + CHECKPOINT_MS_MIN
    this.#set(entry, { lock, dueAt, checkpointAt, checkpointIntervalMs: CHECKPOINT_MS_MIN })
  }

  /** Makes the entry's timer due at `dueAt` at the latest. */
  shorten(entry: LockEntry, dueAt: number): void {
    const timer = this.#timers.get(entry)
    if (timer !== undefined && dueAt < timer.dueAt) this.#set(entry, { ...timer, dueAt })
  }

  stop(entry: LockEntry): void {
    this.#timers.delete(entry)
  }

  reset(now: number): void {
    this.#timers.clear()
    this.#earliest = Number.POSITIVE_INFINITY
    this.#earliestCheckpoint = Number.POSITIVE_INFINITY
    this.#tickedAt = now
  }

  has(entry: LockEntry): boolean {
    return this.#timers.has(entry)
  }

  isOverdue(entry: LockEntry, now: number): boolean {
    return this.remainingMs(entry, now) < entry.ttlMs * (1 - OVERDUE_SHARE)
  }

  remainingMs(entry: LockEntry, now: number): number {
    const dueAt = this.#timers.get(entry)?.dueAt ?? now + entry.ttlMs
    return Math.max(0, Math.ceil(dueAt - now))
  }

  /**
   * Returns the waiters and holders whose TTL has run out, as many as fit into one command. Waiters
   * come first, so that a lock does not pass to one that has expired. Call at every tick.
   */
  takeDue(now: number): readonly LockExpiry[] {
    this.#skipGap(now)
    if (now < this.#earliest) return []
    const waiters: [LockEntry, Timer][] = []
    const holders: [LockEntry, Timer][] = []
    this.#earliest = Number.POSITIVE_INFINITY
    for (const [entry, timer] of this.#timers) {
      if (timer.dueAt <= now) (entry.token > 0 ? holders : waiters).push([entry, timer])
      this.#earliest = Math.min(this.#earliest, timer.dueAt)
    }
    return [...waiters, ...holders].slice(0, LOCK_BATCH_MAX).map(([entry, timer]) => {
      // An expiry that has not taken effect by then is proposed again.
      timer.dueAt = now + QUICK_RETRY_MS
      timer.checkpointAt = Number.POSITIVE_INFINITY
      return expiryOf(timer.lock, entry)
    })
  }

  /**
   * Returns the checkpoints that are due, as many as fit into one command. Call after `takeDue`.
   */
  takeCheckpoints(now: number): readonly LockCheckpoint[] {
    if (now < this.#earliestCheckpoint) return []
    const checkpoints: LockCheckpoint[] = []
    this.#earliestCheckpoint = Number.POSITIVE_INFINITY
    for (const [entry, timer] of this.#timers) {
      if (timer.checkpointAt <= now && checkpoints.length < LOCK_BATCH_MAX) {
        const remainingMs = Math.min(entry.ttlMs, this.remainingMs(entry, now))
        checkpoints.push({ ...expiryOf(timer.lock, entry), remainingMs })
        timer.checkpointAt = now + timer.checkpointIntervalMs
        timer.checkpointIntervalMs = Math.min(2 * timer.checkpointIntervalMs, intervalMsMax(entry))
      }
      this.#earliestCheckpoint = Math.min(this.#earliestCheckpoint, timer.checkpointAt)
    }
    return checkpoints
  }

  #set(entry: LockEntry, timer: Timer): void {
    this.#timers.set(entry, timer)
    this.#earliest = Math.min(this.#earliest, timer.dueAt)
    this.#earliestCheckpoint = Math.min(this.#earliestCheckpoint, timer.checkpointAt)
  }

  #skipGap(now: number): void {
    const gap = now - this.#tickedAt
    this.#tickedAt = now
    if (gap < GAP_MS_MIN || this.#timers.size === 0) return
    probe('replication: lock timers are extended after a pause')
    for (const timer of this.#timers.values()) {
      timer.dueAt += gap - TICK_MS
      timer.checkpointAt += gap - TICK_MS
    }
    this.#earliest += gap - TICK_MS
  }
}

function intervalMsMax({ ttlMs }: LockEntry): number {
  return Math.max(CHECKPOINT_MS_MIN, ttlMs * CHECKPOINT_SHARE_MAX)
}

function expiryOf(
  { isInternal, key }: LockName,
  { token, ticket, renewals }: LockEntry
): LockExpiry {
  return { isInternal, key, number: token > 0 ? token : ticket, renewals }
}
