import type { ReadOptions } from '../../client/api.ts'
import { INTERNALS, internalsOf } from '../../client/internals.ts'
import type { CallOptions } from '../../client/key-api.ts'
import { hasCode } from '../../client/promises.ts'
import type { Table, TableTypes } from './api.ts'
import { grantMissingTable } from './grant.ts'
import { LiveQuery } from './live-query.ts'
import type { Opening } from './opening.ts'
import { shallowCopy } from './row.ts'
import { TableClient } from './table.ts'
import type { TableOpener } from './table-opener.ts'

/** A table that is not open yet. Each call tries to open it, and a live query waits for it. */
export function lazyTable(
  opener: TableOpener,
  opening?: Opening
): Table<TableTypes> & Pick<TableClient, typeof INTERNALS> {
  const open = async ({ consistency: _consistency, ...options }: ReadOptions = {}) => {
    await opening?.wait(options)
    return new TableClient(await opener.open(options), opener.definition)
  }
  const whenCreated = async (options: CallOptions) => {
    await opening?.wait(options)
    return await opener.whenCreated(options)
  }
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
    insert: forward((table) => table.insert),
    insertMany: forward((table) => table.insertMany),
    upsert: forward((table) => table.upsert),
    delete: forward((table) => table.delete),
    deleteMany: forward((table) => table.deleteMany),
    dropIndex: forward((table) => table.dropIndex),
    migrate: async (options) => await (await open(options)).migrate(options),
    rewrite: async (options) => await (await open(options)).rewrite(options),
    async grant(columns, options) {
      const own = shallowCopy(columns)
      await opening?.wait(options ?? {})
      const table = await open(options).catch((error) => {
        if (!hasCode(error, 'not_found')) throw error
      })
      return table ? await table.grant(own, options) : grantMissingTable(opener, own)
    },
    async update(key, change, options) {
      const [ownKey, ownChange] = [key, change].map(shallowCopy)
      return await (await open(options)).update(ownKey, ownChange, options)
    },
    async *scan(query, options) {
      yield* (await open(options)).scan(query, options)
    },
    live: (query, options) => new LiveQuery(whenCreated, query, options)
  }
}
