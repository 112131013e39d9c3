import type { Tx } from '../../client/api/api.ts'
import type { Entry } from '../../client/api/key-api.ts'
import { encodeTuple, splitTuple } from '../../client/codecs/tuple.ts'
import type { Descriptor, Index } from './catalogue.ts'
import { DuplicateError } from './errors.ts'
import { liveReaderOf } from './live-reader.ts'
import { OutdatedRows } from './outdated-rows.ts'
import { cellsOf, describeColumns, hasSameCell, isMissing, type Row } from './row.ts'
import type { RowSchema } from './row-schema.ts'
import type { StoredTable } from './stored-table.ts'

/** The unique indexes that may lack the values of outdated rows; see `OutdatedRows`. */
export function incompleteUniqueIndexes(schema: RowSchema, descriptor: Descriptor): Index[] {
  return descriptor.indexes.filter(
    ({ unique, state, on }) =>
      unique && state === 'ready' && on.some((column) => schema.mayFill(column, descriptor))
  )
}

/**
 * An outdated row has not claimed its unique values, so a transaction searches for such rows. The
 * search is not part of the transaction, because older code can add one just afterwards anyway.
 */
export class OutdatedOwners {
  readonly #table: StoredTable
  readonly #schema: RowSchema
  readonly #tx: Tx<Uint8Array>
  /** By the id of the index. */
  readonly #searches = new Map<number, { outdated: OutdatedRows; found: Entry<Uint8Array>[] }>()

  constructor(table: StoredTable, schema: RowSchema, tx: Tx<Uint8Array>) {
    this.#table = table
    this.#schema = schema
    this.#tx = tx
  }

  /** Rejects if `row` takes a unique value that readers see in an outdated row. */
  async refuseDuplicate(descriptor: Descriptor, stored: Entry<Uint8Array> | undefined, row: Row) {
    for (const index of incompleteUniqueIndexes(this.#schema, descriptor)) {
      const hasValues = (entry: Entry<Uint8Array> | undefined): boolean => {
        const other = entry && this.#schema.decode(entry.value)
        return other !== undefined && index.on.every((column) => hasSameCell(other, row, column))
      }
      if (hasValues(stored)) continue
      for (const { keyBytes } of (await this.#candidates(index, row)).filter(hasValues)) {
        // The transaction may have changed that row.
        const owner = await this.#tx.getEntry(keyBytes)
        if (owner && hasValues(owner)) throw duplicateIn(this.#table.name, index, row, owner)
      }
    }
  }

  async #candidates(index: Index, row: Row): Promise<readonly Entry<Uint8Array>[]> {
    const cells = cellsOf(row, index.on)
    const values = cells.some(isMissing) ? undefined : encodeTuple(cells)
    if (values === undefined) return []
    const table = this.#table
    const reader = liveReaderOf(table.store, { signal: this.#tx.signal }, new Map())
    const search = this.#searches.get(index.id) ?? {
      outdated: new OutdatedRows({ table, schema: this.#schema, reader }, index),
      found: []
    }
    this.#searches.set(index.id, search)
    search.found = search.found.concat(await search.outdated.near(splitTuple(values)))
    return search.found
  }
}

export function duplicateIn(
  table: string,
  index: Index,
  row: Row,
  { revision }: Entry<Uint8Array>
): DuplicateError {
  const message =
    `the table ${table} already has a row with ${describeColumns(row, index.on)}, and its ` +
    `index ${index.name} is unique`
  return new DuplicateError(message, { table, index: index.name, revision })
}
