import { shardOfValues } from '../../base/protocol/access/table-shards.ts'
import { concatBytes, equalBytes, utf8 } from '../../base/protocol/bytes.ts'
import { errorOf, type Failure, failure, invalid } from '../../base/protocol/errors.ts'
import { encodeTuple, encodeValue, ORDERED_TYPES, splitTuple } from '../../client/codecs/tuple.ts'
import type { Descriptor, Index } from './catalogue.ts'
import {
  cellOf,
  cellsOf,
  describeCell,
  describeColumns,
  describeNames,
  isMissing,
  isObject,
  type Row
} from './row.ts'

/** Where a row is stored. */
export interface Address {
  readonly shard: number
  /** The encoded primary key. */
  readonly id: Uint8Array
  readonly key: Uint8Array
}

/** The keys that one row has in one index. */
export interface IndexKeys {
  readonly entry: Uint8Array
  /** The key that reserves a unique value for the row. It stores the row's encoded primary key. */
  readonly claim: Uint8Array | undefined
}

/** The value of every index entry. */
export const EMPTY: Uint8Array = new Uint8Array(0)

// Size limits for the encoded primary key and indexed values. The key of an index entry must fit
// both, plus its prefixes.
export const ID_BYTES_MAX = 1_024
const INDEXED_BYTES_MAX = 2_048

/**
 * Builds the keys of a table. These are all keys below the prefix of a store:
 *
 *   .layer                        the name and format of the layer
 *   c/TABLE                       the catalogue entry, as JSON
 *   v/TABLE/{SHARD}               the catalogue version that writers of the shard must have
 *   v/TABLE/{TABLE.0}dropped      the tombstone, if a table of this name was ever dropped
 *   r/TABLE/{SHARD}KEY            a row
 *   i/TABLE/ID/{SHARD}VALUES KEY  an index entry, without a value
 *   i/TABLE/ID/u{SHARD}VALUES     the key of the row with this unique value
 *   i/TABLE/ID/b{SHARD}           the checkpoint of the index's build
 *
 * Column values always come after the `{tag}`, so braces within them cannot select the partition.
 * Compact grants in tokens depend on this layout; see `prefixesOf`.
 */
export class Layout {
  readonly shards: readonly number[]
  readonly rowPrefixes: readonly Uint8Array[]
  readonly #table: string
  readonly #shape: Pick<Descriptor, 'key' | 'shardBy' | 'tags'>
  readonly #tags: readonly Uint8Array[]
  readonly #indexPrefixes = new Map<number, Uint8Array>()

  constructor(table: string, shape: Descriptor) {
    this.#table = table
    this.#shape = shape
    this.shards = [...shape.tags.keys()]
    this.#tags = shape.tags.map((tag) => utf8(`{${tag}}`))
    this.rowPrefixes = this.#tags.map((tag) => concatBytes([utf8(this.allRows), tag]))
  }

  /** The prefix of the rows of all shards. */
  get allRows(): string {
    return `r/${this.#table}/`
  }

  /** The prefix of the versions of all shards. */
  get allVersions(): string {
    return `v/${this.#table}/`
  }

  rowPrefix(shard: number): Uint8Array {
    return this.rowPrefixes[shard] as Uint8Array
  }

  versionKey(shard: number): string {
    return `${this.allVersions}{${this.#shape.tags[shard]}}`
  }

  /** The prefix of everything that belongs to an index. */
  indexPrefix({ id }: Index): Uint8Array {
    const prefix = this.#indexPrefixes.get(id) ?? utf8(`i/${this.#table}/${id}/`)
    this.#indexPrefixes.set(id, prefix)
    return prefix
  }

