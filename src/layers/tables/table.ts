import type { ReadOptions } from '../../client/api/api.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { checkOptions } from '../../client/calls/arguments.ts'
import { isInTransaction, refuseInTransaction } from '../../client/calls/enclosing.ts'
import { type ClientInternals, INTERNALS, internalsOf } from '../../client/calls/internals.ts'
import { hasCode } from '../../client/calls/promises.ts'
import type { Grant, LiveOptions, Page, Table, TableTypes } from './api.ts'
import { isMaintained } from './catalogue.ts'
import type { Definition } from './definition.ts'
import { blameRow } from './errors.ts'
import type { Source, StoredRow } from './executor.ts'
import { grantRows } from './grant.ts'
import { LiveQuery } from './live-query.ts'
import { dropIndex, migrateUnlessCopied } from './migration.ts'
import { checkDeletion, checkFilter, checkQuery } from './query.ts'
import { checkCall, inBatches, readerOf } from './reader.ts'
import { countRows, findRows, getRow, scanRows } from './reads.ts'
import { describeColumns, ROW_CODEC, type Row, shallowCopy } from './row.ts'
import type { RowFeeds } from './row-feeds.ts'
import type { OpenTable, TableTransaction } from './table-transaction.ts'
import { joinTable } from './transaction.ts'
import { writeBlindly } from './writes.ts'

const CHANGES_AT_ONCE = 64

/** The calls of a table outside a transaction. */
export class TableClient implements Table<TableTypes> {
  readonly #open: OpenTable
  readonly #definition: Definition
  readonly #feeds: RowFeeds

  constructor(feeds: RowFeeds, definition: Definition) {
    this.#open = feeds.open
    this.#definition = definition
    this.#feeds = feeds
  }

  get [INTERNALS](): ClientInternals<Uint8Array> {
    return internalsOf(this.#open.table.store, 'openTables()')
  }

  async get(key: unknown, options: ReadOptions = {}): Promise<Row | undefined> {
    checkOptions(options, ['signal', 'timeout', 'consistency'])
    const { store } = this.#open.table
    const source = { ...this.#open, reader: readerOf(store, options) }
    return await getRow(source, key, { getEntry: (rowKey) => store.getEntry(rowKey, options) })
  }

  async find(query?: unknown, options?: CallOptions): Promise<Page<Row>> {
    return await findRows(this.#source(options), checkQuery(query))
  }

  async count(filter?: unknown, options?: CallOptions): Promise<number> {
    return await countRows(this.#source(options), checkFilter(filter))
  }

  scan(query?: unknown, options?: CallOptions): AsyncIterableIterator<Row> {
    return scanRows(this.#source(options), checkQuery(query))
  }

  live(query?: unknown, options?: LiveOptions): LiveQuery {
    return new LiveQuery(this.#feeds, query, options)
  }

  async grant(columns: unknown, options?: CallOptions): Promise<Grant> {
    const [source, own] = [this.#source(options), shallowCopy(columns)]
    const grant = ({ open }: RowFeeds) => grantRows({ ...source, ...open }, own)
    try {
      return await grant(this.#feeds.latest)
    } catch (error) {
      if (!hasCode(error, 'not_found')) throw error
      return await grant(await this.#feeds.reopen(options ?? {}))
    }
  }

  insert(input: unknown, options?: CallOptions): Promise<Row> {
    return this.#put(input, { replaces: false }, options)
  }

  async insertMany(inputs: unknown, options?: CallOptions): Promise<Row[]> {
    const rows = await this.#open.schema.validateMany(inputs)
    return await this.#transact((tx) => tx.putNew(rows), options)
  }

  upsert(input: unknown, options?: CallOptions): Promise<Row> {
    return this.#put(input, { replaces: true }, options)
  }

  update(key: unknown, change: unknown, options?: CallOptions): Promise<Row> {
    const [ownKey, ownChange] = [key, change].map(shallowCopy)
    return this.#transact((tx) => tx.update(ownKey, ownChange), options)
  }

  delete(key: unknown, options?: CallOptions): Promise<boolean> {
    const ownKey = shallowCopy(key)
    return this.#transact((tx) => tx.delete(ownKey), options)
  }

  async deleteMany(filter: unknown, options?: CallOptions): Promise<number> {
    const query = checkDeletion(filter)
    return await countChanges(scanRows(this.#source(options), query), (row) =>
      this.#transact((tx) => tx.deleteMatching(row, query), options)
    )
  }

  async migrate(options?: CallOptions): Promise<void> {
    refuseInTransaction(this[INTERNALS].context, 'migrate')
    await migrateUnlessCopied(this.#open.table, this.#definition, checkCall(options))
  }

  async dropIndex(name: string, options?: CallOptions): Promise<boolean> {
    refuseInTransaction(this[INTERNALS].context, 'dropIndex')
    return await dropIndex(this.#open.table, name, checkCall(options))
  }

  async rewrite(options?: CallOptions): Promise<number> {
    const { table, schema, reader } = this.#source(options)
    const rewriteRow = async ({ value }: StoredRow): Promise<boolean> => {
      const stored = ROW_CODEC.decode(value)
      try {
        if ((await schema.rewrite(value)) === undefined) return false
        return await this.#transact((tx) => tx.upgrade(stored), options)
      } catch (error) {
        const key = describeColumns(stored, table.descriptor.key)
        throw options?.signal?.aborted ? error : blameRow(error, `rewrite() stopped at ${key}`)
      }
    }
    const rows = reader.scan({ prefixes: table.layout.rowPrefixes })
    const count = await countChanges(rows, rewriteRow)
    await table.confirmExists(reader)
    return count
  }

  async #put(
    input: unknown,
    mode: { readonly replaces: boolean },
    options: CallOptions = {}
  ): Promise<Row> {
    const { table, schema } = this.#open
    const row = await schema.validate(input)
    const needsOldRow = mode.replaces && table.descriptor.indexes.some(isMaintained)
    const isBlind = !needsOldRow && !isInTransaction(this[INTERNALS].context)
    if (isBlind && (await writeBlindly(table, row, mode, options))) return row
    return await this.#transact((tx) => tx.put(row, mode), options)
  }

  #transact<R>(run: (tx: TableTransaction) => Promise<R>, options: CallOptions = {}): Promise<R> {
    return this.#open.table.store.transaction((tx) => run(joinTable(tx, this.#open)), options)
  }

  #source(options: CallOptions | undefined): Source {
    return { ...this.#open, reader: readerOf(this.#open.table.store, checkCall(options)) }
  }
}

/** Calls `change` for each item, many at once, and counts those for which it returns true. */
async function countChanges<T>(
  items: AsyncIterable<T>,
  change: (item: T) => Promise<boolean>
): Promise<number> {
  let count = 0
  for await (const batch of inBatches(items, CHANGES_AT_ONCE)) {
    const changes = batch.map(change)
    // Wait for all changes even if one fails, so that none continues after the call has ended.
    await Promise.allSettled(changes)
    count += (await Promise.all(changes)).filter(Boolean).length
  }
  return count
}
