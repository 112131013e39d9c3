import type { Random } from '../../../../base/platform/random.ts'

const PAUSE_MS_MAX = 100
/** A pause is at most as long as this many attempts, so it is short in a fast cluster. */
const PAUSE_ATTEMPTS_MAX = 12
/** Each commit leaves this share of the pause. */
const DECAY = 0.8
const OPTIMISTIC_ATTEMPTS_MAX = 3
/**
 * If all those attempts fail in this many batches in a row, pushes leave no gaps, and pauses would
 * only idle the workers. The next LOCKING_BATCHES then do not pause, and lock their keys after one
 * attempt.
 */
const STARVED_BATCHES_MAX = 3
const LOCKING_BATCHES = 32

/**
 * A back-off that lasts from one batch of a queue to the next. The nodes that have lost a race for
 * an element then leave the next ones to the winner, and batches grow while pushes interrupt them.
 */
export class BatchPacer {
  readonly #random: Random
  #pauseMs = 0
  #starvedBatches = 0
  #lockingBatches = 0

  constructor(random: Random) {
    this.#random = random
  }

  /** The attempts that a batch makes without locks. */
  get optimisticAttempts(): number {
    return this.#lockingBatches > 0 ? 1 : OPTIMISTIC_ATTEMPTS_MAX
  }

  drawPauseMs(): number {
    const ms = Math.floor(this.#pauseMs)
    return ms === 0 || this.#lockingBatches > 0 ? 0 : (ms + this.#random.below(ms)) / 2
  }

  onConflict(attemptMs: number): void {
    const pauseMsMax = Math.min(PAUSE_MS_MAX, PAUSE_ATTEMPTS_MAX * attemptMs)
    this.#pauseMs = Math.min(pauseMsMax, 2 * (this.#pauseMs + attemptMs))
  }

  /** `conflicts` counts the attempts of the batch whose keys had changed. */
  onCommit(conflicts: number): void {
    this.#pauseMs *= DECAY
    if (this.#lockingBatches > 0) this.#lockingBatches--
    else if (conflicts < OPTIMISTIC_ATTEMPTS_MAX) this.#starvedBatches = 0
    else if (++this.#starvedBatches >= STARVED_BATCHES_MAX) this.#lockingBatches = LOCKING_BATCHES
  }
}
