import { TransientMap } from '../../base/platform/transient-map.ts'
import { hashItem, type ItemHash, MultisetHash } from './multiset-hash.ts'

/**
 * One group's rows in the write-back cache and the store below it. Reads see every earlier `set`.
 * Writes become durable at the next flush, atomically with the applied index.
 */
export interface Table {
  /** The table may keep `key`, so the caller must not modify it afterwards. */
  get(key: Uint8Array): Uint8Array | undefined
  /**
   * An undefined `value` deletes the row. The table keeps both arrays, so they must not be modified
   * later, and must not be views into a large buffer such as a frame.
   */
  set(key: Uint8Array, value: Uint8Array | undefined): void
}

export type Row = readonly [key: Uint8Array, value: Uint8Array]

/** Tracks items that changed since the last flush, and encodes their rows only at the flush. */
export class DirtyRows<T> {
  readonly #rowsOf: (item: T) => readonly Row[]
  /** An undefined value marks a deleted item. */
  #changed = new TransientMap<string, T | undefined>()
  /** The row keys that the table currently has for each item. */
  readonly #written = new Map<string, readonly Uint8Array[]>()

  constructor(rowsOf: (item: T) => readonly Row[]) {
    this.#rowsOf = rowsOf
  }

  markStored(name: string, item: T): void {
    this.#written.set(
      name,
      this.#rowsOf(item).map(([key]) => key)
    )
  }

  markChanged(name: string, item: T | undefined): void {
    if (item === undefined && !this.#written.has(name)) this.#changed.delete(name)
    else this.#changed.set(name, item)
  }

  flush(table: Table): void {
    for (const name of this.#changed.keys()) {
      const item = this.#changed.get(name)
      for (const key of this.#written.get(name) ?? []) table.set(key, undefined)
      this.#written.delete(name)
      if (item === undefined) continue
      const rows = this.#rowsOf(item)
      for (const [key, value] of rows) table.set(key, value)
      this.#written.set(
        name,
        rows.map(([key]) => key)
      )
    }
    this.#changed = new TransientMap()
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
