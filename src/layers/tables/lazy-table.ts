import type { ReadOptions } from '../../client/api.ts'
import { INTERNALS, internalsOf } from '../../client/internals.ts'
import type { CallOptions } from '../../client/key-api.ts'
import type { Table, TableTypes } from './api.ts'
import { LiveQuery } from './live-query.ts'
import { shallowCopy } from './row.ts'
import { TableClient } from './table.ts'
import type { TableOpener } from './table-opener.ts'

/** A table that could not be opened yet. Each call tries again, and a live query waits for it. */
export function lazyTable(
  opener: TableOpener
): Table<TableTypes> & Pick<TableClient, typeof INTERNALS> {
  const open = async ({ consistency: _consistency, ...options }: ReadOptions = {}) =>
    new TableClient(await opener.open(options), opener.definition)
  const forward =
    <A, R>(method: (table: TableClient) => (argument: A, options?: CallOptions) => Promise<R>) =>
    async (argument?: A, options?: CallOptions): Promise<R> => {
      const own = shallowCopy(argument) as A
      const table = await open(options)
      return await method(table).call(table, own, options)
    }
  return {
    [INTERNALS]: internalsOf(opener.store, 'openTables()'),
    get: forward((table) => table.get),
    find: forward((table) => table.find),
    count: forward((table) => table.count),
    grant: forward((table) => table.grant),
    insert: forward((table) => table.insert),
    insertMany: forward((table) => table.insertMany),
    upsert: forward((table) => table.upsert),
    delete: forward((table) => table.delete),
    deleteMany: forward((table) => table.deleteMany),
    dropIndex: forward((table) => table.dropIndex),
    migrate: async (options) => await (await open(options)).migrate(options),
    rewrite: async (options) => await (await open(options)).rewrite(options),
    async update(key, change, options) {
      const [ownKey, ownChange] = [key, change].map(shallowCopy)
      return await (await open(options)).update(ownKey, ownChange, options)
    },
    async *scan(query, options) {
      yield* (await open(options)).scan(query, options)
    },
    live: (query, options) =>
      new LiveQuery(opener.feeds ?? ((call) => opener.whenCreated(call)), query, options)
  }
}
