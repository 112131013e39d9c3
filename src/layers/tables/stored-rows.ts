import { utf8 } from '../../base/protocol/bytes.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import type { Schema } from './api.ts'
import { type Descriptor, isMaintained } from './catalogue.ts'
import type { Definition } from './definition.ts'
import type { Executor, Match } from './executor.ts'
import { atOneMoment } from './one-moment.ts'
import { checkQuery } from './query.ts'
import type { Row } from './row.ts'
import { RowSchema } from './row-schema.ts'
import type { StoredTable } from './stored-table.ts'

/** Few rows are read at a time, because each may have 1 MiB. */
const BATCH_ROWS = 16

const ANY_ROW: Schema = { '~standard': { validate: (value) => ({ value: value as Row }) } }

/** Only programs know a table's schema, so this definition accepts any row and changes none. */
export function definitionOf({ key, shardBy, tags, columns, indexes }: Descriptor): Definition {
  return {
    key,
    shardBy,
    shards: tags.length,
    columns,
    indexes: indexes.filter(isMaintained).map(({ name, on, unique }) => ({ name, on, unique })),
    schema: ANY_ROW,
    defaulted: [],
    jsonSchema: {},
    upgrade: undefined
  }
}

export interface StoredPage {
  readonly rows: readonly string[]
  readonly next?: string
}

interface PageFormat {
  readonly limit: number
  /** The page ends with the row that brings it to this size. */
  readonly bytesMax: number
  format(row: Row): string
}

/** Runs a query without the table's definition, so rows are neither upgraded nor given defaults. */
export function readStoredPage(
  table: StoredTable,
  query: Row,
  page: PageFormat,
  options: CallOptions
): Promise<StoredPage> {
  const schema = new RowSchema(table.name, definitionOf(table.descriptor))
  return atOneMoment({ table, schema }, checkQuery(query), options, (first) => fill(first, page))
}

async function fill(first: Executor, { limit, bytesMax, format }: PageFormat) {
  const rows: string[] = []
  let bytes = 0
  let last: Match | undefined
  for (let hasMore = true; hasMore;) {
    const matches = await (last ? first.after(last) : first).take(BATCH_ROWS)
    for (const match of matches) {
      if (last && (rows.length === limit || bytes >= bytesMax))
        return { rows, next: first.cursorAfter(last) }
      const text = format(match.row)
      rows.push(text)
      bytes += utf8(text).length
      last = match
    }
    hasMore = matches.length === BATCH_ROWS
  }
  return { rows }
}
