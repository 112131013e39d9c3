import type { CallOptions } from '../../client/api/key-api.ts'
import type { Schema } from './api.ts'
import { Executor } from './executor.ts'
import { checkQuery } from './query.ts'
import { readerOf } from './reader.ts'
import type { Row } from './row.ts'
import { RowSchema } from './row-schema.ts'
import type { StoredTable } from './stored-table.ts'

/** Few rows are read at a time, because each may have 1 MiB. */
const BATCH_ROWS = 16

export const ANY_ROW: Schema = {
  '~standard': { validate: (value) => ({ value: value as Row }) }
}

/**
 * Runs a query without the table's definition, so rows are neither upgraded nor given defaults.
 * Each row comes with the cursor that continues after it.
 */
export async function* readStoredRows(
  table: StoredTable,
  query: Row,
  options: CallOptions
): AsyncGenerator<{ readonly row: Row; readonly cursor: string }> {
  const { key, shardBy, columns, indexes } = table.descriptor
  const schema = new RowSchema(table.name, {
    key,
    shardBy,
    columns,
    indexes,
    schema: ANY_ROW,
    jsonSchema: {},
    shards: undefined,
    upgrade: undefined
  })
  const source = { table, schema, reader: readerOf(table.store, options) }
  for (let { after } = query, hasMore = true; hasMore;) {
    const executor = await Executor.prepare(source, checkQuery({ ...query, after }))
    const matches = await executor.take(BATCH_ROWS)
    for (const match of matches) {
      const cursor = executor.cursorAfter(match)
      yield { row: match.row, cursor }
      after = cursor
    }
    hasMore = matches.length === BATCH_ROWS
  }
}
