import { invalid } from '../../base/protocol/errors.ts'
import type { KeyMesh, Tx } from '../../client/api/api.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { checkFlag, checkNames, checkTimeout } from '../../client/calls/arguments.ts'
import { throwWithCallers } from '../../client/calls/callers.ts'
import { checkVersion, internalsOf } from '../../client/calls/internals.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { bytes } from '../../client/codecs/codecs.ts'
import { checkMarker, claimPrefix, isClaimed } from '../../client/keys/claim-prefix.ts'
import { outsideTransactions } from '../../client/operations/callback-context.ts'
import { awaitedByTransaction } from '../../client/transactions/joined-calls.ts'
import type { Definitions, OpenOptions, Tables } from './api.ts'
import { checkSections, LAYOUT, PREFIX_DEFAULT } from './catalogue.ts'
import { checkDefinition } from './definition.ts'
import { lazyTable } from './lazy-table.ts'
import { joinLater } from './lazy-transaction.ts'
import { Opening } from './opening.ts'
import { callOf } from './reader.ts'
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
  const openers = openersOf(kv, definitions, options)
  await outsideTransactions(() => openAll(kv, openers, options))
  return tablesOf(kv, openers)
}

/**
 * Like `openTables`, but returns at once, and so needs neither the cluster nor a token yet. The
 * first call or live query opens the tables. If that fails, so does the call, and the next one
 * tries again. After a drop, calls use the next table of that name, such as a restored one.
 * @example
 * const db = bindTables(kv, { users })
 */
export function bindTables<D extends Definitions, V = unknown>(
  kv: KeyMesh<V>,
  definitions: D,
  options: Omit<OpenOptions, 'signal'> = {}
): Tables<D, V> {
  checkNames(options, ['prefix', 'migrate', 'lazy', 'timeout'])
  checkTimeout(options.timeout)
  const own = { ...options }
  const openers = openersOf(kv, definitions, own)
  const opening = new Opening(internalsOf(kv, 'bindTables()'), () => openAll(kv, openers, own))
  return tablesOf(kv, openers, opening)
}

function openersOf<V>(kv: KeyMesh<V>, definitions: Definitions, options: OpenOptions) {
  checkArguments(kv, definitions, options)
  const { prefix = PREFIX_DEFAULT } = options
  const store = kv.namespace(prefix, { codec: bytes })
  return Object.entries(definitions).map(
    ([name, definition]) => new TableOpener(store, name, checkDefinition(name, definition))
  )
}

async function openAll<V>(kv: KeyMesh<V>, openers: readonly TableOpener[], options: OpenOptions) {
  const call = callOf(options)
  const tryAll = () => {
    for (const opener of openers) opener.mode = 'lazy'
    return Promise.allSettled(openers.map((opener) => opener.tryOpen(call)))
  }
  // With `lazy`, both steps share a round trip. An error of the store explains that of a table.
  const attempts = options.lazy ? tryAll() : undefined
  const mode = await prepareStore(kv, options)
  for (const opener of openers) opener.mode = mode
  if (mode === 'lazy') {
    for (const attempt of await (attempts ?? tryAll()))
      if (attempt.status === 'rejected') throwWithCallers(attempt.reason)
  } else for (const opener of openers) await opener.open(call)
  if (mode !== 'create') return
  for (const opener of openers)
    await new TableClient(await opener.openLatest(call), opener.definition).migrate(call)
}

function tablesOf<D extends Definitions, V>(
  kv: KeyMesh<V>,
  openers: readonly TableOpener[],
  opening?: Opening
): Tables<D, V> {
  const tables = openers.map((opener) => {
    const { name, feeds, definition } = opener
    return [name, feeds ? new TableClient(feeds, definition) : lazyTable(opener, opening)] as const
  })
  const db = { ...Object.fromEntries(tables), ...transactionsOf(kv, openers, opening) }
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

function transactionsOf<V>(kv: KeyMesh<V>, openers: readonly TableOpener[], opening?: Opening) {
  const join = <W>(tx: Tx<W>): object => {
    const tables = {}
    for (const opener of openers) {
      // A table that is not open fails only the transactions that use it.
      const get = () => (opening ? joinLater(tx, opener, opening) : joinTable(tx, opener.table))
      const access = opener.feeds ? { value: get() } : { get }
      Object.defineProperty(tables, opener.name, { ...access, enumerable: true })
    }
    return tables
  }
  type Callback<R> = (tx: object, keys: Tx<V>) => Promise<R>
  const transact = async <R>(run: Callback<R>, options?: CallOptions): Promise<R> => {
    if (typeof run !== 'function') {
      throw invalid('the first argument of transaction() must be a function')
    }
    if (opening) await opening.wait(callOf(options))
    for (const opener of openers) if (!opener.feeds) await opener.tryOpen(callOf(options))
    return await kv.transaction((keys) => run(join(keys), keys), options)
  }
  const { context } = internalsOf(kv, 'openTables()')
  return {
    [JOIN]: join,
    transaction: <R>(run: Callback<R>, options?: CallOptions) =>
      awaitedByTransaction(context, transact(run, options))
  }
}
