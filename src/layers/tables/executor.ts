import { compareBytes, concatBytes, equalBytes } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import type { Entry } from '../../client/api/key-api.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { encodeTuple, ORDERED_TYPES, splitTuple } from '../../client/codecs/tuple.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import { tupleOfKey } from './layout.ts'
import { NULL_CELL, OutdatedRows } from './outdated-rows.ts'
import { fixedValues, noPlanError, type Part, type Plan, rankPlans, wholeOf } from './planner.ts'
import {
  admits,
  type CheckedQuery,
  type Cursor,
  contains,
  fingerprintOf,
  formatCursor,
  type Span,
  satisfies,
  spanAfter
} from './query.ts'
import { BATCH_ROWS, inBatches, type QueryReader } from './reader.ts'
import { cellsOf, describeColumns, type Row } from './row.ts'
import type { RowSchema } from './row-schema.ts'
import type { StoredTable } from './stored-table.ts'

/** A table and the means to read it. */
export interface Source {
  readonly table: StoredTable
  readonly schema: RowSchema
  readonly reader: QueryReader
  /** Whether the caller may have been granted only some rows and indexes. */
  readonly isRestricted?: boolean
  /** All rows that may match, if they have been read already. */
  readonly rows?: readonly StoredRow[]
}

export type StoredRow = Pick<Entry<Uint8Array>, 'keyBytes' | 'value' | 'revision'>

/** A row that satisfies a query. */
export interface Match {
  readonly row: Row
  readonly key: Uint8Array
  /** The row's store key as a string, for use as a Map key. */
  readonly name: string
  readonly revision: number
  /** The row's stored values, as the index that was read has them. */
  readonly tuple: Uint8Array
  /** Whether readers see other values in those columns; see `OutdatedRows`. */
  readonly isOutdated: boolean
  /**
   * The row's sort key in the result. It differs from `tuple` if the row is outdated, or if the
   * index is not in the query's order.
   */
  readonly position: Uint8Array
}

/** The key that reserves a unique value, and what it held when it was last read. */
interface Claim {
  readonly part: Part
  readonly key: Uint8Array
  readonly entry?: StoredRow | undefined
}

/** A batch of larger rows has fewer of them. */
const ROW_BYTES_USUAL = 16 * 1024
/** As a limit, it makes a scan begin with large pages. */
const UNLIMITED = 2 ** 40

const isOpen = ({ span }: Pick<Part, 'span'>): boolean => compareBytes(span.start, span.end) < 0

async function* lengthsOf(batches: AsyncIterable<Match[]>): AsyncGenerator<number> {
  for await (const { length } of batches) yield length
}

/** Runs one query with the best plan that the caller may use. */
export class Executor {
  readonly #source: Source
  readonly #query: CheckedQuery
  #plan: Plan
  #fallbacks: Plan[]

  constructor(source: Source, query: CheckedQuery, plan: Plan, fallbacks: Plan[]) {
    this.#source = source
    this.#query = query
    this.#plan = plan
    this.#fallbacks = fallbacks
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
    const [best, ...others] = plans
    if (best === undefined) throw noPlanError(table.name, table.descriptor, query)
    return new Executor(source, query, best, source.isRestricted ? others : [])
  }

