import type { ReadOptions } from '../../client/api/api.ts'
import type { CallOptions } from '../../client/api/key-api.ts'
import { checkOptions } from '../../client/calls/arguments.ts'
import { isInTransaction, refuseInTransaction } from '../../client/calls/enclosing.ts'
import { type ClientInternals, INTERNALS, internalsOf } from '../../client/calls/internals.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { awaitedByTransaction } from '../../client/transactions/joined-calls.ts'
import type { Grant, LiveOptions, Page, Table, TableTypes } from './api.ts'
import { isMaintained } from './catalogue.ts'
import { countChanges } from './count-changes.ts'
import type { Definition } from './definition.ts'
import { blameRow } from './errors.ts'
import { Executor, type Source, type StoredRow } from './executor.ts'
import { grantRows } from './grant.ts'
import { LiveQuery } from './live-query.ts'
import { dropIndex, migrateUnlessCopied } from './migration.ts'
import { atOneMoment } from './one-moment.ts'
import { type CheckedQuery, checkDeletion, checkFilter, checkQuery } from './query.ts'
import { checkCall, readerOf } from './reader.ts'
import { type Answer, getRow, keysOf, pageOf, runQuery, scanRows } from './reads.ts'
import { describeColumns, ROW_CODEC, type Row, shallowCopy } from './row.ts'
import type { RowFeeds } from './row-feeds.ts'
import type { OpenTable, TableTransaction } from './table-transaction.ts'
import { joinTable } from './transaction.ts'
import { incompleteUniqueIndexes } from './unique-values.ts'
import { writeBlindly } from './writes.ts'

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
    const checked = checkQuery(query)
    return await this.#answer(checked, options, (executor) => pageOf(executor, checked.limit))
  }

  async count(filter?: unknown, options?: CallOptions): Promise<number> {
    return await this.#answer(checkFilter(filter), options, (executor) => executor.count())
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
    const { context } = this[INTERNALS]
    const rows = await awaitedByTransaction(context, this.#open.schema.validateMany(inputs))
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
    const source = this.#source(options)
    // A scan of an index would miss a row that moves to a part which it has passed.
    const { readsIndex } = await Executor.prepare(source, query)
    const { key } = source.table.descriptor
    const rows = readsIndex
      ? await this.#answer(query, options, (executor) => keysOf(executor, key))
      : scanRows(source, query)
    return await countChanges(rows, (row) =>
      this.#transact((tx) => tx.deleteMatching(row, query), options)
    )
  }

  async migrate(options?: CallOptions): Promise<void> {
    refuseInTransaction(this[INTERNALS].context, 'migrate')
    await migrateUnlessCopied(this.#open, this.#definition, checkCall(options))
  }

  async dropIndex(name: string, options?: CallOptions): Promise<boolean> {
    refuseInTransaction(this[INTERNALS].context, 'dropIndex')
    return await dropIndex(this.#open.table, name, checkCall(options))
  }

  async rewrite(options?: CallOptions): Promise<number> {
    const { table, schema, reader } = this.#source(options)
    const rewrite = (bytes: Uint8Array) => schema.rewrite(bytes)
    const rewriteRow = async ({ value }: StoredRow): Promise<boolean> => {
      const stored = ROW_CODEC.decode(value)
      try {
        if ((await rewrite(value)) === undefined) return false
        return await this.#transact((tx) => tx.upgrade(stored, rewrite), options)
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
    const { descriptor } = table
    const { context } = this[INTERNALS]
    const validated = await awaitedByTransaction(context, schema.validate(input))
    const row = schema.toStored(validated, descriptor)
    const needsOldRow = mode.replaces && descriptor.indexes.some(isMaintained)
    const needsReads = needsOldRow || incompleteUniqueIndexes(schema, descriptor).length > 0
    const isBlind = !needsReads && !isInTransaction(context)
    if (isBlind && (await writeBlindly(table, row, mode, options))) return row
    return await this.#transact((tx) => tx.put(row, mode), options)
  }

  #answer<R>(query: CheckedQuery, options: CallOptions | undefined, answer: Answer<R>): Promise<R> {
    if (!isInTransaction(this[INTERNALS].context))
      return atOneMoment(this.#open, query, checkCall(options), answer)
    // As a nested transaction, it runs again if another task of the callback changes its rows.
    const run = () => runQuery(this.#source({}), query, answer)
    return this.#open.table.store.transaction(run, checkCall(options))
  }

  #transact<R>(run: (tx: TableTransaction) => Promise<R>, options: CallOptions = {}): Promise<R> {
    return this.#open.table.store.transaction((tx) => run(joinTable(tx, this.#open)), options)
  }

  #source(options: CallOptions | undefined): Source {
    return { ...this.#open, reader: readerOf(this.#open.table.store, checkCall(options)) }
  }
}
