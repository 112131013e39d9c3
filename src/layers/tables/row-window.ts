import type { Executor, Match } from './executor.ts'

/** All matches of a query up to a boundary. Those beyond its limit replace rows that leave. */
export class RowWindow {
  readonly executor: Executor
  readonly matches: Map<string, Match>
  /** The most matches that are kept. */
  readonly #capacity: number
  /** The rows after it are not known. Undefined if all are. */
  #boundary: Match | undefined

  /** `found` is the result of `executor.take(capacity)`. */
  constructor(executor: Executor, capacity: number, found: readonly Match[]) {
    this.executor = executor
    this.matches = new Map(found.map((match) => [match.name, match]))
    this.#capacity = capacity
    this.#boundary = found[capacity - 1]
  }

  /** Whether some of the first `limit` matches may be unknown. */
  isShort(limit: number): boolean {
    return this.#boundary !== undefined && this.matches.size < limit
  }

  /** Returns false if the row neither was nor is in the window. */
  set(name: string, match: Match | undefined): boolean {
    if (match === undefined || this.executor.compare(match, this.#boundary ?? match) > 0)
      return this.matches.delete(name)
    this.matches.set(name, match)
    return true
  }

  /** Drops the matches beyond the capacity, and returns the others in order. */
  trim(): Match[] {
    const sorted = [...this.matches.values()].sort(this.executor.compare)
    if (sorted.length > this.#capacity) this.#boundary = sorted[this.#capacity - 1]
    for (const { name } of sorted.splice(this.#capacity)) this.matches.delete(name)
    return sorted
  }
}
