import type { CallOptions, KeyMesh, Tx } from '../client/api.ts'
import { bytes } from '../client/codecs.ts'
import { ConflictError } from '../protocol/errors.ts'
import { type OpenTable, TableTransaction } from './table-transaction.ts'

/** The tables that a transaction may use, and their prefix within `kv`. */
export interface Scope<V> {
  readonly kv: KeyMesh<V>
  readonly prefix: string
  readonly tables: readonly OpenTable[]
}

/**
 * Like `kv.transaction`, but also runs the callback again if a shard has another version than the
 * descriptor that the writes followed.
 */
export async function transact<V, R>(
  { kv, prefix, tables }: Scope<V>,
  run: (views: readonly TableTransaction[], keys: Tx<V>) => Promise<R>,
  options: CallOptions
): Promise<R> {
  const raised = new Set<string>()
  for (;;) {
    // This is empty while the callback runs, so that its own errors never cause a retry.
    let committing: readonly TableTransaction[] = []
    try {
      return await kv.transaction(async (keys) => {
        committing = []
        const tx = keys.namespace(prefix, { codec: bytes })
        const views = tables.map((table) => new TableTransaction(table, tx))
        const result = await run(views, keys)
        await Promise.all(views.map((view) => view.finish()))
        committing = views.filter(({ writtenShards }) => writtenShards.size > 0)
        return result
      }, options)
    } catch (error) {
      if (!(error instanceof ConflictError)) throw error
      const known = raised.size
      for (const { table, writtenShards } of committing) {
        const version = await table.raiseShards(writtenShards, options)
        for (const shard of writtenShards) raised.add(`${table.name}/${shard}/${version}`)
      }
      // If all versions were already right, then a condition of the callback has failed.
      if (raised.size === known) throw error
    }
  }
}
