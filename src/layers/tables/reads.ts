import { invalid } from '../../base/protocol/errors.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { enclosingAttempt } from '../../client/transactions/joined-calls.ts'
import type { Page } from './api.ts'
import { type Index, isMaintained } from './catalogue.ts'
import { IndexDroppedError } from './errors.ts'
import { Executor, type Match, type Source } from './executor.ts'
import { type CheckedQuery, checkQuery, isBounds } from './query.ts'
import type { Reader } from './reader.ts'
import {
  cellOf,
  describeColumns,
  describeNames,
  findMismatch,
  isMissing,
  isObject,
  type Row,
  shallowCopy
} from './row.ts'

/** Computes the result of a query from its matches. */
export type Answer<R> = (executor: Executor) => Promise<R>

/** Starts over with another plan if the query's index is dropped meanwhile. */
export async function runQuery<R>(source: Source, query: CheckedQuery, answer: Answer<R>) {
  for (;;) {
    try {
      return await answer(await Executor.prepare(source, query))
    } catch (error) {
      if (!(error instanceof IndexDroppedError)) throw error
    }
  }
}

export async function pageOf(executor: Executor, limit: number): Promise<Page<Row>> {
  // One more row shows whether there is a next page.
  const matches = await executor.take(limit + 1)
  const rows = matches.slice(0, limit).map(({ row }) => row)
  const last = matches.length > limit ? matches[limit - 1] : undefined
  return last === undefined ? { rows } : { rows, next: executor.cursorAfter(last) }
}

/** The primary keys of all matches, as rows without other columns. */
export async function keysOf(executor: Executor, key: readonly string[]): Promise<Row[]> {
  const keys: Row[] = []
  for await (const batch of executor.batches(Infinity))
    for (const { row } of batch) keys.push(Object.fromEntries(key.map((name) => [name, row[name]])))
  return keys
}

export const findRows = (source: Source, query: CheckedQuery): Promise<Page<Row>> =>
  runQuery(source, query, (executor) => pageOf(executor, query.limit))

export async function* scanRows(source: Source, query: CheckedQuery): AsyncGenerator<Row> {
  let remaining = query.limit
  const { context, namespace } = internalsOf(source.table.store, 'openTables()')
  const attempt = enclosingAttempt(context)
  const executor = await Executor.prepare(source, query)
  const visited = new Set<string>()
  /** The loop of a transaction may have changed a row of this batch, or moved one to a later one. */
  const refresh = async (match: Match): Promise<Match | undefined> => {
    if (visited.has(match.name)) return undefined
    visited.add(match.name)
    const isWritten = attempt?.bufferedWrites.get(namespace.fullKey(match.key)) !== undefined
    return isWritten ? executor.match(await source.reader.getEntry(match.key)) : match
  }
  for await (const batch of executor.batches(remaining)) {
    for (const read of batch) {
      const match = attempt ? await refresh(read) : read
      if (match === undefined) continue
      yield match.row
      if (--remaining === 0) return
    }
  }
}

/**
 * Reads a row by its primary key or by a unique index. `rows` is used only for reads by primary
 * key. Further columns of `key` are conditions.
 */
export async function getRow(
  source: Source,
  key: unknown,
  rows: Pick<Reader, 'getEntry'> = source.reader
): Promise<Row | undefined> {
  const { table, schema } = source
  if (isObject(key) && !hasValues(key, table.descriptor.key))
    return await getUnique(source, { ...key })
  const given = shallowCopy(key) as Row
  const address = table.layout.addressOf(given)
  const entry = await rows.getEntry(address.key)
  if (entry === undefined) await table.confirmExists(rows, address.shard)
  return ifMatching(entry && schema.decode(entry.value), given, table.descriptor.key)
}

async function getUnique(source: Source, values: Row): Promise<Row | undefined> {
  const { table, reader } = source
  const isNamed = (index: Index): boolean =>
    index.unique && isMaintained(index) && hasValues(values, index.on)
  if (!table.descriptor.indexes.some(isNamed)) await table.reload(reader)
  const named = table.descriptor.indexes.filter(isNamed)
  if (named.length === 0) {
    throw invalid(
      `get() needs either the key ${describeNames(table.descriptor.key)} of the table ` +
        `${table.name} or the columns of a unique index, not ` +
        `${describeColumns(values, Object.keys(values))}`
    )
  }
  const columns = Object.keys(values).filter(
    (name) => named.some(({ on }) => on.includes(name)) || isBounds(values[name])
  )
  const where = Object.fromEntries(columns.map((name) => [name, values[name]]))
  const { rows } = await findRows(source, checkQuery({ where, limit: 1 }))
  return ifMatching(rows[0], values, columns)
}

const ifMatching = (row: Row | undefined, given: Row, foundBy: readonly string[]) =>
  row && findMismatch(row, given, foundBy) === undefined ? row : undefined

/**
 * Whether `row` has a value in each of `columns`. Objects do not count, because `where` would treat
 * them as ranges.
 */
function hasValues(row: Row, columns: readonly string[]): boolean {
  return columns.every((name) => !isMissing(cellOf(row, name)) && !isObject(cellOf(row, name)))
}
