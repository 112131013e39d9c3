import { concatBytes } from '../../base/protocol/bytes.ts'
import type { Entry } from '../../client/api/key-api.ts'
import { encodeValue, splitTuple } from '../../client/codecs/tuple.ts'
import { nameOfKey } from '../../client/operations/transactions/transaction-steps.ts'
import type { Index } from './catalogue.ts'
import { tupleOfKey } from './layout.ts'
import { endOf } from './query.ts'
import { inBatches, type QueryReader } from './reader.ts'
import type { RowSchema } from './row-schema.ts'
import type { StoredTable } from './stored-table.ts'

export const NULL_CELL = encodeValue(null) as Uint8Array

interface Source {
  readonly table: StoredTable
  readonly schema: RowSchema
  readonly reader: QueryReader
}

/**
 * Finds the rows that an index has under null, although readers see a default or the result of
 * `upgrade` in that column. `openTables` stores those values, but older code may go on writing rows
 * without them.
 */
export class OutdatedRows {
  readonly #source: Source
  readonly #index: Index
  readonly #searched = new Set<string>()

  constructor(source: Source, index: Index) {
    this.#source = source
    this.#index = index
  }

  /**
   * Returns the outdated rows that belong beside the place in the index that begins with `values`.
   * Omits those that an earlier call has searched for.
   */
  async near(values: readonly Uint8Array[], shard?: number): Promise<Entry<Uint8Array>[]> {
    const { table, schema } = this.#source
    const searches = this.#index.on.slice(0, values.length + 1).flatMap((column, i) => {
      const start = concatBytes([...values.slice(0, i), NULL_CELL])
      const name = `${shard} ${nameOfKey(start)}`
      if (!schema.mayFill(column, table.descriptor) || this.#searched.has(name)) return []
      this.#searched.add(name)
      return this.#search(start, shard)
    })
    return (await Promise.all(searches)).flat()
  }

  async #search(start: Uint8Array, shard: number | undefined): Promise<Entry<Uint8Array>[]> {
    const { table, schema, reader } = this.#source
    const { layout } = table
    const { on } = this.#index
    const shards = shard === undefined ? layout.shards : [shard]
    const prefixes = shards.map((each) => layout.entryPrefix(this.#index, each))
    const entries = reader.scan({ prefixes, start, end: endOf(start) })
    const found: Entry<Uint8Array>[] = []
    for await (const batch of inBatches(entries, reader.batchRowsMax)) {
      const ids = batch.map(({ keyBytes }) => splitTuple(tupleOfKey(keyBytes)).slice(on.length))
      const keys = ids.map((id) => layout.addressOfId(concatBytes(id)).key)
      for await (const rows of reader.getEntries(keys))
        for (const row of rows)
          if (row && schema.outdatedColumns(row.value, on).length > 0) found.push(row)
    }
    return found
  }
}
