import { compareBytes } from '../../../base/protocol/bytes.ts'
import { type KeySpan, keyAfter } from '../../../base/protocol/reads/scan.ts'
import { isWithin } from '../../../base/protocol/reads/watch.ts'

const RUNS_MAX = 32
/** Each write searches the runs, so they are dropped this many writes after the last was found. */
const WRITES_MAX = 100_000

const isBelow = (a: Uint8Array, end: Uint8Array | undefined): boolean =>
  end === undefined || compareBytes(a, end) < 0
const isAtMost = (a: Uint8Array, end: Uint8Array | undefined): boolean =>
  end === undefined || compareBytes(a, end) <= 0

/**
 * Spans in which a scan has found only expired keys. After a mass expiry the sweep can take
 * minutes, and every scan would pass over the same keys meanwhile. This is a cache of one replica,
 * and no part of the replicated state.
 */
export class ExpiredRuns {
  /** Oldest first. No two overlap or touch. */
  #runs: readonly KeySpan[] = []
  #writeCount = 0
  /** For each read in progress, the keys that were written since it began. */
  readonly #reads = new Set<Uint8Array[]>()

  /** `span` without the run at which a scan of it begins. Undefined if nothing remains. */
  rest({ start, end }: KeySpan, reverse: boolean): KeySpan | undefined {
    const coversEnd = (run: KeySpan): boolean =>
      isBelow(run.start, end) && (end ? isAtMost(end, run.end) : run.end === undefined)
    const run = this.#runs.find((one) => (reverse ? coversEnd(one) : isWithin(start, one)))
    if (run === undefined) return { start, end }
    if (reverse) return isBelow(start, run.start) ? { start, end: run.start } : undefined
    return run.end && isBelow(run.end, end) ? { start: run.end, end } : undefined
  }

  /** Call when a read begins. The result ends it, with the run that it has found, if any. */
  beginRead(): (run: KeySpan | undefined) => void {
    const written: Uint8Array[] = []
    this.#reads.add(written)
    return (run) => {
      if (!this.#reads.delete(written) || !run || !isBelow(run.start, run.end)) return
      this.#add(run)
      for (const key of written) this.#splitAt(key)
    }
  }

  onWrite(key: Uint8Array): void {
    if (this.#reads.size > 0) for (const written of this.#reads) written.push(new Uint8Array(key))
    if (this.#runs.length > 0 && ++this.#writeCount > WRITES_MAX) this.#runs = []
    if (this.#runs.length > 0) this.#splitAt(key)
  }

  clear(): void {
    this.#runs = []
    this.#reads.clear()
  }

  #add(run: KeySpan): void {
    let start: Uint8Array = new Uint8Array(run.start)
    let end: Uint8Array | undefined = run.end && new Uint8Array(run.end)
    const others: KeySpan[] = []
    for (const other of this.#runs) {
      if (isAtMost(other.start, run.end) && isAtMost(run.start, other.end)) {
        if (isBelow(other.start, start)) start = other.start
        if (end && isBelow(end, other.end)) end = other.end
      } else others.push(other)
    }
    this.#writeCount = 0
    this.#runs = [...others, { start, end }].slice(-RUNS_MAX)
  }

  #splitAt(key: Uint8Array): void {
    const run = this.#runs.find((one) => isWithin(key, one))
    if (run === undefined) return
    const halves = [
      { start: run.start, end: new Uint8Array(key) },
      { start: new Uint8Array(keyAfter(key)), end: run.end }
    ].filter(({ start, end }) => isBelow(start, end))
    // Appended keys would otherwise replace all runs with the empty gaps between them.
    const kept = halves.slice(0, RUNS_MAX + 1 - this.#runs.length)
    this.#runs = this.#runs.flatMap((one) => (one === run ? kept : one))
  }
}
