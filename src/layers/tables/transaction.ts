import { ConflictError } from '../../base/protocol/errors.ts'
import type { CallOptions, KeyMesh, Tx } from '../../client/api.ts'
import { bytes } from '../../client/codecs.ts'
import { ColumnMismatchError, DuplicateError, MissingRowError } from './errors.ts'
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
 * Like `kv.transaction`, but also retries if the writes used a table descriptor whose version
 * differs from a shard's version.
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
    // The tables being committed. Empty while the callback runs, so that an error thrown by the
    // callback never causes a retry.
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
      // If no shard version was outdated, the failed condition is the callback's own, so do not
      // retry.
      if (raised.size === known) throw error
    }
  }
}

/**
 * Runs the callback once. An error about a duplicate, missing or different row is returned, not
 * thrown, because a stale read may have caused it. The user gets that error only if the reads prove
 * valid.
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
    const dependsOnReads =
      error instanceof DuplicateError ||
      error instanceof MissingRowError ||
      error instanceof ColumnMismatchError
    if (!dependsOnReads) throw error
    keys.rollback()
    return { error }
  }
}
