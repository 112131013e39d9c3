import type { Operation } from '../../../base/protocol/commands/command.ts'
import { REQUEST_DELAY_MS_MAX } from '../../../base/protocol/timing.ts'
import type { HeldRequests } from '../partition/held-requests.ts'

/**
 * The pause budget grows by this many ms for each ms without a pause. The budget keeps backups from
 * starving writes.
 */
const BUDGET_RATE = 0.2

/**
 * Defers a leader's commands between the `begin` and the `confirm` of a backup. Safety does not
 * depend on the pause: if it ends early, `confirm` fails and the backup begins again.
 */
export class WritePause {
  readonly #now: () => number
  readonly #held: HeldRequests
  /** The time by which each backup's pause must end, keyed by backup id. */
  readonly #deadlines = new Map<string, number>()
  #budgetMs = REQUEST_DELAY_MS_MAX
  #budgetAt: number

  constructor(now: () => number, held: HeldRequests) {
    this.#now = now
    this.#held = held
    this.#budgetAt = now()
  }

  stops({ type }: Operation): boolean {
    if (this.#deadlines.size === 0 || type === 'backup' || type === 'change-log') return false
    // While chunks are pending, the backup's `begin` is skipped and waits for them.
    return type !== 'apply-chunk'
  }

  /** Call after `operation` has taken its place in a proposal. */
  onProposed(operation: Operation): void {
    if (operation.type !== 'backup' || operation.step === 'renew') return
    const now = this.#updateBudget()
    if (operation.step !== 'begin') this.#deadlines.delete(operation.id)
    else this.#deadlines.set(operation.id, now + Math.min(operation.pauseMs, this.#budgetMs))
    this.#resumeIfDue(now)
  }

  tick(): void {
    if (this.#deadlines.size > 0) this.#resumeIfDue(this.#updateBudget())
  }

  onLeadershipChanged(): void {
    this.#updateBudget()
    this.#deadlines.clear()
  }

  #resumeIfDue(now: number): void {
    for (const [id, deadline] of this.#deadlines) if (deadline <= now) this.#deadlines.delete(id)
    if (this.#deadlines.size === 0) this.#held.release('backup')
  }

  /** Spends or refills the pause budget for the time that has passed. Returns the current time. */
  #updateBudget(): number {
    const now = this.#now()
    const change = (now - this.#budgetAt) * (this.#deadlines.size > 0 ? -1 : BUDGET_RATE)
    // Limit how far the budget can go negative. Otherwise a process that was suspended during a
    // pause would refuse new pauses for a long time.
    const budgetMs = Math.min(REQUEST_DELAY_MS_MAX, this.#budgetMs + change)
    this.#budgetMs = Math.max(-REQUEST_DELAY_MS_MAX, budgetMs)
    this.#budgetAt = now
    return now
  }
}
