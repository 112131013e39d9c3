import { compareBytes, concatBytes, equalBytes } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import type { Entry } from '../../client/key-api.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { hasCode } from '../../client/promises.ts'
import type { Index } from './catalogue.ts'
import { tupleOfKey } from './layout.ts'
import { fixedValues, noPlanError, type Part, type Plan, rankPlans, wholeOf } from './planner.ts'
import {
  type CheckedQuery,
  contains,
  fingerprintOf,
  formatCursor,
  type Span,
  satisfies,
  spanAfter
} from './query.ts'
import { inBatches, type Reader } from './reader.ts'
import { cellOf, cellsOf, describeColumns, isSameValue, type Row } from './row.ts'
import type { RowSchema } from './row-schema.ts'
import type { StoredTable } from './stored-table.ts'
import { encodeTuple, ORDERED_TYPES, splitTuple } from './tuple.ts'

/** A table and the means to read it. */
export interface Source {
  readonly table: StoredTable
  readonly schema: RowSchema
  readonly reader: Reader
  /** Whether the caller may have been granted only some rows and indexes. */
  readonly isRestricted?: boolean
}

export type StoredRow = Pick<Entry<Uint8Array>, 'keyBytes' | 'value' | 'revision'>

/** A row that satisfies a query. */
export interface Match {
  readonly row: Row
  /** The row's store key as a string, for use as a Map key. */
  readonly name: string
  readonly revision: number
  /** The row's encoded column values in the index that was read. */
  readonly tuple: Uint8Array
  /**
   * The row's sort key in the result. It differs from `tuple` if the index is not in the query's
   * order.
   */
  readonly position: Uint8Array
}

/** The maximum number of rows that are read at once. */
export const READS_MAX = 128

/** Runs one query with one plan. */
export class Executor {
  readonly #source: Source
  readonly #query: CheckedQuery
  readonly #plan: Plan

  constructor(source: Source, query: CheckedQuery, plan: Plan) {
    this.#source = source
    this.#query = query
    this.#plan = plan
  }

