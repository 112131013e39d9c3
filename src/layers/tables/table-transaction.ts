import { equalBytes } from '../../base/protocol/bytes.ts'
import { errorOf, failure, invalid } from '../../base/protocol/errors.ts'
import { TRANSACTION_OPERATIONS_MAX } from '../../base/protocol/limits.ts'
import type { Tx } from '../../client/api/api.ts'
import type { CallOptions, Entry } from '../../client/api/key-api.ts'
import { throwWithCallers } from '../../client/calls/callers.ts'
import type { Namespace } from '../../client/calls/namespace.ts'
import type { Extension } from '../../client/transactions/extensions.ts'
import { attemptOf } from '../../client/transactions/transaction-attempt.ts'
import { refuseOptions } from '../../client/transactions/transaction-options.ts'
import type { Page, TableTx, TableTypes } from './api.ts'
import { type Descriptor, isMaintained } from './catalogue.ts'
import { ColumnMismatchError, DuplicateError, MissingRowError } from './errors.ts'
import type { Source } from './executor.ts'
import type { Address } from './layout.ts'
import { type CheckedQuery, checkDeletion, checkFilter, checkQuery, satisfies } from './query.ts'
import { transactionReader } from './reader.ts'
import { findRows, getRow, runQuery } from './reads.ts'
import { describeColumns, findMismatch, ROW_CODEC, type Row, shallowCopy } from './row.ts'
import type { RowSchema } from './row-schema.ts'
import type { StoredTable } from './stored-table.ts'
import { OutdatedOwners } from './unique-values.ts'
import { writeRow } from './writes.ts'

export interface OpenTable extends Pick<Source, 'isRestricted'> {
  readonly table: StoredTable
  readonly schema: RowSchema
  /** That of `table.store`. */
  readonly namespace: Namespace<Uint8Array>
}

type Stored = Entry<Uint8Array> | undefined

const tooLarge = (message: string): Error => errorOf(failure('too_large', message))

/** One table in one attempt of a transaction. Calls take effect in the order they were made. */
export class TableTransaction implements TableTx<TableTypes>, Extension {
  readonly table: StoredTable
  /** Fixed for the attempt, so that all of its writes maintain the same indexes. */
  readonly descriptor: Descriptor
  readonly #writtenShards = new Set<number>()
  readonly #tx: Tx<Uint8Array>
  readonly #source: Source
  readonly #outdatedOwners: OutdatedOwners
  #lastWrite: Promise<unknown> | undefined
  #readsSinceWrite: Promise<unknown>[] = []

  constructor({ table, schema }: OpenTable, tx: Tx<Uint8Array>) {
    this.table = table
    this.descriptor = table.descriptor
    this.#tx = tx
    this.#source = { table, schema, reader: transactionReader(tx) }
    this.#outdatedOwners = new OutdatedOwners(table, schema, tx)
  }

  get(key: unknown, ...more: unknown[]): Promise<Row | undefined> {
    refuseOptions('get() in a transaction', more)
    const ownKey = shallowCopy(key)
    return this.#read(() => getRow(this.#source, ownKey))
  }

  async find(query?: unknown, ...more: unknown[]): Promise<Page<Row>> {
    refuseOptions('find() in a transaction', more)
    const checked = checkQuery(query)
    return await this.#read(() => findRows(this.#source, checked))
  }

  async count(filter?: unknown, ...more: unknown[]): Promise<number> {
    refuseOptions('count() in a transaction', more)
    const checked = checkFilter(filter)
    return await this.#read(() => runQuery(this.#source, checked, (executor) => executor.count()))
  }

