import type { KeyMesh, KeyMeshError, Tx } from 'keymesh'
import type { Database, Found, Row, Scan, Transaction } from './database.ts'

const LOAD_MS_MAX = 60_000

/** `errorClass` is the `KeyMeshError` of the build that `kv` comes from. */
export function keyMeshDatabase(kv: KeyMesh, errorClass: typeof KeyMeshError): Database {
  return {
    transaction: (run) => kv.transaction((tx) => run(transactionOf(tx))),
    putAll(rows) {
      const puts = rows.map(({ key, value }) => ({ put: key, value }))
      return kv.batch(puts, { timeout: LOAD_MS_MAX })
    },
    readAll: <Value>(prefix: string) => collect<Value>(kv.scan({ prefix })),
    codeOf: (error) => (error instanceof errorClass ? error.code : undefined)
  }
}

function transactionOf(tx: Tx): Transaction {
  return {
    getMany: <Values extends readonly unknown[]>(keys: readonly string[]) =>
      tx.getMany(keys) as Promise<unknown> as Promise<Found<Values>>,
    scan: <Value>(scan: Scan) => collect<Value>(tx.scan(scan)),
    put: (key, value) => tx.put(key, value),
    delete: (key) => tx.delete(key),
    increment: (key, by) => tx.increment(key, by)
  }
}

async function collect<Value>(scan: AsyncIterable<Row>): Promise<Row<Value>[]> {
  const rows: Row[] = []
  for await (const row of scan) rows.push(row)
  return rows as Row<Value>[]
}
