import type { Tx } from '../../client/api/api.ts'
import { throwWithCallers } from '../../client/calls/callers.ts'
import type { Extension } from '../../client/transactions/extensions.ts'
import { attemptOf } from '../../client/transactions/transaction-attempt.ts'
import type { TableTx, TableTypes } from './api.ts'
import { copyArgument } from './argument-copy.ts'
import type { Opening } from './opening.ts'
import type { TableOpener } from './table-opener.ts'
import type { TableTransaction } from './table-transaction.ts'
import { joinTable } from './transaction.ts'

/** A table of `bindTables` in a transaction. `within` cannot wait for it, so its calls do. */
export function joinLater<V>(
  tx: Tx<V>,
  opener: TableOpener,
  opening: Opening
): TableTx<TableTypes> {
  const attempt = attemptOf(tx)
  let table: TableTransaction | undefined
  let joining: Promise<TableTransaction> | undefined
  const join = async (): Promise<TableTransaction> => {
    const options = { signal: attempt.signal }
    await opening.wait(options)
    const { latest } = await opener.open(options)
    attempt.extend<Extension>(latest, () => ({
      isReplaced: (error, limits) => opener.isReplaced(latest, error, limits)
    }))
    return joinTable(tx, (await opener.openLatest(options)).open)
  }
  const forward =
    <R>(method: (table: TableTransaction) => (...args: never[]) => Promise<R>) =>
    (...args: unknown[]): Promise<R> => {
      if (table !== undefined) return method(table).apply(table, args as never[])
      const own = args.map(copyArgument)
      // The waiting calls share one promise, so they reach the table in order.
      joining ??= attempt.work.read(join())
      const call: Promise<R> = joining.then((joined) => {
        table = joined
        return method(joined).apply(joined, own as never[])
      })
      attempt.work.track(call)
      return call.catch(throwWithCallers)
    }
  return attempt.extend(
    opener,
    (): TableTx<TableTypes> => ({
      get: forward((it) => it.get),
      find: forward((it) => it.find),
      count: forward((it) => it.count),
      insert: forward((it) => it.insert),
      insertMany: forward((it) => it.insertMany),
      upsert: forward((it) => it.upsert),
      update: forward((it) => it.update),
      delete: forward((it) => it.delete),
      deleteMany: forward((it) => it.deleteMany)
    })
  )
}
