import type { Timers } from './clock.ts'

/** The bytes that may be handled in one turn of the event loop before others get their turn. */
export class TurnAllowance {
  readonly #timers: Pick<Timers, 'nextTurn'>
  readonly #bytesPerTurn: number
  readonly #onRenewed: (() => void) | undefined
  #spentBytes = 0

  constructor(timers: Pick<Timers, 'nextTurn'>, bytesPerTurn: number, onRenewed?: () => void) {
    this.#timers = timers
    this.#bytesPerTurn = bytesPerTurn
    this.#onRenewed = onRenewed
  }

  get isSpent(): boolean {
    return this.#spentBytes >= this.#bytesPerTurn
  }

  /** `bytes` must be positive. */
  spend(bytes: number): void {
    if (this.#spentBytes === 0) {
      this.#timers.nextTurn(() => {
        this.#spentBytes = 0
        this.#onRenewed?.()
      })
    }
    this.#spentBytes += bytes
  }
}
