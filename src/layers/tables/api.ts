import type { ReadOptions, Tx } from '../../client/api/api.ts'
import type { CallOptions } from '../../client/api/key-api.ts'

/** A validator that implements Standard Schema, such as those of Zod, Valibot and ArkType. */
export interface Schema<Input = unknown, Output = object> {
  readonly '~standard': {
    readonly validate: (value: unknown) => Validation<Output> | Promise<Validation<Output>>
    readonly types?: { readonly input: Input; readonly output: Output } | undefined
  }
}

export type Validation<Output> =
  { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly Issue[] }

/** One reason why a validator rejected a row. */
export interface Issue {
  readonly message: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

export type Column<Row> = keyof Row & string
/** One column, or several in order of significance. */
export type Columns<Name extends string> = Name | readonly Name[]

export type IndexOptions<Name extends string> =
  Columns<Name> | { readonly on: Columns<Name>; readonly unique?: boolean | undefined }

/** The argument of `defineTable`. */
export interface TableOptions<Input, Row, Key extends string, Indexes> {
  /** Validates each row before it is written. Its output is what the table stores. */
  readonly schema: Schema<Input, Row>
  /** The primary key. It cannot be changed once the table exists. */
  readonly key: Columns<Key>
  /** The key columns that select a row's shard. Default: the whole key. Cannot be changed. */
  readonly shardBy?: Columns<NoInfer<Key>> | undefined
  /** A power of two up to 256. Default: 8. Cannot be changed. */
  readonly shards?: number | undefined
  /** By name: a column, a list of columns, or `{ on, unique: true }`. */
  readonly indexes?: Indexes | undefined
  /**
   * Converts a row that older code stored. It runs on every read row, so it must accept current
   * rows too.
   */
  readonly upgrade?:
    | ((stored: NoInfer<Row> & Readonly<Record<string, unknown>>) => NoInfer<Row>)
    | undefined
}

/** The types of a table's rows and keys. */
export interface TableTypes {
  readonly input: unknown
  readonly row: unknown
  readonly key: unknown
  /** The columns of any one unique index. */
  readonly unique: unknown
}

/** The result of `defineTable`, for `openTables`. */
export interface TableDefinition<T extends TableTypes = TableTypes> {
  readonly key: readonly string[]
  /** Exists only for the compiler. */
  readonly types?: T
}

/** The type of a table's rows, as in `RowOf<typeof orders>`. */
export type RowOf<D extends TableDefinition> = NonNullable<D['types']>['row']

/** The columns of any one unique index, with their values. */
export type UniqueValues<Row, Indexes> = {
  [N in keyof Indexes]: Indexes[N] extends { readonly on: infer On; readonly unique: true }
    ? { [C in (On extends readonly unknown[] ? On[number] : On) & keyof Row]: NonNullable<Row[C]> }
    : never
}[keyof Indexes]

/** Matches the values that are within all bounds and have the same type as the bounds. */
export interface Bounds<V> {
  /** Greater than this value. */
  readonly gt?: V
  /** Greater than or equal to this value. */
  readonly gte?: V
  /** Less than this value. */
  readonly lt?: V
  /** Less than or equal to this value. */
  readonly lte?: V
  /** A string that begins with this text. */
  readonly startsWith?: V extends string ? string : never
}

/** Conditions that must all hold. `null` matches a column that is null or missing. */
export type Where<Row> = {
  readonly [C in keyof Row]?:
    | Exclude<Row[C], undefined>
    | (undefined extends Row[C] ? null : never)
    | (Bounds<NonNullable<Row[C]>> & {
        /** Matches any of up to 1,000 values. */
        readonly in?: readonly (
          | Exclude<Row[C], undefined>
          | (undefined extends Row[C] ? null : never)
        )[]
      })
}

/** Selects and orders rows. */
export interface Query<Row> {
  /** Default: all rows. `undefined` as the value of a column is an error. */
  readonly where?: Where<Row> | undefined
  /** Default: the order of the index that serves the query. */
  readonly orderBy?: Columns<Column<Row>> | undefined
  /** Returns the rows in descending order. */
  readonly reverse?: boolean | undefined
  /** Maximum number of rows. Default: no limit. */
  readonly limit?: number | undefined
  /** The `next` value of the previous page of the same query. The query continues from there. */
  readonly after?: string | undefined
  /** Filters and sorts in this process if no index fits, which may read the whole table. */
  readonly allowScan?: boolean | undefined
}

/** Selects the rows for `count`. */
export type Filter<Row> = Pick<Query<Row>, 'where' | 'allowScan'>

/** Selects the rows for `deleteMany`. `{ where: {} }` selects all. */
export type Deletion<Row> = Filter<Row> & { readonly where: Where<Row> }

/** The result of `find`. */
export interface Page<Row> {
  /** The matching rows, up to `limit`. */
  readonly rows: Row[]
  /**
   * Present if more rows match. Pass it as `after` to get them. It is safe in a URL, but reveals
   * the key and the indexed values of the last row.
   */
  readonly next?: string
}

/** New values for some columns, or a synchronous function that returns the whole new row. */
export type Update<Row> = Partial<Row> | ((row: Row) => Row)

/** The columns that find a row, and any others that it must have as well. */
export type Lookup<Key, Row> = Key | (Key & Partial<Row>)

/** A table within a transaction. Reads see the transaction's earlier writes. */
export interface TableTx<T extends TableTypes> {
  get(key: Lookup<T['key'] | T['unique'], T['row']>): Promise<T['row'] | undefined>
  /**
   * Reads the matching rows. The transaction runs again if the result changes before the commit.
   */
  find(query?: Query<T['row']>): Promise<Page<T['row']>>
  count(filter?: Filter<T['row']>): Promise<number>
  insert(row: T['input']): Promise<T['row']>
  /** Adds all rows or none. */
  insertMany(rows: readonly T['input'][]): Promise<T['row'][]>
  deleteMany(filter: Deletion<T['row']>): Promise<number>
  upsert(row: T['input']): Promise<T['row']>
  update(key: Lookup<T['key'], T['row']>, change: Update<T['row']>): Promise<T['row']>
  delete(key: Lookup<T['key'], T['row']>): Promise<boolean>
}

/** An open table. Each write changes the row and its index entries atomically. */
export interface Table<T extends TableTypes> {
  /**
   * Reads a row by its primary key or by a unique index. A read by index is always `strong`. Finds
   * nothing if `key` has a further column in which the row differs.
   */
  get(
    key: Lookup<T['key'] | T['unique'], T['row']>,
    options?: ReadOptions
  ): Promise<T['row'] | undefined>
  /**
   * Reads the matching rows as of one moment. If no index fits, rejects with a message that names
   * the one to add.
   * @example
   * const { rows, next } = await db.orders.find({ where: { id: { gt: 5 } }, limit: 20 })
   */
  find(query?: Query<T['row']>, options?: CallOptions): Promise<Page<T['row']>>
  /**
   * The number of matching rows at one moment. It reads only keys if the index and the primary key
   * have all columns of `where`. It reads the rows to look up whole keys or unique values, and to
   * test a column outside the key if some rows lack it or the table has `upgrade`.
   */
  count(filter?: Filter<T['row']>, options?: CallOptions): Promise<number>
  /**
   * Yields the matching rows one by one, each as it is when the scan reaches it. Unlike `find`, it
   * can miss or repeat a row whose indexed values change meanwhile. In a transaction's callback, it
   * yields each row at most once, with the changes that its loop has made.
   */
  scan(query?: Query<T['row']>, options?: CallOptions): AsyncIterableIterator<T['row']>
  /**
   * Yields all matching rows, and again whenever they have changed, until the loop is left.
   *
   * It has one watch per shard that it reads, on the range that `where` selects in the primary key.
   * An `in` with over 64 values does not narrow that range. Queries with the same range share their
   * watches. Once a table has 512 watches, further queries share one watch of all rows, unless the
   * table was opened with `lazy`. Queries without rows share one more watch, which tells them if
   * the table is dropped. With `lazy`, an idle watch polls every 5 s instead of every 2 s, and so
   * leaves a silent node after up to 8 s.
   */
  live(query?: Query<T['row']>, options?: LiveOptions): LiveResults<T['row']>
  /**
   * Resolves with the prefixes that let a visitor read and follow the rows with these values in the
   * leading key columns, and no others. It costs one read.
   *
   * Spread the result into `read` unchanged, so that a large token can name each table and value
   * only once. A grant does not cover a later table of the same name, but the next call does if
   * that has the same key. For a missing table that was opened with `lazy`, it covers no rows and
   * only lets a page wait; a waiting live query calls the `token` function when the table appears.
   * @example
   * await issueToken(issuerToken, { subject: id, read: await db.orders.grant({ owner: id }) })
   */
  grant(columns: Partial<T['key']>, options?: CallOptions): Promise<Grant>
  /** Adds a row. Rejects with `DuplicateError` if its key or a unique value exists. */
  insert(row: T['input'], options?: CallOptions): Promise<T['row']>
  /** Adds all rows or none, in one transaction. */
  insertMany(rows: readonly T['input'][], options?: CallOptions): Promise<T['row'][]>
  /** Adds a row, or replaces the one with the same key. */
  upsert(row: T['input'], options?: CallOptions): Promise<T['row']>
  /**
   * Changes a row, or rejects with `not_found`. If `change` is a function, it is called again after
   * a conflict. Further columns of `key` are conditions, as for `delete`.
   *
   * The whole new row is validated, so the schema must accept its own output. At any depth:
   * - A value that is left unchanged is not transformed again, unless the schema computes it from a
   *   changed one.
   * - A field that the schema strips, such as one that newer code added, stays even if its object
   *   is built anew. To remove it, set it to `undefined`, or `delete` it in the function. An object
   *   that becomes another member of a union keeps none of these fields.
   * - A field that a strict schema rejects makes the update fail, unless its object is replaced,
   *   which removes the field.
   * - An array element that is copied, as with `{ ...item, count: 2 }`, keeps its fields wherever
   *   it moves. One that is built anew inherits those of the element with the same `id` or, without
   *   ids, the same first field. If several elements match, it inherits only from one that agrees
   *   in all the given fields.
   */
  update(
    key: Lookup<T['key'], T['row']>,
    change: Update<T['row']>,
    options?: CallOptions
  ): Promise<T['row']>
  /**
   * Deletes a row, and resolves with whether it existed. Rejects with `ColumnMismatchError` if
   * `key` has a further column in which the row differs.
   */
  delete(key: Lookup<T['key'], T['row']>, options?: CallOptions): Promise<boolean>
  /**
   * Deletes any number of matching rows, each in a transaction of its own, and resolves with their
   * number. A row that has stopped matching meanwhile stays.
   */
  deleteMany(filter: Deletion<T['row']>, options?: CallOptions): Promise<number>
  /** Builds the defined indexes that are not ready. `openTables` does this by default. */
  migrate(options?: CallOptions): Promise<void>
  /** Removes an index and its entries, and resolves with whether it existed. */
  dropIndex(name: string, options?: CallOptions): Promise<boolean>
  /**
   * Applies the definition's `upgrade` and the schema's defaults to all rows, and stores those
   * that change. Resolves with their number.
   */
  rewrite(options?: CallOptions): Promise<number>
}

export type Definitions = Readonly<Record<string, TableDefinition>>

/** The tables within a transaction. */
export type TablesTx<D extends Definitions> = {
  readonly [N in keyof D]: TableTx<NonNullable<D[N]['types']>>
}

/** The result of `openTables`. It is usable until its client is closed. */
export type Tables<D extends Definitions, V = unknown> = {
  readonly [N in keyof D]: Table<NonNullable<D[N]['types']>>
} & {
  /**
   * Runs `run` as a serializable transaction, like `kv.transaction`. `run` may be called several
   * times. Its second argument reads and writes ordinary keys in the same transaction.
   */
  transaction<R>(
    run: (tx: TablesTx<D>, keys: Tx<V>) => Promise<R>,
    options?: CallOptions
  ): Promise<R>
}

/** Options of `openTables`. `timeout` applies to each request. */
export interface OpenOptions extends CallOptions {
  /** All keys of the tables begin with this prefix. Default: `tables/`. */
  prefix?: string | undefined
  /** Whether to create missing tables and indexes. If false, nothing is written. Default: true. */
  migrate?: boolean | undefined
  /**
   * For pages: creates nothing, and needs only granted rows. A table that is missing or not granted
   * is opened when it is used, and a live query waits until it exists. Default: true if the caller
   * may read only a part of the tables.
   */
  lazy?: boolean | undefined
}

/** Options of `live`. */
export interface LiveOptions extends CallOptions {
  /**
   * Each result shows one point in time, and so whole transactions. The cluster must keep a
   * history.
   */
  consistent?: boolean | undefined
}

/** Prefixes and single keys for the option `read` of `issueToken`. */
export type Grant = (Uint8Array | { readonly key: Uint8Array })[]

/** The results of `live`. */
export interface LiveResults<Row> extends AsyncIterableIterator<Row[]> {
  /**
   * For how many ms the query has not heard from one of its partitions, or has been holding back a
   * change. Infinity before the first result, while it starts over after a failure, and at its end.
   */
  readonly staleness: number
}