  insertMany(inputs: unknown, ...more: unknown[]): Promise<Row[]> {
    refuseOptions('insertMany() in a transaction', more)
    return this.putNew(this.#source.schema.validateMany(inputs))
  }

  /** Inserts rows that the schema has validated. */
  putNew(validated: readonly Row[] | Promise<readonly Row[]>): Promise<Row[]> {
    const fetched = Promise.resolve(validated).then((rows) => this.#prefetchNew(rows))
    return this.#enqueue(fetched, async (rows) => {
      const added: Row[] = []
      try {
        for (const { row, address } of rows) {
          const stored = await this.#tx.getEntry(address.key)
          added.push(await this.#put(address, stored, row, { replaces: false }))
        }
        return added
      } catch (error) {
        // The callback may catch the error, and commit.
        for (const { address } of rows.slice(0, added.length))
          await this.#replace(address, await this.#tx.getEntry(address.key), undefined)
        throw error
      }
    })
  }

  async deleteMany(filter: unknown, ...more: unknown[]): Promise<number> {
    refuseOptions('deleteMany() in a transaction', more)
    return await this.#enqueue(Promise.resolve(checkDeletion(filter)), async (query) => {
      const limit = TRANSACTION_OPERATIONS_MAX
      const { rows, next } = await findRows(this.#source, { ...query, limit })
      if (next !== undefined) {
        throw tooLarge(`deleteMany() matches over ${limit} rows; call it outside the transaction`)
      }
      for (const address of await Promise.all(rows.map((row) => this.#prefetch(row)))) {
        await this.#replace(address, await this.#tx.getEntry(address.key), undefined)
      }
      return rows.length
    })
  }

  /** Deletes the row if it matches `query`. Resolves to true if so. */
  deleteMatching(key: Row, query: CheckedQuery): Promise<boolean> {
    return this.#write(key, async (address, stored) => {
      if (!stored || !satisfies(this.#source.schema.decode(stored.value), query)) return false
      await this.#replace(address, stored, undefined)
      return true
    })
  }

  insert(input: unknown, ...more: unknown[]): Promise<Row> {
    refuseOptions('insert() in a transaction', more)
    return this.put(this.#source.schema.validate(input), { replaces: false })
  }

  upsert(input: unknown, ...more: unknown[]): Promise<Row> {
    refuseOptions('upsert() in a transaction', more)
    return this.put(this.#source.schema.validate(input), { replaces: true })
  }

  /** Writes a row that the schema has validated. */
  put(row: Row | Promise<Row>, mode: { readonly replaces: boolean }): Promise<Row> {
    return this.#write(row, async (address, stored) => this.#put(address, stored, await row, mode))
  }

  update(key: unknown, change: unknown, ...more: unknown[]): Promise<Row> {
    refuseOptions('update() in a transaction', more)
    const [ownKey, ownChange] = [key, change].map(shallowCopy)
    return this.#write(ownKey, async (address, stored) => {
      if (stored === undefined) {
        await this.table.confirmExists(this.#tx, address.shard)
        throw new MissingRowError(this.table.name, this.#describeKey(ownKey as Row))
      }
      this.#checkOtherColumns(ownKey as Row, stored)
      const row = await this.#source.schema.update(stored.value, ownChange)
      return await this.#store(address, stored, this.#checkKey(address, row))
    })
  }

  delete(key: unknown, ...more: unknown[]): Promise<boolean> {
    refuseOptions('delete() in a transaction', more)
    const ownKey = shallowCopy(key)
    return this.#write(ownKey, async (address, stored) => {
      if (stored === undefined) {
        await this.table.confirmExists(this.#tx, address.shard)
        return false
      }
      this.#checkOtherColumns(ownKey as Row, stored)
      await this.#replace(address, stored, undefined)
      return true
    })
  }

  /**
   * Stores the row with its upgrade and its defaults, as `complete` returns it. Resolves with false
   * if that is undefined.
   */
  upgrade(key: Row, complete: (bytes: Uint8Array) => Promise<Row | undefined>): Promise<boolean> {
    return this.#write(key, async (address, stored) => {
      const row = stored && (await complete(stored.value))
      if (row === undefined) return false
      await this.#replace(address, stored, this.#checkKey(address, row))
      return true
    })
  }

  /** The commit fails if the version of the descriptor differs from that of a written shard. */
  async refresh(options: CallOptions): Promise<readonly string[]> {
    const writtenShards = [...this.#writtenShards]
    if (writtenShards.length === 0) return []
    const version = await this.table.raiseShards(writtenShards, options)
    return writtenShards.map((shard) => `${this.table.layout.versionKey(shard)} ${version}`)
  }

  /** The message omits the stored value, which the caller may not be meant to see. */
  #checkOtherColumns(given: Row, { value, revision }: Entry<Uint8Array>): void {
    const { key } = this.descriptor
    if (Object.keys(given).every((name) => key.includes(name))) return
    const column = findMismatch(this.#source.schema.decode(value), given, key)
    if (column === undefined) return
    const table = this.table.name
    throw new ColumnMismatchError(
      `the row ${this.#describeKey(given)} of the table ${table} does not have ` +
        `${describeColumns(given, [column])}, and was left unchanged; each column beside the key ` +
        'is a condition',
      { table, column, revision }
    )
  }

  async #put(
    address: Address,
    stored: Stored,
    after: Row,
    { replaces }: { readonly replaces: boolean }
  ): Promise<Row> {
    if (stored !== undefined && !replaces) {
      const table = this.table.name
      const message = `the table ${table} already has the row ${this.#describeKey(after)}`
      throw new DuplicateError(message, { table, revision: stored.revision })
    }
    return await this.#store(address, stored, after)
  }

  #checkKey(address: Address, row: Row): Row {
    if (equalBytes(this.table.layout.addressOf(row).id, address.id)) return row
    throw invalid(
      `the key of a row cannot change to ${this.#describeKey(row)}; delete the row and insert ` +
        'a new one in a transaction'
    )
  }