  entryPrefix(index: Index, shard: number): Uint8Array {
    return concatBytes([this.indexPrefix(index), this.#tags[shard] as Uint8Array])
  }

  checkpointKey({ id }: Index, shard: number): string {
    return `i/${this.#table}/${id}/b{${this.#shape.tags[shard]}}`
  }

  /**
   * The key that reserves `values` in a unique index. If `values` determine the row's shard, the
   * key is stored in that shard, so a write needs only one partition. Otherwise the whole key is
   * hashed.
   */
  claimKey(index: Index, values: Uint8Array): Uint8Array {
    const parts = splitTuple(values)
    const shard = this.shardOf((column) => parts[index.on.indexOf(column)])
    const tag = shard === undefined ? '' : this.#shape.tags[shard]
    return concatBytes([this.indexPrefix(index), utf8(`u{${tag}}`), values])
  }

  /** Returns undefined if the shard depends on a column whose encoded value is not known. */
  shardOf(encoded: (column: string) => Uint8Array | undefined): number | undefined {
    if (this.shards.length === 1) return 0
    const parts = this.#shape.shardBy.map(encoded)
    if (!parts.every((part) => part !== undefined)) return undefined
    return shardOfValues(parts, this.shards.length)
  }

  /** Undefined for a key of an earlier or later table of the same name. */
  shardOfKey(key: Uint8Array): number | undefined {
    const tag = key.subarray(key.indexOf(0x7b), key.indexOf(0x7d) + 1)
    const shard = this.#tags.findIndex((own) => equalBytes(own, tag))
    return shard < 0 ? undefined : shard
  }

  /** The shards that may have rows with these values. */
  shardsOf(encoded: (column: string) => Uint8Array | undefined): readonly number[] {
    const shard = this.shardOf(encoded)
    return shard === undefined ? this.shards : [shard]
  }

  /** Throws unless `row` has valid values in all key columns. */
  addressOf(row: unknown): Address {
    const { key } = this.#shape
    if (!isObject(row)) {
      throw invalid(
        `a key of the table ${this.#table} must be an object with ${describeNames(key)}, not ` +
          describeCell(row)
      )
    }
    const id = concatBytes(key.map((column) => this.encodeKeyColumn(row, column)))
    if (id.length <= ID_BYTES_MAX) return this.addressOfId(id)
    const message = `the primary key has ${id.length} bytes; the maximum is ${ID_BYTES_MAX}`
    throw errorOf(failure('too_large', message))
  }

  addressOfId(id: Uint8Array): Address {
    const parts = splitTuple(id)
    const shard = this.shardOf((column) => parts[this.#shape.key.indexOf(column)]) as number
    return { shard, id, key: concatBytes([this.rowPrefix(shard), id]) }
  }

  /** Returns a failure if the index cannot hold the row's values. */
  indexKeys(index: Index, { shard, id }: Address, row: Row): IndexKeys | Failure {
    const cells = cellsOf(row, index.on)
    const values = encodeTuple(cells)
    if (values === undefined || values.length > INDEXED_BYTES_MAX) {
      return this.#notIndexable(index, row, values)
    }
    const isClaimed = index.unique && !cells.some(isMissing)
    return {
      entry: concatBytes([this.entryPrefix(index, shard), values, id]),
      claim: isClaimed ? this.claimKey(index, values) : undefined
    }
  }

  /** Like `indexKeys`, but undefined if there is no row, or if the index cannot hold the row. */
  heldKeys(index: Index, address: Address, row: Row | undefined): IndexKeys | undefined {
    const keys = row && this.indexKeys(index, address, row)
    return keys === undefined || 'code' in keys ? undefined : keys
  }

  #notIndexable({ name, on }: Index, row: Row, values: Uint8Array | undefined): Failure {
    const problem =
      `the index ${name} of the table ${this.#table} cannot hold ${describeColumns(row, on)} of ` +
      `the row ${describeColumns(row, this.#shape.key)}`
    if (values === undefined) {
      return failure('invalid_argument', `${problem}: each value must be ${ORDERED_TYPES}`)
    }
    const size = `the values have ${values.length} bytes; the maximum is ${INDEXED_BYTES_MAX}`
    return failure('too_large', `${problem}: ${size}`)
  }

  encodeKeyColumn(row: Row, column: string): Uint8Array {
    const value = cellOf(row, column)
    const encoded = isMissing(value) ? undefined : encodeValue(value)
    if (encoded !== undefined) return encoded
    throw invalid(
      `the key column ${column} of the table ${this.#table} must be ${ORDERED_TYPES}, not ` +
        describeCell(value)
    )
  }
}

/** Returns the column values in the key of a row or index entry. */
export const tupleOfKey = (key: Uint8Array): Uint8Array => key.subarray(key.indexOf(0x7d) + 1)
