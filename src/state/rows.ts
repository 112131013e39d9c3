import { hashItem, type ItemHash, MultisetHash } from './multiset-hash.ts'

/**
 * The ordered bytes a state machine keeps: one partition's window on the overlay and the store
 * below it. Reads see every earlier `set`. Durable later, together with the partition's applied
 * index.
 */
export interface Table {
  /** `key` must not change afterwards. */
  get(key: Uint8Array): Uint8Array | undefined
  /**
   * `value` undefined deletes. Both arrays belong to the table afterwards: never change them.
   * Requires: they are no views of something large and short-lived, such as a frame.
   */
  set(key: Uint8Array, value: Uint8Array | undefined): void
}

/** A row as the table has it. */
export type Row = readonly [key: Uint8Array, value: Uint8Array]

/** What changed since the last flush, of things that stand in rows of their own. */
export class DirtyRows<T> {
  readonly #rowsOf: (item: T) => readonly Row[]
  /** By name, as they are now; undefined: gone. */
  readonly #changed = new Map<string, T | undefined>()
  /** By name, the keys that the table has. */
  readonly #written = new Map<string, readonly Uint8Array[]>()

  constructor(rowsOf: (item: T) => readonly Row[]) {
    this.#rowsOf = rowsOf
  }

  /** The table has `thing` already. */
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

  /** Brings the table up to date. */
  flush(table: Table): void {
    for (const [name, item] of this.#changed) {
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
    this.#changed.clear()
  }
}

export function addRows(hash: MultisetHash, rows: readonly Row[]): void {
  for (const [key, value] of rows) hash.add(hashItem(key, value, 0))
}

/**
 * Things that stand in one row each, and the sum over these rows. Nothing is encoded before the sum
 * or the table is asked for: whatever changes ten times in between is encoded once.
 */
export class HashedRows<T> {
  readonly #rowOf: (item: T) => Row
  /** By name, as they are now; undefined: gone. */
  readonly #changed = new Map<string, T | undefined>()
  /** By name, what stands in the sum. */
  readonly #hashed = new Map<string, { readonly key: Uint8Array; readonly hash: ItemHash }>()
  /** In the sum, and not yet in the table. */
  readonly #unwritten = new Map<string, readonly [Uint8Array, Uint8Array | undefined]>()
  readonly #hash = new MultisetHash()

  constructor(rowOf: (item: T) => Row) {
    this.#rowOf = rowOf
  }

  /** The table has this row already. */
  markStored(name: string, row: Row): void {
    this.#addToHash(name, row)
  }

  markChanged(name: string, item: T | undefined): void {
    this.#changed.set(name, item)
  }

  /** The sum over all rows. */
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

  /** Brings the table up to date. */
  flush(table: Table): void {
    this.hash()
    for (const [key, value] of this.#unwritten.values()) table.set(key, value)
    this.#unwritten.clear()
  }

  #addToHash(name: string, [key, value]: Row): void {
    const hash = hashItem(key, value, 0)
    this.#hashed.set(name, { key, hash })
    this.#hash.add(hash)
  }
}
