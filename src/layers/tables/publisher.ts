import type { Timers } from '../../base/platform/clock.ts'

/** A result is delayed for about this long at most by others, whose partitions may be down. */
const HOLD_MS_MAX = 5_000

/** A live query with changes that it has not shown. */
export interface Draft {
  readonly isReady: boolean
  /** The rows that have begun or ceased to match. */
  readonly movedRows: ReadonlySet<string>
  /** The age of the oldest of the changes. */
  readonly delayMs: number
  publish(): void
}

/**
 * Publishes the results of a table's live queries in one turn, so that a row leaves one result as
 * it enters another. A query that must read first delays those with which it has exchanged rows.
 */
export class Publisher {
  readonly #timers: Timers
  readonly #drafts = new Set<Draft>()
  #isScheduled = false

  constructor(timers: Timers) {
    this.#timers = timers
  }

  /** Call it again whenever the draft may have become ready. */
  add(draft: Draft): void {
    this.#drafts.add(draft)
    this.#schedule()
  }

  remove(draft: Draft): void {
    if (this.#drafts.delete(draft) && this.#drafts.size > 0) this.#schedule()
  }

  #schedule(): void {
    if (!this.#isScheduled) this.#timers.soon(() => this.#publish())
    this.#isScheduled = true
  }

  #publish(): void {
    this.#isScheduled = false
    const ready = new Set([...this.#drafts].filter(({ isReady }) => isReady))
    for (let held = [...this.#drafts].filter((draft) => !ready.has(draft)); held.length > 0;) {
      const rows = new Set(held.flatMap(({ movedRows }) => [...movedRows]))
      held = [...ready].filter(
        ({ movedRows, delayMs }) =>
          delayMs < HOLD_MS_MAX && [...movedRows].some((name) => rows.has(name))
      )
      for (const draft of held) ready.delete(draft)
    }
    for (const draft of ready) {
      this.#drafts.delete(draft)
      draft.publish()
    }
  }
}
