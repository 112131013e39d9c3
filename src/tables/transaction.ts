import type { CallOptions, KeyMesh, Tx } from '../client/api.ts'
import { bytes } from '../client/codecs.ts'
import { ConflictError } from '../protocol/errors.ts'
import { DuplicateError, MissingRowError } from './errors.ts'
import { type OpenTable, TableTransaction } from './table-transaction.ts'

/** The tables that a transaction may use, and their prefix within `kv`. */
export interface Scope<V> {
  readonly kv: KeyMesh<V>
  readonly prefix: string
  readonly tables: readonly OpenTable[]
}

type Callback<V, R> = (views: readonly TableTransaction[], keys: Tx<V>) => Promise<R>

type Outcome<R> = { readonly result: R } | { readonly error: Error }

/**
 * Like `kv.transaction`, but also runs the callback again if a shard has another version than the
 * descriptor that the writes followed.
 */
export async function transact<V, R>(
  scope: Scope<V>,
  run: Callback<V, R>,
  options: CallOptions
): Promise<R> {
  const outcome = await commit(scope, run, options)
  if ('error' in outcome) throw outcome.error
  return outcome.result
}

async function commit<V, R>(
  { kv, prefix, tables }: Scope<V>,
  run: Callback<V, R>,
  options: CallOptions
): Promise<Outcome<R>> {
  const raised = new Set<string>()
  for (;;) {
    // This is empty while the callback runs, so that its own errors never cause a retry.
    let committing: readonly TableTransaction[] = []
    try {
      return await kv.transaction(async (keys) => {
        committing = []
        const tx = keys.namespace(prefix, { codec: bytes })
        const views = tables.map((table) => new TableTransaction(table, tx))
        const outcome = await attempt(run, views, keys)
        committing = views.filter(({ writtenShards }) => writtenShards.size > 0)
        return outcome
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

/**
 * A row may be a duplicate or missing only because the attempt took its key from an outdated read.
 * Such an error is therefore returned, and reaches the caller only if the reads are still valid.
 */
async function attempt<V, R>(
  run: Callback<V, R>,
  views: readonly TableTransaction[],
  keys: Tx<V>
): Promise<Outcome<R>> {
  try {
    const result = await run(views, keys)
    await Promise.all(views.map((view) => view.finish()))
    return { result }
  } catch (error) {
    if (!(error instanceof DuplicateError || error instanceof MissingRowError)) throw error
    keys.rollback()
    return { error }
  }
}