  /** The same query with the same plan, for another source. */
  over(source: Source): Executor {
    return new Executor(source, this.#query, this.#plan, [...this.#fallbacks])
  }

  /** Continues the query behind one of its matches. */
  after(match: Match): Executor {
    const query = { ...this.#query, after: this.#cursorOf(match) }
    return new Executor(this.#source, query, this.#plan, [])
  }

  get readsIndex(): boolean {
    return this.#plan.index !== undefined
  }

  /** Whether it looks up unique values, which may be in other partitions than their rows. */
  get readsClaims(): boolean {
    return this.readsIndex && this.#hasPoints
  }

  get #hasPoints(): boolean {
    const { parts = [] } = this.#plan
    return [this.#plan, ...parts].some(({ point }) => point !== undefined)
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
  batches(count: number): AsyncGenerator<Match[]> {
    return this.#withPermittedPlan(() => this.#batches(count))
  }

  async count(): Promise<number> {
    let sum = 0
    for await (const count of this.#withPermittedPlan(() => this.#counts())) sum += count
    return sum
  }

  /**
   * A grant lacks the indexes that begin with other columns or are newer than its token. A refusal
   * is not remembered for other queries, because the next token may differ.
   */
  async *#withPermittedPlan<T>(run: () => AsyncIterable<T>): AsyncGenerator<T> {
    try {
      for await (const item of run()) {
        this.#fallbacks = []
        yield item
      }
    } catch (error) {
      const next = this.#plan.index && this.#fallbacks.shift()
      if (next === undefined || !hasCode(error, 'forbidden')) throw error
      this.#plan = next
      yield* this.#withPermittedPlan(run)
    }
  }

  async *#batches(count: number): AsyncGenerator<Match[]> {
    const { rows } = this.#source
    if (rows !== undefined) yield rows.flatMap((row) => this.match(row) ?? []).sort(this.compare)
    else if (this.#plan.isOrdered) yield* this.#inOrder(count, this.#query.after?.position)
    else yield await this.#sort(count)
  }

  /**
   * Yields the matches of the index, with each outdated row where it belongs. The walk meets most
   * of those rows, but one that belongs near its start or its end may be stored beyond.
   */
  async *#inOrder(count: number, start?: Uint8Array): AsyncGenerator<Match[]> {
    const { index, isOrdered } = this.#plan
    if (index === undefined) return yield* this.#walk(count, start)
    const outdated = new OutdatedRows(this.#source, index)
    const names = new Set<string>()
    const isNew = ({ name, isOutdated }: Match): boolean =>
      !isOutdated || (!names.has(name) && !!names.add(name))
    let due = (await this.#outdatedNear(outdated, start)).filter(isNew)
    for await (const batch of this.#walk(count, start)) {
      const last = batch.findLast(({ isOutdated }) => !isOutdated)
      const near = last && isOrdered ? await this.#outdatedNear(outdated, last.position) : []
      const all = [...due, ...[...batch, ...near].filter(isNew)].sort(this.compare)
      due = all.splice(last ? all.indexOf(last) + 1 : 0)
      yield all
    }
    yield due.sort(this.compare)
  }

  /** Without a position, searches beside the values that all matches have in common. */
  async #outdatedNear(outdated: OutdatedRows, position?: Uint8Array): Promise<Match[]> {
    const values = position ? splitTuple(position) : this.#plan.equal
    const rows = await outdated.near(values, this.#shardOf(wholeOf(this.#plan)))
    return rows.flatMap((row) => this.match(row) ?? [])
  }

  async *#counts(): AsyncGenerator<number> {
    const { index, parts = [wholeOf(this.#plan)] } = this.#plan
    const needsRows =
      this.#source.rows !== undefined ||
      this.#hasPoints ||
      !this.#isDecidedByKeys ||
      (index && (await this.#outdatedNear(new OutdatedRows(this.#source, index))).length > 0)
    if (needsRows) return yield* lengthsOf(this.#batches(Infinity))
    for (const part of parts.filter(isOpen)) {
      const shard = this.#shardOf(part)
      const count = await this.#countKeys(part.span, shard)
      if (count !== undefined) yield count
      else yield* lengthsOf(this.#scan(part.span, shard, Infinity))
    }
  }

  /** Resolves with undefined if it would have to test a null, which a default may replace. */
  async #countKeys(span: Span, shard: number | undefined): Promise<number | undefined> {
    const conditions = [...this.#query.conditions]
    const range = { prefixes: this.#prefixesOf(shard), ...span, limit: UNLIMITED }
    let count = 0
    for await (const { keyBytes } of this.#source.reader.scanKeys(range)) {
      const tuple = splitTuple(tupleOfKey(keyBytes))
      const cells = conditions.map(([name]) => tuple[this.#plan.columns.indexOf(name)])
      if (cells.some((cell) => cell && equalBytes(cell, NULL_CELL))) return undefined
      if (conditions.every(([, wanted], i) => admits(wanted, cells[i]))) count++
    }
    await this.#confirm(shard)
    return count
  }

  /** An index has the stored values, which `upgrade` may change. */
  get #isDecidedByKeys(): boolean {
    const { table, schema } = this.#source
    const known = schema.hasUpgrade ? table.descriptor.key : this.#plan.columns
    return [...this.#query.conditions.keys()].every((column) => known.includes(column))
  }

  /** Returns undefined if the row does not match the query. The query's limit is ignored. */
  match(entry: StoredRow | undefined): Match | undefined {
    if (entry === undefined) return undefined
    const { stored, row } = this.#source.schema.decodeBoth(entry.value)
    if (!satisfies(row, this.#query)) return undefined
    const { index, columns, span, isOrdered } = this.#plan
    const id = tupleOfKey(entry.keyBytes)
    const tupleOf = (of: Row) => (index === undefined ? id : encodeTuple(cellsOf(of, columns)))
    const tuple = tupleOf(stored)
    const seen = stored === row ? tuple : tupleOf(row)
    if (tuple === undefined || seen === undefined || !contains(span, seen)) return undefined
    const position = isOrdered ? seen : concatBytes([this.#sortKey(row), id])
    const { after } = this.#query
    if (after !== undefined && this.compare({ position }, after) <= 0) return undefined
    const { keyBytes: key, revision } = entry
    const isOutdated = !equalBytes(seen, tuple)
    return { row, key, name: nameOfKey(key), revision, tuple, isOutdated, position }
  }

  readonly compare = (a: Pick<Match, 'position'>, b: Pick<Match, 'position'>): number =>
    compareBytes(a.position, b.position) * (this.#query.reverse ? -1 : 1)

  cursorAfter(match: Match): string {
    return formatCursor(this.#cursorOf(match))
  }

  #cursorOf({ position }: Match): Cursor {
    const fingerprint = fingerprintOf(this.#source.table.name, this.#query)
    return { indexId: this.#plan.index?.id ?? 0, position, fingerprint }
  }

  /** Yields the matches in the order of the index, beginning after `position`. */
  async *#walk(count: number, position?: Uint8Array): AsyncGenerator<Match[]> {
    const { reverse } = this.#query
    const { point, span, parts = [wholeOf(this.#plan)] } = this.#plan
    if (point !== undefined) return yield* this.#lookUp([{ point, span, values: [] }])
    const open = (reverse ? parts.toReversed() : parts)
      .map((part) => (position ? { ...part, span: spanAfter(part.span, position, reverse) } : part))
      .filter(isOpen)
    // The rows of a batch of unique values are all in memory at once.
    const { batchRowsMax } = this.#source.reader
    const size = Math.min(count, this.#plan.index ? BATCH_ROWS.min : batchRowsMax)
    const points: Part[] = []
    for (const [i, part] of open.entries()) {
      if (part.point === undefined) yield* this.#scan(part.span, this.#shardOf(part), count)
      else if (points.push(part) === size || open[i + 1]?.point === undefined)
        yield* this.#lookUp(points.splice(0))
    }
  }

  /** The shard of all matching rows of a part, if the query determines it. */
  #shardOf(part: Part): number | undefined {
    return this.#source.table.layout.shardOf(fixedValues(this.#query, this.#plan, part))
  }

  #prefixesOf(shard: number | undefined): Uint8Array[] {
    const { layout } = this.#source.table
    const { index } = this.#plan
    return (shard === undefined ? layout.shards : [shard]).map((each) =>
      index === undefined ? layout.rowPrefix(each) : layout.entryPrefix(index, each)
    )
  }

  /** Rejects if the keys that have been read may be incomplete, because of a drop. */
  #confirm(shard: number | undefined): Promise<void> {
    const { table, reader } = this.#source
    const { index } = this.#plan
    return index ? table.confirm(index, reader, shard) : table.confirmExists(reader, shard)
  }

  /** Yields the rows of parts that each have a `point`. */
  async *#lookUp(parts: readonly Part[]): AsyncGenerator<Match[]> {
    const { index } = this.#plan
    const pointOf = ({ point }: Part) => point as Uint8Array
    if (index === undefined) return yield* this.#read(parts.map(pointOf), () => true)
    const { layout } = this.#source.table
    const found: Match[] = []
    let open: Claim[] = parts.map((part) => ({ part, key: layout.claimKey(index, pointOf(part)) }))
    // A value without a matching row is looked up again, until its owner stays the same: a
    // transaction may have moved it to another row meanwhile.
    while (open.length > 0) {
      const changed = await this.#readChangedClaims(open)
      const owned = changed.flatMap(({ entry, ...claim }) => (entry ? { ...claim, entry } : []))
      if (changed.length === 0) break
      const ids = owned.map(({ entry }) => entry.value)
      const unmatched = new Set<Claim>(owned)
      // A row that has moved to another value of the list belongs to that value's part.
      const fits = ({ tuple }: Match, i: number): boolean => {
        const claim = owned[i] as Claim
        return contains(claim.part.span, tuple) && unmatched.delete(claim)
      }
      for await (const some of this.#read(ids, fits, this.#confirm(undefined))) found.push(...some)
      open = [...unmatched]
    }
    yield found.sort(this.compare)
  }

  async #readChangedClaims(claims: readonly Claim[]): Promise<Claim[]> {
    const entries: Claim['entry'][] = []
    for await (const some of this.#source.reader.getEntries(claims.map(({ key }) => key)))
      entries.push(...some)
    return claims.flatMap((claim, i) => {
      const entry = entries[i]
      return entry && entry.revision === claim.entry?.revision ? [] : { ...claim, entry }
    })
  }

  /** Requests only `count` keys at first, and the rest if the caller needs more. */
  async *#scan(span: Span, shard: number | undefined, count: number): AsyncGenerator<Match[]> {
    const { reader } = this.#source
    const { reverse } = this.#query
    const range = { prefixes: this.#prefixesOf(shard), reverse }
    const size = Math.min(Math.max(count, BATCH_ROWS.min), reader.batchRowsMax)
    const weightOf = ({ value }: StoredRow): number => Math.max(1, value.length / ROW_BYTES_USUAL)
    // Without a limit, a scan would begin with several small pages.
    let limit: number | undefined = Number.isSafeInteger(count) ? count : size
    for (let rest = span; isOpen({ span: rest }); limit = undefined) {
      const entries = reader.scan({ ...range, ...rest, ...(limit && { limit }) })
      let remaining = limit ?? Infinity
      for await (const batch of inBatches(entries, size, weightOf)) {
        yield* this.#matchesOf(batch, shard)
        remaining -= batch.length
        if (remaining > 0) continue
        rest = spanAfter(rest, tupleOfKey((batch.at(-1) as StoredRow).keyBytes), reverse)
        break
      }
      if (remaining > 0) return
    }
  }

  /** `entries` are rows or index entries. Omits a row that no longer matches its entry. */
  async *#matchesOf(entries: StoredRow[], shard: number | undefined): AsyncGenerator<Match[]> {
    const { index } = this.#plan
    if (index === undefined) {
      await this.#confirm(shard)
      yield entries.flatMap((row) => this.match(row) ?? [])
      return
    }
    const tuples = entries.map(({ keyBytes }) => tupleOfKey(keyBytes))
    const ids = tuples.map((tuple) => concatBytes(splitTuple(tuple).slice(index.on.length)))
    const fits = ({ tuple }: Match, i: number) => equalBytes(tuple, tuples[i] as Uint8Array)
    yield* this.#read(ids, fits, this.#confirm(shard))
  }

  /** Reads rows by their primary keys, in the same round trip as `confirmation`. */
  async *#read(
    ids: readonly Uint8Array[],
    fits: (match: Match, i: number) => boolean,
    confirmation?: Promise<void>
  ): AsyncGenerator<Match[]> {
    const { table, reader } = this.#source
    const addresses = ids.map((id) => table.layout.addressOfId(id))
    const rounds = reader.getEntries(addresses.map(({ key }) => key))[Symbol.asyncIterator]()
    let [round] = await Promise.all([rounds.next(), confirmation])
    for (let first = 0; !round.done; round = await rounds.next()) {
      const missing = round.value.indexOf(undefined)
      if (missing >= 0) await table.confirmExists(reader, addresses[first + missing]?.shard)
      const matches = round.value.map((entry) => this.match(entry))
      yield matches.flatMap((match, i) => (match && fits(match, first + i) ? match : []))
      first += matches.length
    }
  }

  /**
   * Returns the first `count` matches in order. Reads the whole span, but keeps only about twice
   * `count` rows in memory.
   */
  async #sort(count: number): Promise<Match[]> {
    // A row that moves within the index may be read twice, and must not displace another.
    const best = new Map<string, Match>()
    const sorted = (): Match[] => [...best.values()].sort(this.compare)
    for await (const batch of this.#inOrder(Number.POSITIVE_INFINITY)) {
      for (const match of batch) if (!best.has(match.name)) best.set(match.name, match)
      if (best.size > 2 * count) for (const { name } of sorted().slice(count)) best.delete(name)
    }
    return sorted().slice(0, count)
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
