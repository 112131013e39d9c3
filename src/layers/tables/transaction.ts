import { invalid } from '../../base/protocol/errors.ts'
import type { Tx } from '../../client/api/api.ts'
import { attemptOf, TxView } from '../../client/transactions/transaction-attempt.ts'
import type { Definitions, Tables, TablesTx } from './api.ts'
import { type OpenTable, TableTransaction } from './table-transaction.ts'

/** A registered symbol, because another copy of this package may have opened the tables. */
export const JOIN: unique symbol = Symbol.for('keymesh.tables.join')

/**
 * Returns the tables of `db` as part of `tx`, so that rows commit with its keys and jobs.
 * @example
 * await job.complete((tx) => within(tx, db).orders.update({ owner, id: 7 }, { status: 'paid' }))
 */
export function within<D extends Definitions, V, W>(tx: Tx<W>, db: Tables<D, V>): TablesTx<D> {
  const join = (db as { readonly [JOIN]?: (tx: Tx<W>) => TablesTx<D> } | undefined)?.[JOIN]
  if (join !== undefined) return join(tx)
  throw invalid('the second argument of within() must be the result of "await openTables()"')
}

/** An attempt has one view of each table, which keeps its calls in order. */
export function joinTable<V>(tx: Tx<V>, open: OpenTable): TableTransaction {
  const create = () => new TableTransaction(open, TxView.rebase(tx, open.namespace))
  return attemptOf(tx).extend(open, create)
}