  /** Rejects if the query cannot mean anything, or no index fits it. */
  static async prepare(source: Source, query: CheckedQuery): Promise<Executor> {
    const { table, schema, reader } = source
    schema.checkQuery(query, table.descriptor.columns)
    const fingerprint = query.after?.fingerprint
    if (fingerprint !== undefined && fingerprint !== fingerprintOf(table.name, query)) {
      throw invalid(
        'the cursor is from another query; repeat the table, where, orderBy and reverse of the ' +
          'previous page, or start without "after"'
      )
    }
    let plans = rankPlans(table.descriptor, query)
    if (plans.length === 0) {
      // Another process may have built a suitable index.
      await table.reload(reader)
      plans = rankPlans(table.descriptor, query)
    }
    for (const plan of plans) {
      const executor = new Executor(source, query, plan)
      const hasChoice = source.isRestricted && plan !== plans.at(-1)
      if (!hasChoice || (await executor.#isPermitted())) return executor
    }
    throw noPlanError(table.name, table.descriptor, query)
  }

  /**
   * Asks a node whether the index may be read. A grant lacks those that begin with other columns or
   * are newer than its token. The answer is not kept, because the next token may differ.
   */
  async #isPermitted(): Promise<boolean> {
    const { table, reader } = this.#source
    const { index, parts = [wholeOf(this.#plan)] } = this.#plan
    const [part] = parts
    if (index === undefined || part === undefined) return true
    const prefix = table.layout.entryPrefix(index, this.#shardOf(part) ?? 0)
    try {
      await reader.getEntry(concatBytes([prefix, part.span.start]))
      return true
    } catch (error) {
      if (hasCode(error, 'forbidden')) return false
      throw error
    }
  }

  /** Returns the first `count` matches. A row that moves within the index appears only once. */
  async take(count: number): Promise<Match[]> {
    const matches = new Map<string, Match>()
    for await (const batch of this.batches(count)) {
      for (const match of batch) if (!matches.has(match.name)) matches.set(match.name, match)
      if (matches.size >= count) break
    }
    return [...matches.values()].slice(0, count)
  }

  /** Yields the matches in order. The caller must stop when it has `count` of them. */
  async *batches(count: number): AsyncGenerator<Match[]> {
    const { point, isOrdered } = this.#plan
    if (point !== undefined) yield await this.#lookUp(point)
    else if (!isOrdered) yield await this.#sort(count)
    else yield* this.#walk(count, this.#query.after?.position)
  }

  /** Returns undefined if the row does not match the query. The query's limit is ignored. */
  match(entry: StoredRow | undefined): Match | undefined {
    if (entry === undefined) return undefined
    const { stored, row } = this.#source.schema.decodeBoth(entry.value)
    if (!satisfies(row, this.#query)) return undefined
    const { index, columns, span, isOrdered } = this.#plan
    const id = tupleOfKey(entry.keyBytes)
    const tuple = index === undefined ? id : encodeTuple(cellsOf(stored, columns))
    if (tuple === undefined || !contains(span, tuple)) return undefined
    if (isOrdered && index !== undefined && this.#plan.point === undefined) {
      this.#checkPosition(index, stored, row)
    }
    const position = isOrdered ? tuple : concatBytes([this.#sortKey(row), id])
    const { after } = this.#query
    if (after !== undefined && this.compare({ position }, after) <= 0) return undefined
    return { row, name: nameOfKey(entry.keyBytes), revision: entry.revision, tuple, position }
  }

  readonly compare = (a: Pick<Match, 'position'>, b: Pick<Match, 'position'>): number =>
    compareBytes(a.position, b.position) * (this.#query.reverse ? -1 : 1)

  cursorAfter({ position }: Match): string {
    const fingerprint = fingerprintOf(this.#source.table.name, this.#query)
    return formatCursor({ indexId: this.#plan.index?.id ?? 0, position, fingerprint })
  }

  /** Yields the matches in the order of the index, beginning after `position`. */
  async *#walk(count: number, position?: Uint8Array): AsyncGenerator<Match[]> {
    const { reverse } = this.#query
    const { parts = [wholeOf(this.#plan)] } = this.#plan
    const open = (reverse ? parts.toReversed() : parts)
      .map((part) => (position ? { ...part, span: spanAfter(part.span, position, reverse) } : part))
      .filter((part) => compareBytes(part.span.start, part.span.end) < 0)
    for await (const batch of inBatches(open, Math.min(count, READS_MAX))) {
      const found = await Promise.all(batch.map((part) => this.#lookUpPart(part)))
      for (const [i, part] of batch.entries()) {
        const matches = found[i]
        if (matches !== undefined) yield matches
        else yield* this.#scan(part.span, this.#shardOf(part), count)
      }
    }
  }

  /** Resolves with undefined if the part may have several rows. */
  async #lookUpPart({ point, span }: Part): Promise<Match[] | undefined> {
    // A row that has moved to another value of the list belongs to that value's part.
    return point && (await this.#lookUp(point)).filter(({ tuple }) => contains(span, tuple))
  }

  /** The shard of all matching rows of a part, if the query determines it. */
  #shardOf(part: Part): number | undefined {
    return this.#source.table.layout.shardOf(fixedValues(this.#query, this.#plan, part))
  }

  async #lookUp(point: Uint8Array): Promise<Match[]> {
    const { table, reader } = this.#source
    const { index } = this.#plan
    if (index === undefined) return [await this.#read(point)].filter((one) => one !== undefined)
    const key = table.layout.claimKey(index, point)
    for (let claim = await reader.getEntry(key); ; ) {
      const [match] = await Promise.all([
        claim && this.#read(claim.value),
        table.confirm(index, reader)
      ])
      if (match !== undefined) return [match]
      if (claim === undefined) return []
      // Look up the owner of the unique value again, and retry if it changed: a transaction may
      // have moved the value to another row meanwhile.
      const { revision } = claim
      claim = await reader.getEntry(key)
      if (claim?.revision === revision) return []
    }
  }

  /** Requests only `count` keys at first, and the rest if the caller needs more. */
  async *#scan(span: Span, shard: number | undefined, count: number): AsyncGenerator<Match[]> {
    const { table, reader } = this.#source
    const { layout } = table
    const { index } = this.#plan
    const { reverse } = this.#query
    if (compareBytes(span.start, span.end) >= 0) return
    const prefixes = (shard === undefined ? layout.shards : [shard]).map((each) =>
      index === undefined ? layout.rowPrefix(each) : layout.entryPrefix(index, each)
    )
    const limit = Number.isSafeInteger(count) ? { limit: count } : {}
    let remaining = count
    let last: StoredRow | undefined
    const entries = reader.scan({ prefixes, ...span, reverse, ...limit })
    for await (const batch of inBatches(entries, READS_MAX)) {
      remaining -= batch.length
      last = batch.at(-1) ?? last
      if (index === undefined) await table.confirmExists(reader, shard)
      const matches = index
        ? await this.#follow(index, shard, batch)
        : batch.map((row) => this.match(row))
      yield matches.filter((match) => match !== undefined)
    }
    if (remaining > 0 || last === undefined) return
    yield* this.#scan(
      spanAfter(span, tupleOfKey(last.keyBytes), reverse),
      shard,
      Number.POSITIVE_INFINITY
    )
  }

  /**
   * Reads the row that each index entry points to. The result is undefined for a row that is gone
   * or no longer matches its entry.
   */
  async #follow(
    index: Index,
    shard: number | undefined,
    entries: readonly StoredRow[]
  ): Promise<(Match | undefined)[]> {
    const { table, reader } = this.#source
    const reads = entries.map(async ({ keyBytes }) => {
      const tuple = tupleOfKey(keyBytes)
      const match = await this.#read(concatBytes(splitTuple(tuple).slice(index.on.length)))
      return match !== undefined && equalBytes(match.tuple, tuple) ? match : undefined
    })
    const [matches] = await Promise.all([Promise.all(reads), table.confirm(index, reader, shard)])
    return matches
  }

  async #read(id: Uint8Array): Promise<Match | undefined> {
    const { table, reader } = this.#source
    const { key, shard } = table.layout.addressOfId(id)
    const entry = await reader.getEntry(key)
    if (entry === undefined) await table.confirmExists(reader, shard)
    return this.match(entry)
  }

  /**
   * Returns the first `count` matches in order. Reads the whole span, but keeps only about twice
   * `count` rows in memory.
   */
  async #sort(count: number): Promise<Match[]> {
    // A row that moves within the index may be read twice, and must not displace another.
    const best = new Map<string, Match>()
    const sorted = (): Match[] => [...best.values()].sort(this.compare)
    for await (const batch of this.#walk(Number.POSITIVE_INFINITY)) {
      for (const match of batch) if (!best.has(match.name)) best.set(match.name, match)
      if (best.size > 2 * count) for (const { name } of sorted().slice(count)) best.delete(name)
    }
    return sorted().slice(0, count)
  }

  /**
   * An index has a row at its stored values, which differ from those read until it is rewritten.
   */
  #checkPosition(index: Index, stored: Row, row: Row): void {
    const column = this.#query.orderBy.find(
      (name) => !isSameValue(cellOf(stored, name) ?? null, cellOf(row, name) ?? null)
    )
    if (column === undefined) return
    const { name, descriptor } = this.#source.table
    throw invalid(
      `the index ${index.name} of the table ${name} cannot sort by ${column} yet, because ` +
        `the row ${describeColumns(row, descriptor.key)} is stored with an older value; ` +
        'call rewrite() first'
    )
  }

  #sortKey(row: Row): Uint8Array {
    const { orderBy } = this.#query
    const key = encodeTuple(cellsOf(row, orderBy))
    if (key !== undefined) return key
    throw invalid(
      `cannot sort by ${describeColumns(row, orderBy)}: each value must be ${ORDERED_TYPES}`
    )
  }
}
