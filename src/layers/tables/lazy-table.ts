import type { CallOptions } from '../../client/api/key-api.ts'
import { INTERNALS, internalsOf } from '../../client/calls/internals.ts'
import { ignoring } from '../../client/calls/rejections.ts'
import { awaitedByTransaction } from '../../client/transactions/joined-calls.ts'
import type { Table, TableTypes } from './api.ts'
import { copyArgument, copyQuery } from './argument-copy.ts'
import { grantMissingTable } from './grant.ts'
import { LiveQuery } from './live-query.ts'
import type { Opening } from './opening.ts'
import { callOf } from './reader.ts'
import type { Row } from './row.ts'
import type { RowFeeds } from './row-feeds.ts'
import { TableClient } from './table.ts'
import type { TableOpener } from './table-opener.ts'

type WithTable = <R>(
  options: CallOptions | undefined,
  call: (table: TableClient) => Promise<R>
) => Promise<R>

/** A table that is not open yet. Each call tries to open it, and a live query waits for it. */
export function lazyTable(
  opener: TableOpener,
  opening?: Opening
): Table<TableTypes> & Pick<TableClient, typeof INTERNALS> {
  const withTable = accessTo(opener, opening)
  const whenCreated = async (options: CallOptions) => {
    await opening?.wait(options)
    return await opener.whenCreated(options)
  }
  const forward =
    <A, R>(method: (table: TableClient) => (argument: A, options?: CallOptions) => Promise<R>) =>
    async (argument?: A, options?: CallOptions): Promise<R> => {
      const own = copyArgument(argument) as A
      return await withTable(options, (table) => method(table).call(table, own, options))
    }
  return {
    [INTERNALS]: internalsOf(opener.store, 'openTables()'),
    get: forward((table) => table.get),
    find: forward((table) => table.find),
    count: forward((table) => table.count),
    insert: forward((table) => table.insert),
    insertMany: forward((table) => table.insertMany),
    upsert: forward((table) => table.upsert),
    delete: forward((table) => table.delete),
    deleteMany: forward((table) => table.deleteMany),
    dropIndex: forward((table) => table.dropIndex),
    migrate: (options) => withTable(options, (table) => table.migrate(options)),
    rewrite: (options) => withTable(options, (table) => table.rewrite(options)),
    async grant(columns, options = {}) {
      const own = copyQuery(columns)
      await opening?.wait(options)
      const feeds = await opener.open(options).catch(ignoring('not_found'))
      if (!feeds) return grantMissingTable(opener, own)
      return await new TableClient(feeds, opener.definition).grant(own, options)
    },
    async update(key, change, options) {
      const [ownKey, ownChange] = [key, change].map(copyArgument)
      return await withTable(options, (table) => table.update(ownKey, ownChange, options))
    },
    scan: (query, options) => scanLater(withTable, copyQuery(query), options),
    live: (query, options) => new LiveQuery(whenCreated, query, options)
  }
}

/** Only the tables of `bindTables`, which have an `opening`, outlast a drop. */
function accessTo(opener: TableOpener, opening: Opening | undefined): WithTable {
  const { context } = internalsOf(opener.store, 'openTables()')
  const access: WithTable = async (options, call) => {
    const limits = callOf(options)
    const run = (feeds: RowFeeds) => call(new TableClient(feeds, opener.definition))
    if (opening === undefined) return await run(await opener.open(limits))
    await opening.wait(limits)
    const { latest } = await opener.open(limits)
    try {
      return await run(await opener.openLatest(limits))
    } catch (error) {
      if (!(await opener.isReplaced(latest, error, limits))) throw error
      return await run(await opener.openLatest(limits))
    }
  }
  return (options, call) => awaitedByTransaction(context, access(options, call))
}

/** After its first row, a scan stays with its table. */
async function* scanLater(
  withTable: WithTable,
  query: unknown,
  options?: CallOptions
): AsyncGenerator<Row> {
  const { rows, first } = await withTable(options, async (table) => {
    const rows = table.scan(query, options)
    return { rows, first: await rows.next() }
  })
  try {
    if (!first.done) yield first.value
    yield* rows
  } finally {
    await rows.return?.()
  }
}
