import { hashItem, type ItemHash, Multiset } from './multiset-hash.ts'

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
export class UnwrittenRows<T> {
  readonly #rowsOf: (thing: T) => readonly Row[]
  /** By name, as they are now; undefined: gone. */
  readonly #changed = new Map<string, T | undefined>()
  /** By name, the keys that the table has. */
  readonly #written = new Map<string, readonly Uint8Array[]>()

  constructor(rowsOf: (thing: T) => readonly Row[]) {
    this.#rowsOf = rowsOf
  }

  /** The table has `thing` already. */
  written(name: string, thing: T): void {
    this.#written.set(
      name,
      this.#rowsOf(thing).map(([key]) => key)
    )
  }

  changed(name: string, thing: T | undefined): void {
    if (thing === undefined && !this.#written.has(name)) this.#changed.delete(name)
    else this.#changed.set(name, thing)
  }

  /** Brings the table up to date. */
  flush(table: Table): void {
    for (const [name, thing] of this.#changed) {
      for (const key of this.#written.get(name) ?? []) table.set(key, undefined)
      this.#written.delete(name)
      if (thing === undefined) continue
      const rows = this.#rowsOf(thing)
      for (const [key, value] of rows) table.set(key, value)
      this.#written.set(
        name,
        rows.map(([key]) => key)
      )
    }
    this.#changed.clear()
  }
}

export function addRows(hash: Multiset, rows: readonly Row[]): void {
  for (const [key, value] of rows) hash.add(hashItem(key, value, 0))
}

/**
 * Things that stand in one row each, and the sum over these rows. Nothing is encoded before the sum
 * or the table is asked for: whatever changes ten times in between is encoded once.
 */
export class CountedRows<T> {
  readonly #rowOf: (thing: T) => Row
  /** By name, as they are now; undefined: gone. */
  readonly #changed = new Map<string, T | undefined>()
  /** By name, what stands in the sum. */
  readonly #counted = new Map<string, { readonly key: Uint8Array; readonly hash: ItemHash }>()
  /** In the sum, and not yet in the table. */
  readonly #unwritten = new Map<string, readonly [Uint8Array, Uint8Array | undefined]>()
  readonly #hash = new Multiset()

  constructor(rowOf: (thing: T) => Row) {
    this.#rowOf = rowOf
  }

  /** The table has this row already. */
  written(name: string, row: Row): void {
    this.#count(name, row)
  }

  changed(name: string, thing: T | undefined): void {
    this.#changed.set(name, thing)
  }

  /** The sum over all rows. */
  hash(): Multiset {
    for (const [name, thing] of this.#changed) {
      const before = this.#counted.get(name)
      if (before !== undefined) {
        this.#hash.remove(before.hash)
        this.#counted.delete(name)
        this.#unwritten.set(name, [before.key, undefined])
      }
      if (thing === undefined) continue
      const row = this.#rowOf(thing)
      this.#count(name, row)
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

  #count(name: string, [key, value]: Row): void {
    const hash = hashItem(key, value, 0)
    this.#counted.set(name, { key, hash })
    this.#hash.add(hash)
  }
}
