import { Buffer } from 'node:buffer'
import { utf8Text } from '../../../base/protocol/bytes.ts'
import { errorOf, failure } from '../../../base/protocol/errors.ts'
import type { TableList } from '../../../base/protocol/inspection/api.ts'
import { bytes } from '../../../client/codecs/codecs.ts'
import { isClaimed, MARKER, markerOf } from '../../../client/keys/claim-prefix.ts'
import {
  indexNamed,
  LAYOUT,
  PREFIX_DEFAULT,
  readCatalogue,
  type Store,
  summaryOf
} from '../../../layers/tables/catalogue.ts'
import { readStoredPage } from '../../../layers/tables/stored-rows.ts'
import { StoredTable } from '../../../layers/tables/stored-table.ts'
import type { BROWSING_API } from '../api/browsing.ts'
import { PAGE_ENTRIES_DEFAULT } from '../api/scans.ts'
import type { ValuesOf } from '../api/types.ts'
import { quoteValue } from '../bad-request.ts'
import { rowJson } from '../row-json.ts'
import type { Reading } from './reading.ts'

const PAGE_BYTES_MAX = 1024 * 1024
const DAY_MS = 86_400_000

type RowQuery = ValuesOf<typeof BROWSING_API.listRows.query>

export async function listTables(reading: Reading, prefix?: string): Promise<TableList> {
  const store = await openStore(reading, prefix)
  const tables = await readCatalogue(store, reading.call)
  return { tables: Array.from(tables, ([name, descriptor]) => summaryOf(name, descriptor)) }
}

/** Resolves with the page as JSON text. */
export async function listRows(reading: Reading, name: string, query: RowQuery): Promise<string> {
  const { prefix, index, equals, reverse = false, after, limit = PAGE_ENTRIES_DEFAULT } = query
  const { call } = reading
  const table = await StoredTable.open(await openStore(reading, prefix), name, call)
  const orderBy = index ? indexNamed(table.descriptor, index)?.on : table.descriptor.key
  if (orderBy?.[0] === undefined) {
    const message = `the table ${name} has no index ${quoteValue(index ?? '')}`
    throw errorOf(failure('not_found', message))
  }
  const condition = equals !== undefined && (await conditionOf(reading, table, orderBy, equals))
  const where = condition ? { [orderBy[0]]: condition } : {}
  const selection = { where, orderBy, reverse, after: after || undefined }
  const page = { limit, bytesMax: PAGE_BYTES_MAX, format: rowJson }
  const { rows, next } = await readStoredPage(table, selection, page, call)
  return `{"rows":[${rows.join()}]${next === undefined ? '' : `,"next":"${next}"`}}`
}

/** Rejects if the prefix holds other keys than tables. */
async function openStore({ kv, call }: Reading, prefix = PREFIX_DEFAULT): Promise<Store> {
  const store = kv.namespace(prefix, { codec: bytes })
  const marker = await store.get(MARKER, call)
  // The full check scans every partition several times, so it runs only to explain a problem.
  if (marker === undefined || utf8Text(marker) !== markerOf(LAYOUT))
    await isClaimed(kv, prefix, LAYOUT, call)
  return store
}

/** A date without a time selects its whole day, if the first column has any date on that day. */
async function conditionOf(
  { call }: Reading,
  table: StoredTable,
  orderBy: readonly string[],
  text: string
): Promise<object> {
  const spelled = { in: valuesSpelled(text) }
  const start = text.includes('T') ? undefined : dateSpelled(text)
  if (start === undefined) return spelled
  const day = { gte: start, lt: new Date(start.getTime() + DAY_MS) }
  const query = { where: { [orderBy[0] as string]: day }, orderBy }
  const { rows } = await readStoredPage(
    table,
    query,
    { limit: 1, bytesMax: 1, format: rowJson },
    call
  )
  return rows.length > 0 ? day : spelled
}

/** The values that `text` can stand for. The catalogue does not know the types of columns. */
function valuesSpelled(text: string): unknown[] {
  const values: unknown[] = [text]
  if (/^-?(\d+(\.\d+)?(e[-+]?\d+)?|Infinity)$/.test(text)) values.push(Number(text))
  if (/^-?\d{1,20}$/.test(text) && BigInt(text) >= -(2n ** 63n) && BigInt(text) < 2n ** 64n)
    values.push(BigInt(text))
  if (text === 'true' || text === 'false') values.push(text === 'true')
  const date = dateSpelled(text)
  if (date !== undefined) values.push(date)
  if (text === 'null' || text === '""') values.push(JSON.parse(text))
  const base64 = /^\{"base64": ?"([A-Za-z\d+/]*=*)"\}$/.exec(text)?.[1]
  if (base64 !== undefined) values.push(Buffer.from(base64, 'base64'))
  return values
}

function dateSpelled(text: string): Date | undefined {
  const day = /^(\d{4}-\d\d-\d\d)(T.*(Z|[-+]\d\d:\d\d))?$/.exec(text)?.[1]
  if (day === undefined || Number.isNaN(Date.parse(text))) return undefined
  // `Date` would read February 30 as a day in March.
  return new Date(day).toISOString().startsWith(day) ? new Date(text) : undefined
}
