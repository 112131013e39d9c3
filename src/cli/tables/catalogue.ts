import process from 'node:process'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import {
  type Descriptor,
  type Index,
  readCatalogue,
  summaryOf
} from '../../layers/tables/catalogue.ts'
import { dropStoredTable } from '../../layers/tables/drop-table.ts'
import { dropIndex } from '../../layers/tables/migration.ts'
import { noSuchTable, StoredTable } from '../../layers/tables/stored-table.ts'
import { InvalidOptions } from '../../node/options.ts'
import { confirm } from '../confirm.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { type Columns, escapeControls, formatTable } from '../table.ts'
import { prefixOf, withStore } from './store.ts'

const COLUMNS: Columns<readonly [string, Descriptor]> = {
  TABLE: ([name]) => escapeControls(name),
  KEY: ([, { key }]) => escapeControls(key.join(',')),
  'SHARD-BY': ([, { shardBy }]) => escapeControls(shardBy.join(',')),
  SHARDS: ([, { tags }]) => tags.length,
  INDEXES: ([, { indexes }]) => indexes.map(formatIndex).join('\n')
}

export async function list(invocation: Invocation): Promise<CommandResult> {
  const tables = [...(await withStore(invocation, readCatalogue))]
  const none = `there are no tables with the prefix ${JSON.stringify(prefixOf(invocation))}`
  return {
    plain: () => (tables.length === 0 ? none : formatTable(tables, COLUMNS)),
    json: () => ({ tables: tables.map(([name, descriptor]) => summaryOf(name, descriptor)) })
  }
}

export async function dropTable(invocation: Invocation): Promise<CommandResult> {
  const { args, values, signal } = invocation
  const [name = ''] = args
  const asks = values.get('yes') !== true
  if (asks && !process.stdin.isTTY) {
    throw new InvalidOptions(`this would delete all rows of ${name}; add --yes to confirm`)
  }
  const dropped = !asks || (await confirm(`Drop the table ${name} with all its rows?`, signal))
  if (dropped) {
    await withStore(invocation, async (store, options) => {
      if (!(await dropStoredTable(store, name, options))) throw noSuchTable(name)
    })
  }
  const plain = dropped ? `dropped the table ${name}` : 'nothing was changed'
  return doneWith({ table: name, dropped }, plain, dropped)
}

export async function drop(invocation: Invocation): Promise<CommandResult> {
  const [name = '', index = ''] = invocation.args
  await withStore(invocation, async (store, options) => {
    const table = await StoredTable.open(store, name, options)
    if (await dropIndex(table, index, options)) return
    const others = table.descriptor.indexes.map((other) => other.name).join(', ') || 'none'
    throw errorOf(failure('not_found', `the table ${name} has no index ${index}; it has ${others}`))
  })
  const plain = `dropped the index ${index} of the table ${name}`
  return doneWith({ table: name, dropped: index }, plain)
}

function formatIndex({ name, on, unique, state }: Index): string {
  const notes = `${unique ? ' unique' : ''}${state === 'ready' ? '' : ` ${state}`}`
  return escapeControls(`${name}(${on.join(',')})${notes}`)
}
