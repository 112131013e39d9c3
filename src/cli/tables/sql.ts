import { Buffer } from 'node:buffer'
import process from 'node:process'
import type { StatementSync } from 'node:sqlite'
import { utf8Text } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { internalsOf } from '../../client/calls/internals.ts'
import { partitionCount, scanTarget } from '../../client/keys/scan.ts'
import type { At } from '../../client/operations/moments/moment-cursor.ts'
import { rowJson } from '../../interfaces/http/row-json.ts'
import { readConsistently, type View } from '../../layers/moments/consistent-read.ts'
import { WHOLE_SCAN } from '../../layers/moments/scan-batches.ts'
import {
  CATALOGUE,
  DESCRIPTOR_CODEC,
  type Descriptor,
  isDescriptor,
  readCatalogue,
  type Store
} from '../../layers/tables/catalogue.ts'
import { Layout } from '../../layers/tables/layout.ts'
import { ROW_CODEC, type Row } from '../../layers/tables/row.ts'
import { tableDropped } from '../../layers/tables/stored-table.ts'
import { isFence } from '../../layers/tables/tombstones.ts'
import { momentOption } from '../moment-option.ts'
import { printMessage, writeStdout } from '../output.ts'
import { type Invocation, STREAMED, type StreamedResult } from '../result.ts'
import { jsonList, printItems } from '../streamed-output.ts'
import { escapeControls, formatBytes, formatCells } from '../table.ts'
import {
  COPY_NOTICE,
  checkQuery,
  distinctName,
  explainSqlError,
  SqliteCopy
} from './sqlite-copy.ts'
import { requireOneMoment, withStore } from './store.ts'

const PAST_COPY_NOTICE = 'SQL runs on a read-only local copy of the moment given with --at'

type Cells = readonly unknown[]

interface Copied {
  readonly copy: SqliteCopy
  readonly statement: StatementSync
}

export async function sql(invocation: Invocation): Promise<StreamedResult> {
  const query = checkQuery(invocation.args[0] ?? '')
  const copied = await withStore(invocation, async (store, options) =>
    copyTables(store, query, await momentOption(store, invocation, 'at'), options)
  ).catch((error: unknown) => Promise.reject(explainSqlError(error)))
  using copy = copied.copy
  const { statement } = copied
  // Restore the default signal handling, so that Ctrl-C can end a slow query. Listeners cannot run
  // while SQLite blocks the event loop.
  process.removeAllListeners('SIGINT').removeAllListeners('SIGTERM')
  invocation.signal.throwIfAborted()
  const taken = new Set<string>()
  const names = statement.columns().map(({ name }) => distinctName(name, taken))
  const source = invocation.values.has('at') ? PAST_COPY_NOTICE : COPY_NOTICE
  const notice = `${source}; ${copy.rowCount} ${copy.rowCount === 1 ? 'row' : 'rows'} copied`
  if (invocation.values.get('json') === true) {
    const format = (cells: Cells): string =>
      rowJson(Object.fromEntries(names.map((name, i) => [name, cells[i]])))
    const result = await printItems(run(statement), jsonList('rows', format))
    printMessage(notice)
    return result
  }
  const rows = [...run(statement)]
  printMessage(notice)
  const cells = rows.map((row) => names.map((_, i) => formatValue(row[i])))
  await writeStdout(`${formatCells(names.map(escapeControls), cells)}\n`)
  return STREAMED
}

export async function copyTables(
  store: Store,
  query: string,
  at: At | undefined,
  options: CallOptions
): Promise<Copied> {
  const current = at === undefined ? await readCatalogue(store, options) : undefined
  const { context, namespace } = internalsOf(store, 'sql')
  const layouts = new Map<string, Layout>()
  async function* rowsOf(view: View, name: string, descriptor: Descriptor): AsyncIterable<Row> {
    const layout = new Layout(name, descriptor)
    layouts.set(name, layout)
    const prefixes = layout.rowPrefixes
    const target = scanTarget(namespace, { prefixes }, partitionCount(context))
    for await (const batch of await view.scan({ ...WHOLE_SCAN, ...target }))
      for (const { value } of batch) yield ROW_CODEC.decode(value)
  }
  let copy: SqliteCopy | undefined
  const load = async (view: View): Promise<Copied> => {
    requireOneMoment(view)
    copy?.[Symbol.dispose]()
    copy = new SqliteCopy(query)
    const tables = Array.from(
      current ?? (await catalogueIn(view, store)),
      ([name, descriptor]) => ({
        name,
        columns: columnsOf(descriptor),
        rows: () => rowsOf(view, name, descriptor)
      })
    )
    return { copy, statement: await copy.prepare(tables) }
  }
  const use = async (copied: Copied): Promise<Copied> => {
    // A table that exists before and after the moment was not partly dropped in it. A past
    // moment has its own catalogue, from which a table is removed before any of its rows.
    for (const [name, layout] of at === undefined ? layouts : [])
      if (isFence(await store.get(layout.versionKey(0), options))) throw tableDropped(name)
    return copied
  }
  const { prefix } = namespace.range({ prefix: at === undefined ? 'r/' : '' })
  const read = { prefix, needsPages: false, at, signal: options.signal, load, use }
  return await readConsistently(store, { ...read, onWarning: printMessage })
}

/** Like `readCatalogue`, but it has the tables that `view` shows. */
async function catalogueIn(view: View, store: Store): Promise<Map<string, Descriptor>> {
  const { context, namespace } = internalsOf(store, 'sql')
  const target = scanTarget(namespace, { prefix: CATALOGUE }, partitionCount(context))
  const nameStart = namespace.fullKey(CATALOGUE).length
  const tables = new Map<string, Descriptor>()
  for await (const batch of await view.scan({ ...WHOLE_SCAN, ...target }))
    for (const { key, value } of batch) {
      const name = utf8Text(key.subarray(nameStart))
      if (name === undefined || !isDescriptor(value))
        throw invalid(`at that moment, the key ${formatBytes(key)} did not describe a table`)
      tables.set(name, DESCRIPTOR_CODEC.decode(value))
    }
  return tables
}

const columnsOf = ({ columns, key, indexes }: Descriptor): readonly string[] => [
  ...new Set([...columns, ...key, ...indexes.flatMap(({ on }) => on)])
]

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
