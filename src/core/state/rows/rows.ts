import type { Slab } from '../../../base/protocol/encoding/slab.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { hashItem, type ItemHash, MultisetHash } from './multiset-hash.ts'
import type { Quarantine } from './quarantine.ts'

/** A `copy` is the whole record, a placeholder (lost-record.ts), or a head (unread-record.ts). */
export type RecordPart = 'whole' | 'head' | 'copy'

/**
 * One group's rows in the write-back cache and the store below it. Reads see every earlier `set`.
 * Writes become durable at the next flush, atomically with the applied index.
 */
export interface Table {
  readonly quarantine?: Quarantine | undefined
  /**
   * The table may keep `key`, so the caller must not modify it afterwards. A caller that needs only
   * the `head` of a row must not use its value, which may be incomplete. The head of a key record
   * has all other fields, and that of any other row its first VALUE_HEAD_BYTES. A scan
   * passes `scanSlab` for the rows that are not in memory, which are then rarely cached.
   */
  get(key: Uint8Array, part?: RecordPart, scanSlab?: Slab): Uint8Array | undefined
  /**
   * An undefined `value` deletes the row. The table keeps both arrays, so they must not be modified
   * later, and must not be views into a large buffer such as a frame.
   */
  set(key: Uint8Array, value: Uint8Array | undefined): void
  /** The length of a row, or 0, for an estimate. */
  lengthOf?(key: Uint8Array): number
  /** Puts the record that was just `set` in quarantine, because it is only a placeholder. */
  onLost?(key: Uint8Array, placeholder: Uint8Array): void
}

/** A row that is about to be read. */
export interface UsedRow {
  readonly group: GroupId
  readonly key: Uint8Array
  readonly part: RecordPart
  /** A row without which this one is not stored. The rows of one owner share this array. */
  readonly owner?: Uint8Array | undefined
}

export type Row = readonly [key: Uint8Array, value: Uint8Array]

/**
 * Remembers which immutable items have their rows in the table. An item that comes and goes between
 * two flushes, as most do, costs nothing.
 */
export class StoredRows<T> {
  readonly #rowsOf: (item: T) => readonly Row[]
  readonly #rowKeys = new Map<T, readonly Uint8Array[]>()

  constructor(rowsOf: (item: T) => readonly Row[]) {
    this.#rowsOf = rowsOf
  }

  markStored(item: T, rows = this.#rowsOf(item)): void {
    this.#rowKeys.set(
      item,
      rows.map(([key]) => key)
    )
  }

  /** Leaves the table with the rows of `items`. Deletes come first, since a row key can recur. */
  flush(table: Table, items: readonly T[]): void {
    const current = new Set(items)
    for (const [item, keys] of this.#rowKeys) {
      if (current.has(item)) continue
      for (const key of keys) table.set(key, undefined)
      this.#rowKeys.delete(item)
    }
    for (const item of items) {
      if (this.#rowKeys.has(item)) continue
      const rows = this.#rowsOf(item)
      for (const [key, value] of rows) table.set(key, value)
      this.markStored(item, rows)
    }
  }
}

export function addRows(hash: MultisetHash, rows: readonly Row[]): void {
  for (const [key, value] of rows) hash.add(hashItem(key, value, 0))
}

/**
 * Tracks items with one row each, and the hash of those rows. An item is encoded only when the hash
 * or a flush needs it, however often it changed before.
 */
export class HashedRows<T> {
  readonly #rowOf: (item: T) => Row
  /** An undefined value marks a deleted item. */
  readonly #changed = new Map<string, T | undefined>()
  /** Each item's current contribution to the hash. */
  readonly #hashed = new Map<string, { readonly key: Uint8Array; readonly hash: ItemHash }>()
  /** Rows that are in the hash but not yet in the table. */
  readonly #unwritten = new Map<string, readonly [Uint8Array, Uint8Array | undefined]>()
  readonly #hash = new MultisetHash()

  constructor(rowOf: (item: T) => Row) {
    this.#rowOf = rowOf
  }

  markStored(name: string, row: Row): void {
    this.#addToHash(name, row)
  }

  markChanged(name: string, item: T | undefined): void {
    this.#changed.set(name, item)
  }

  hash(): MultisetHash {
    for (const [name, item] of this.#changed) {
      const before = this.#hashed.get(name)
      if (before !== undefined) {
        this.#hash.remove(before.hash)
        this.#hashed.delete(name)
        this.#unwritten.set(name, [before.key, undefined])
      }
      if (item === undefined) continue
      const row = this.#rowOf(item)
      this.#addToHash(name, row)
      this.#unwritten.set(name, row)
    }
    this.#changed.clear()
    return this.#hash
  }

  flush(table: Table): void {
    this.hash()
    for (const [key, value] of this.#unwritten.values()) table.set(key, value)
    this.#unwritten.clear()
  }

  #addToHash(name: string, [key, value]: Row): void {
    const hash = hashItem(key, value, 0)
    // The key is copied, because it outlives the rest of its block of a slab.
    this.#hashed.set(name, { key: new Uint8Array(key), hash })
    this.#hash.add(hash)
  }
}
