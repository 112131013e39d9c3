import { equalBytes } from '../../../base/protocol/bytes.ts'
import { ConflictError, errorOf, failure } from '../../../base/protocol/errors.ts'
import { TRANSACTION_OPERATIONS_MAX } from '../../../base/protocol/limits.ts'
import type { Tx } from '../../../client/api/api.ts'
import type { CallOptions } from '../../../client/api/key-api.ts'
import { nameOfKey } from '../../../client/operations/transactions/transaction-steps.ts'
import { type Index, isMaintained } from '../../tables/catalogue.ts'
import { decodeRow } from '../../tables/check/index-check.ts'
import { type Address, EMPTY } from '../../tables/layout.ts'
import { describeColumns, type Row } from '../../tables/row.ts'
import type { StoredTable } from '../../tables/stored-table.ts'

/** A row as the restore wants it. Without a value, the row is deleted. */
export interface WantedRow {
  readonly address: Address
  readonly value: Uint8Array | undefined
}

/** Resolves with undefined if the restore leaves that row alone. */
export type FindWanted = (address: Address) => Promise<WantedRow | undefined>

/** The rows of one transaction, and those that did not fit into it. */
interface Attempt {
  readonly tx: Tx<Uint8Array>
  readonly indexes: readonly Index[]
  readonly rows: Map<string, WantedRow>
  readonly deferred: WantedRow[]
}

const TRANSACTION_BYTES = 4 * 1024 * 1024
const PAGE_ROWS_MAX = 256

/**
 * Writes rows with their index keys in transactions, while the table is in use. A row may need a
 * unique value that another row has taken since the backup. That row is then restored in the same
 * transaction. Only if more rows depend on each other than a transaction can hold do two of them
 * share a value, until the next transaction.
 */
export class RowWriter {
  readonly #table: StoredTable
  readonly #findWanted: FindWanted
  readonly #call: CallOptions
  /** The version of the descriptor to which this writer has raised all shards. */
  #raisedTo = 0

  constructor(table: StoredTable, findWanted: FindWanted, call: CallOptions) {
    this.#table = table
    this.#findWanted = findWanted
    this.#call = call
  }

  /**
   * How much of one call of `write` the row takes. Half of a transaction is kept for other rows.
   */
  shareOf({ value }: WantedRow): number {
    return Math.max(1 / PAGE_ROWS_MAX, 2 * this.#loadOf(value))
  }

  async write(rows: readonly WantedRow[]): Promise<void> {
    const pending = [...rows]
    while (pending.length > 0) {
      let share = 0
      const count = pending.findIndex((row) => {
        share += this.shareOf(row)
        return share >= 1
      })
      pending.push(...(await this.#commit(pending.splice(0, count + 1 || pending.length))))
    }
  }

  /**
   * The share of a transaction that a row can take. Each index has an old and a new entry. A unique
   * one also reads and writes two claims, and may read the row that owns the new one.
   */
  #loadOf(value: Uint8Array | undefined): number {
    const { indexes } = this.#table.descriptor
    const steps = indexes.reduce((sum, { unique }) => sum + (unique ? 7 : 2), 2)
    return Math.max(steps / TRANSACTION_OPERATIONS_MAX, (value?.length ?? 0) / TRANSACTION_BYTES)
  }

  /** Returns the rows that have lost a unique value, and are not restored yet. */
  async #commit(rows: readonly WantedRow[]): Promise<readonly WantedRow[]> {
    const table = this.#table
    for (;;) {
      try {
        return await table.store.transaction((tx) => this.#attempt(tx, rows), this.#call)
      } catch (error) {
        // A shard has another version of the descriptor.
        if (!(error instanceof ConflictError)) throw error
        const known = this.#raisedTo
        this.#raisedTo = await table.raiseShards(table.layout.shards, this.#call)
        if (this.#raisedTo === known) throw error
      }
    }
  }

  async #attempt(tx: Tx<Uint8Array>, page: readonly WantedRow[]) {
    const { descriptor } = this.#table
    const indexes = descriptor.indexes.filter(isMaintained)
    const rows = new Map(page.map((row) => [nameOfKey(row.address.key), row]))
    const attempt: Attempt = { tx, indexes, rows, deferred: [] }
    await Promise.all(page.map((row) => this.#prefetch(attempt, row)))
    // The loop also covers the rows that join the map meanwhile.
    for (const row of rows.values()) await this.#put(attempt, row)
    for (const shard of new Set([...rows.values()].map(({ address }) => address.shard))) {
      tx.check(this.#table.versionCheck(shard, descriptor))
    }
    return attempt.deferred
  }

  /** Fills the transaction's cache, so that the reads of a page share their round trips. */
  async #prefetch({ tx, indexes }: Attempt, { address, value }: WantedRow): Promise<void> {
    const versions = [decodeRow(await tx.get(address.key)), decodeRow(value)]
    const claims = indexes.flatMap((index) =>
      versions.flatMap((row) => this.#table.layout.heldKeys(index, address, row)?.claim ?? [])
    )
    await Promise.all(claims.map((claim) => tx.get(claim)))
  }

  async #put(attempt: Attempt, { address, value }: WantedRow): Promise<void> {
    const { tx, indexes } = attempt
    const { layout } = this.#table
    const [before, after] = [decodeRow(await tx.get(address.key)), decodeRow(value)]
    if (value === undefined) tx.delete(address.key)
    else tx.put(address.key, value)
    for (const index of indexes) {
      const old = layout.heldKeys(index, address, before)
      if (old !== undefined) tx.delete(old.entry)
      if (old?.claim && equalBytes((await tx.get(old.claim)) ?? EMPTY, address.id)) {
        tx.delete(old.claim)
      }
      if (after === undefined) continue
      const next = layout.indexKeys(index, address, after)
      if ('code' in next) throw errorOf(next)
      tx.put(next.entry, EMPTY)
      if (next.claim === undefined) continue
      await this.#free(attempt, index, next.claim, address)
      tx.put(next.claim, address.id)
    }
  }

  /** If another row has the unique value of `claim`, arranges for that row to be restored. */
  async #free(attempt: Attempt, index: Index, claim: Uint8Array, { id }: Address) {
    const { tx, rows, deferred } = attempt
    const { layout, name, descriptor } = this.#table
    const ownerId = await tx.get(claim)
    if (ownerId === undefined || equalBytes(ownerId, id)) return
    const address = layout.addressOfId(ownerId)
    const hasValue = (row: Row | undefined): row is Row =>
      equalBytes(layout.heldKeys(index, address, row)?.claim ?? EMPTY, claim)
    const owner = decodeRow(await tx.get(address.key))
    if (!hasValue(owner)) return
    const wanted = await this.#findWanted(address)
    if (wanted === undefined || hasValue(decodeRow(wanted.value))) {
      const message =
        `the row ${describeColumns(owner, descriptor.key)} of the table ${name} has taken ` +
        `${describeColumns(owner, index.on)} during the restore, and a restored row needs it`
      throw errorOf(failure('conflict', message))
    }
    const key = nameOfKey(address.key)
    const load = [...rows.values(), wanted].reduce((sum, row) => sum + this.#loadOf(row.value), 0)
    if (rows.has(key) || load <= 1) rows.set(key, wanted)
    else deferred.push(wanted)
  }
}
