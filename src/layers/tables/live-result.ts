import { Executor, type Match, READS_MAX, type Source } from './executor.ts'
import type { CheckedQuery } from './query.ts'
import { inBatches } from './reader.ts'
import type { RowChanges } from './subscription.ts'

/** The result of a query, kept up to date by reading only the rows that have changed. */
export class LiveResult {
  readonly #source: Source
  readonly #query: CheckedQuery
  #executor: Executor | undefined
  #matches = new Map<string, Match>()
  /** The last row of a result that reached the limit. The rows after it are not known. */
  #boundary: Match | undefined

  constructor(source: Source, query: CheckedQuery) {
    this.#source = source
    this.#query = query
  }

  /**
   * Returns the new result, or undefined if `changes` do not affect the result. Without `changes`,
   * runs the whole query.
   */
  async update(changes: RowChanges | undefined): Promise<readonly Match[] | undefined> {
    const executor = this.#executor
    if (changes === undefined || executor === undefined) return await this.#load()
    const isInside = (match: Match | undefined): match is Match =>
      match !== undefined && executor.compare(match, this.#boundary ?? match) <= 0
    const relevant = [...changes].filter(([name, event]) => {
      const known = this.#matches.get(name)
      if (known !== undefined) return event.revision > known.revision
      return isInside(executor.match(event.row))
    })
    if (relevant.length === 0) return undefined
    for await (const batch of inBatches(relevant, READS_MAX)) {
      // Read the rows again instead of using the events' values. An event can be older than the
      // result, and could bring back a deleted row.
      const reads = batch.map(([, { keyBytes }]) => this.#source.reader.getEntry(keyBytes))
      const matches = (await Promise.all(reads)).map((entry) => executor.match(entry))
      for (const [name] of batch) this.#matches.delete(name)
      for (const match of matches.filter(isInside)) this.#matches.set(match.name, match)
    }
    await this.#source.table.confirmExists(this.#source.reader)
    const { limit } = this.#query
    if (this.#boundary !== undefined && this.#matches.size < limit) return await this.#load()
    return this.#keep([...this.#matches.values()].sort(executor.compare).slice(0, limit))
  }

  async #load(): Promise<readonly Match[]> {
    this.#executor = await Executor.prepare(this.#source, this.#query)
    return this.#keep(await this.#executor.take(this.#query.limit))
  }

  #keep(matches: readonly Match[]): readonly Match[] {
    this.#matches = new Map(matches.map((match) => [match.name, match]))
    this.#boundary = matches[this.#query.limit - 1]
    return matches
  }
}
