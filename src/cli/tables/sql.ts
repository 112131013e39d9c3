import { Buffer } from 'node:buffer'
import process from 'node:process'
import type { StatementSync } from 'node:sqlite'
import type { CallOptions } from '../../client/key-api.ts'
import { rowJson } from '../../interfaces/http/row-json.ts'
import { readCatalogue, type Store } from '../../layers/tables/catalogue.ts'
import { readerOf } from '../../layers/tables/reader.ts'
import { ROW_CODEC } from '../../layers/tables/row.ts'
import { StoredTable } from '../../layers/tables/stored-table.ts'
import { printMessage, writeStdout } from '../output.ts'
import { EXIT, type Invocation, type StreamedResult } from '../result.ts'
import { jsonList, printItems } from '../streamed-output.ts'
import { escapeControls, formatTable } from '../table.ts'
import {
  COPY_NOTICE,
  distinctName,
  explainSqlError,
  type SourceTable,
  SqliteCopy
} from './sqlite-copy.ts'
import { withStore } from './store.ts'

type Cells = readonly unknown[]

export async function sql(invocation: Invocation): Promise<StreamedResult> {
  // Node.js would warn that its SQLite module is experimental, which a user cannot act on.
  process.removeAllListeners('warning')
  using copy = new SqliteCopy(invocation.args[0] ?? '')
  const statement = await withStore(invocation, async (store, options) => {
    return await copy.prepare(await listTables(store, options))
  }).catch((error: unknown) => Promise.reject(explainSqlError(error)))
  // Restore the default signal handling, so that Ctrl-C can end a slow query. Listeners cannot run
  // while SQLite blocks the event loop.
  process.removeAllListeners('SIGINT').removeAllListeners('SIGTERM')
  invocation.signal.throwIfAborted()
  const taken = new Set<string>()
  const names = statement.columns().map(({ name }) => distinctName(name, taken))
  const notice = `${COPY_NOTICE}; ${copy.rowCount} ${copy.rowCount === 1 ? 'row' : 'rows'} copied`
  if (invocation.values.get('json') === true) {
    const format = (cells: Cells): string =>
      rowJson(Object.fromEntries(names.map((name, i) => [name, cells[i]])))
    const result = await printItems(run(statement), jsonList('rows', format))
    printMessage(notice)
    return result
  }
  const rows = [...run(statement)]
  printMessage(notice)
  const columns = names.map((name, i) => ({
    header: escapeControls(name),
    cell: (cells: Cells) => formatValue(cells[i])
  }))
  await writeStdout(`${formatTable(columns, rows)}\n`)
  return { type: 'streamed', exitCode: EXIT.done }
}

async function listTables(store: Store, options: CallOptions): Promise<SourceTable[]> {
  return Array.from(await readCatalogue(store, options), ([name, descriptor]) => {
    const { columns, key, indexes } = descriptor
    return {
      name,
      columns: [...new Set([...columns, ...key, ...indexes.flatMap(({ on }) => on)])],
      async *rows() {
        const table = await StoredTable.open(store, name, options)
        const prefixes = table.layout.rowPrefixes
        for await (const { value } of store.scan({ prefixes, ...options }))
          yield ROW_CODEC.decode(value)
        await table.confirmExists(readerOf(store, options))
      }
    }
  })
}

function* run(statement: StatementSync): Generator<Cells> {
  try {
    yield* statement.iterate() as Iterable<unknown> as Iterable<Cells>
  } catch (error) {
    throw explainSqlError(error)
  }
}

function formatValue(value: unknown): string | number {
  if (value === null) return 'NULL'
  if (typeof value === 'number') return value
  if (typeof value === 'bigint' && Number.isSafeInteger(Number(value))) return Number(value)
  if (value instanceof Uint8Array) return `x'${Buffer.from(value).toString('hex')}'`
  return escapeControls(String(value))
}
