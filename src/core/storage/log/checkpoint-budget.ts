/** Checkpoints may add this share to the log. */
const SHARE = 1 / 16
/**
 * Checkpoints may also add this many bytes for each flush that follows a change. Otherwise a log
 * with few writes would never get one.
 */
const BYTES_PER_FLUSH = 1024

/**
 * Limits how often checkpoints are written within a segment, because those of a node with many logs
 * are large.
 */
export class CheckpointBudget {
  /**
   * Whether a group may have changed since the last checkpoint. A new process cannot tell, so it
   * assumes so.
   */
  hasNews = true
  #flushes = 0
  #lastBytes = 0
  /** The bytes that the log had written after the last checkpoint. */
  #lastEnd = 0

  /** Call once for each flush, with the bytes that the log has written. */
  isDue(written: number, isFinal: boolean): boolean {
    if (this.hasNews) this.#flushes++
    if (this.hasNews && isFinal) return true
    const allowed = (written - this.#lastEnd) * SHARE + this.#flushes * BYTES_PER_FLUSH
    return allowed >= this.#lastBytes
  }

  onWritten(bytes: number, end: number): void {
    this.hasNews = false
    this.#flushes = 0
    this.#lastBytes = bytes
    this.#lastEnd = end
  }
}