  async #store(address: Address, stored: Stored, validated: Row): Promise<Row> {
    const row = this.#source.schema.toStored(validated, this.descriptor)
    await this.#outdatedOwners.refuseDuplicate(this.descriptor, stored, row)
    await this.#replace(address, stored, row)
    return row
  }

  #replace(address: Address, stored: Stored, after: Row | undefined): Promise<void> {
    const { table, descriptor } = this
    const { shard } = address
    if (!this.#writtenShards.has(shard)) this.#tx.check(table.versionCheck(shard, descriptor))
    this.#writtenShards.add(shard)
    const before = stored && ROW_CODEC.decode(stored.value)
    return writeRow(this.#tx, { table, descriptor, address, before, after })
  }

  #read<R>(run: () => Promise<R>): Promise<R> {
    const { work } = attemptOf(this.#tx)
    const read = Promise.allSettled([this.#lastWrite]).then(() => work.layerCalls.track(run))
    this.#readsSinceWrite.push(read)
    work.track(read)
    return read.catch(throwWithCallers)
  }

  #write<R>(key: unknown, run: (address: Address, stored: Stored) => Promise<R>): Promise<R> {
    return this.#enqueue(this.#prefetch(key), async (address) =>
      run(address, await this.#tx.getEntry(address.key))
    )
  }

  /**
   * Runs writes one at a time, because each must see the rows and unique values that earlier writes
   * stored.
   */
  #enqueue<T, R>(fetched: Promise<T>, run: (fetched: T) => Promise<R>): Promise<R> {
    const earlier = [fetched, this.#lastWrite, ...this.#readsSinceWrite]
    const { work } = attemptOf(this.#tx)
    const write = Promise.allSettled(earlier).then(() =>
      work.layerCalls.track(async () => await run(await fetched))
    )
    work.track(write)
    this.#lastWrite = write
    this.#readsSinceWrite = []
    // Return a separate promise, so that a failure that the caller ignores is reported as
    // unhandled.
    return write.catch(throwWithCallers)
  }

  /**
   * Reads the row into the transaction's cache ahead of its write, so that concurrent writes share
   * one round trip.
   */
  async #prefetch(key: unknown): Promise<Address> {
    const address = this.table.layout.addressOf(await key)
    await this.#tx.getEntry(address.key)
    return address
  }

  /** Reads the keys and unique values of new rows in one round trip, unless they cannot all fit. */
  async #prefetchNew(rows: readonly Row[]) {
    const { layout } = this.table
    const indexes = this.descriptor.indexes.filter(isMaintained)
    const reads: Uint8Array[] = []
    const addressed = rows.map((row, i) => {
      const address = layout.addressOf(row)
      reads.push(address.key)
      for (const index of indexes) {
        const claim = layout.heldKeys(index, address, row)?.claim
        if (claim !== undefined) reads.push(claim)
      }
      // Each of these keys is written, and so is each index entry.
      if (reads.length + (i + 1) * indexes.length > TRANSACTION_OPERATIONS_MAX) {
        throw tooLarge(
          `insertMany() got ${rows.length} rows, but with their index entries only the first ` +
            `${i} fit into ${TRANSACTION_OPERATIONS_MAX} operations; use several transactions`
        )
      }
      return { row, address }
    })
    await Promise.all(reads.map((key) => this.#tx.getEntry(key)))
    return addressed
  }

  #describeKey(row: Row): string {
    return describeColumns(row, this.descriptor.key)
  }
}
