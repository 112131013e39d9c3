import { invalid } from '../../base/protocol/errors.ts'
import type { KeyMesh, Tx } from '../../client/api.ts'
import { checkFlag, checkNames } from '../../client/arguments.ts'
import { checkMarker, claimPrefix, isClaimed } from '../../client/claim-prefix.ts'
import { bytes } from '../../client/codecs.ts'
import { checkVersion, internalsOf } from '../../client/internals.ts'
import type { CallOptions } from '../../client/key-api.ts'
import { hasCode } from '../../client/promises.ts'
import type { Definitions, OpenOptions, Tables } from './api.ts'
import { checkSections, LAYOUT, PREFIX_DEFAULT } from './catalogue.ts'
import { checkDefinition } from './definition.ts'
import { lazyTable } from './lazy-table.ts'
import { describeCell } from './row.ts'
import { TableClient } from './table.ts'
import { type OpenMode, TableOpener } from './table-opener.ts'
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
  const { prefix = PREFIX_DEFAULT, migrate: _migrate, lazy: _lazy, ...call } = options
  const checked = Object.entries(definitions).map(
    ([name, definition]) => [name, checkDefinition(name, definition)] as const
  )
  const mode = await prepareStore(kv, options)
  const store = kv.namespace(prefix, { codec: bytes })
  const openers = checked.map(
    ([name, definition]) => new TableOpener(store, name, definition, mode)
  )
  if (mode === 'lazy') await Promise.all(openers.map((opener) => opener.tryOpen(call)))
  else for (const opener of openers) await opener.open(call)
  const tables = openers.map((opener) => {
    const { name, feeds, definition } = opener
    return [name, feeds ? new TableClient(feeds, definition) : lazyTable(opener)] as const
  })
  if (mode === 'create') for (const [, table] of tables) await table.migrate(call)
  const db = { ...Object.fromEntries(tables), ...transactionsOf(kv, openers) }
  // The cast is needed because the compiler cannot infer the row types from the validators here.
  return db as unknown as Tables<D, V>
}

/** Checks as much of the store as the caller may read, and claims it if tables may be created. */
async function prepareStore<V>(kv: KeyMesh<V>, options: OpenOptions): Promise<OpenMode> {
  const { prefix = PREFIX_DEFAULT, migrate, lazy, ...call } = options
  const onRefusal = (error: unknown): undefined => {
    if (migrate || lazy === false || !hasCode(error, 'forbidden')) throw error
  }
  const exists = lazy ? undefined : await isClaimed(kv, prefix, LAYOUT, call).catch(onRefusal)
  if (exists === undefined) {
    // With `lazy`, a page may open its tables before its token grants any rows.
    await checkMarker(kv, prefix, LAYOUT, call).catch(lazy ? onRefusal : undefined)
    return 'lazy'
  }
  if (!exists && migrate !== false) await claimPrefix(kv, prefix, LAYOUT, call)
  await checkSections(kv.namespace(prefix, { codec: bytes }), prefix, call)
  return migrate === false ? 'require' : 'create'
}

function checkArguments<V>(kv: KeyMesh<V>, definitions: Definitions, options: OpenOptions): void {
  checkVersion(kv, 'client')
  if (typeof kv?.namespace !== 'function') {
    throw invalid(`openTables needs the result of "await connect()", not ${describeCell(kv)}`)
  }
  internalsOf(kv, 'openTables()').checkOpen()
  const isByName =
    typeof definitions === 'object' && definitions !== null && !Array.isArray(definitions)
  if (!isByName || typeof definitions.prefix === 'string' || Array.isArray(definitions.key)) {
    throw invalid(
      'openTables needs an object of table definitions, as in openTables(kv, { orders }, { ' +
        'prefix })'
    )
  }
  checkNames(options, ['prefix', 'migrate', 'lazy', 'signal', 'timeout'])
  checkFlag(options.migrate, 'migrate')
  if (checkFlag(options.lazy, 'lazy') && options.migrate)
    throw invalid('lazy creates no tables or indexes, so it cannot be combined with migrate: true')
}

function transactionsOf<V>(kv: KeyMesh<V>, openers: readonly TableOpener[]) {
  const join = <W>(tx: Tx<W>): object => {
    const tables = {}
    for (const opener of openers) {
      // A table that is not open fails only the transactions that use it.
      const get = () => joinTable(tx, opener.table)
      const access = opener.feeds ? { value: get() } : { get }
      Object.defineProperty(tables, opener.name, { ...access, enumerable: true })
    }
    return tables
  }
  return {
    [JOIN]: join,
    async transaction<R>(run: (tx: object, keys: Tx<V>) => Promise<R>, options?: CallOptions) {
      if (typeof run !== 'function') {
        throw invalid('the first argument of transaction() must be a function')
      }
      for (const opener of openers) if (!opener.feeds) await opener.tryOpen(callOf(options))
      return await kv.transaction((keys) => run(join(keys), keys), options)
    }
  }
}

/** Leaves out the options that only a transaction has. */
const callOf = ({ signal, timeout }: CallOptions = {}): CallOptions => ({
  ...(signal && { signal }),
  ...(timeout !== undefined && { timeout })
})
