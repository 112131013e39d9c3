import { invalid } from '../../base/protocol/errors.ts'
import type { KeyMesh, Tx } from '../../client/api.ts'
import { checkFlag, checkNames } from '../../client/arguments.ts'
import { claimPrefix, isClaimed } from '../../client/claim-prefix.ts'
import { bytes } from '../../client/codecs.ts'
import { checkVersion, internalsOf } from '../../client/internals.ts'
import type { CallOptions } from '../../client/key-api.ts'
import type { Definitions, OpenOptions, Tables } from './api.ts'
import {
  checkCompatible,
  checkSections,
  initialDescriptor,
  LAYOUT,
  PREFIX_DEFAULT
} from './catalogue.ts'
import { checkDefinition } from './definition.ts'
import { describeCell } from './row.ts'
import { RowSchema } from './row-schema.ts'
import { StoredTable } from './stored-table.ts'
import { TableClient } from './table.ts'
import type { OpenTable } from './table-transaction.ts'
import { JOIN, joinTable } from './transaction.ts'

/**
 * Opens tables under the names that they have in `definitions`. Creates missing tables, and builds
 * missing indexes while other processes continue to write.
 * @example
 * const db = await openTables(kv, { users })
 * await db.users.insert({ id: 1, email: 'ada@example.com' })
 */
export async function openTables<D extends Definitions, V = unknown>(
  kv: KeyMesh<V>,
  definitions: D,
  options: OpenOptions = {}
): Promise<Tables<D, V>> {
  checkArguments(kv, definitions, options)
  const { prefix = PREFIX_DEFAULT, migrate = true, ...call } = options
  const checked = Object.entries(definitions).map(
    ([name, definition]) => [name, checkDefinition(name, definition)] as const
  )
  await (migrate ? claimPrefix : isClaimed)(kv, prefix, LAYOUT, call)
  const store = kv.namespace(prefix, { codec: bytes })
  await checkSections(store, prefix, call)
  const { namespace } = internalsOf(store, 'openTables()')
  const tables: OpenTable[] = []
  const clients = new Map<string, TableClient>()
  for (const [name, definition] of checked) {
    const initial = migrate ? () => initialDescriptor(name, definition) : undefined
    const table = await StoredTable.open(store, name, call, initial)
    checkCompatible(name, table.descriptor, definition)
    const open = { table, schema: new RowSchema(name, definition), namespace }
    tables.push(open)
    clients.set(name, new TableClient(open, definition))
  }
  if (migrate) for (const client of clients.values()) await client.migrate(call)
  // The cast is needed because the compiler cannot infer the row types from the validators here.
  return { ...Object.fromEntries(clients), ...transactionsOf(kv, tables) } as unknown as Tables<
    D,
    V
  >
}

function checkArguments<V>(kv: KeyMesh<V>, definitions: Definitions, options: OpenOptions): void {
  checkVersion(kv, 'client')
  if (typeof kv?.namespace !== 'function') {
    throw invalid(`openTables needs the result of "await connect()", not ${describeCell(kv)}`)
  }
  const isByName =
    typeof definitions === 'object' && definitions !== null && !Array.isArray(definitions)
  if (!isByName || typeof definitions.prefix === 'string' || Array.isArray(definitions.key)) {
    throw invalid(
      'openTables needs an object of table definitions, as in openTables(kv, { orders }, { ' +
        'prefix })'
    )
  }
  checkNames(options, ['prefix', 'migrate', 'signal', 'timeout'])
  checkFlag(options.migrate, 'migrate')
}

function transactionsOf<V>(kv: KeyMesh<V>, tables: readonly OpenTable[]) {
  const join = <W>(tx: Tx<W>): object =>
    Object.fromEntries(tables.map((open) => [open.table.name, joinTable(tx, open)]))
  return {
    [JOIN]: join,
    async transaction<R>(run: (tx: object, keys: Tx<V>) => Promise<R>, options?: CallOptions) {
      if (typeof run !== 'function') {
        throw invalid('the first argument of transaction() must be a function')
      }
      return await kv.transaction((keys) => run(join(keys), keys), options)
    }
  }
}
