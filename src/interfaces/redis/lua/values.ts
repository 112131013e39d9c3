import { execution } from './execution.ts'
import { inKeyOrder } from './key-order.ts'

/**
 * `undefined` is nil, and `null` is the only userdata, `cjson.null`. Each character of a string is
 * one byte.
 */
export type Value = undefined | null | boolean | number | string | Table | LuaFunction

/** A function returns a single value directly, and any other number of values as an array. */
export type Results = Value | readonly Value[]
export type LuaFunction = (...args: Value[]) => Results

export const NO_VALUES: readonly Value[] = []
/** The longest list of arguments or results, as in the reference implementation. */
export const VALUES_MAX = 8_000

/**
 * The script's limits are checked at each lookup of a longer key. V8 does not hash very long
 * strings, so one lookup may compare such a key with all others.
 */
const LONG_KEY_BYTES = 1_024

/** Up to this many keys, comparing each one is faster than creating a Map. */
const LINEAR_KEYS_MAX = 8

/**
 * `next` visits up to this many keys in key order. Sorting more would make it too slow to ask
 * whether a growing table is empty.
 */
const SORTED_KEYS_MAX = 64

/** An error that `pcall` can catch. Lua allows any value as an error. */
export class LuaError extends Error {
  override readonly name = 'LuaError'
  readonly value: Value
  readonly line = execution.line

  constructor(value: Value) {
    super(typeof value === 'string' ? value : 'error in a Lua script')
    this.value = value
  }
}

export function raise(message: string): never {
  throw new LuaError(execution.position() + message)
}

/** Converts a stack overflow into a Lua error, and rethrows errors that Lua must not catch. */
export function asLuaError(error: unknown): LuaError {
  if (error instanceof LuaError) return error
  const { name, message } = error as Error
  if (name !== 'RangeError' || !message.includes('call stack')) throw error
  return new LuaError(`${execution.position()}stack overflow`)
}

export function typeName(value: Value): string {
  if (value === undefined) return 'nil'
  if (value === null) return 'userdata'
  return value instanceof Table ? 'table' : typeof value
}

export function isTruthy(value: Value): boolean {
  return value !== undefined && value !== false
}

export function first(results: Results): Value {
  return Array.isArray(results) ? results[0] : (results as Value)
}

export function all(results: Results): readonly Value[] {
  if (!Array.isArray(results)) return [results as Value]
  if (results.length > VALUES_MAX) raise('stack overflow')
  execution.charge(results.length)
  return results
}

/** A Lua table. Its methods ignore the metatable. */
export class Table {
  /** The values of the keys 1 to n. The last one is not nil, and the key n + 1 is absent. */
  readonly list: Value[]
  metatable: Table | undefined
  #isReadonly = false
  #hash: HashPart | undefined

  /** The table takes ownership of `list`. */
  constructor(list: Value[] = []) {
    this.list = list
    this.#trim()
  }

  static of(fields: Readonly<Record<string, Value>>): Table {
    const table = new Table()
    for (const name in fields) table.set(name, fields[name])
    return table
  }

  get size(): number {
    let size = this.#hash?.size ?? 0
    for (const value of this.list) if (value !== undefined) size++
    return size
  }

  get(key: Value): Value {
    return isIndex(key, this.list.length) ? this.list[(key as number) - 1] : this.#hash?.get(key)
  }

  set(key: Value, value: Value): void {
    this.checkWritable()
    const { list } = this
    if (isIndex(key, list.length)) {
      list[(key as number) - 1] = value
      if (value === undefined) this.#trim()
    } else if (key === list.length + 1 && value !== undefined) {
      this.#append(value)
    } else {
      if (key === undefined) raise('table index is nil')
      if (Number.isNaN(key)) raise('table index is NaN')
      this.#hash ??= new HashPart()
      this.#hash.set(key, value)
    }
  }

  /** Returns the entry after `key`. Entries may be changed or removed during a traversal. */
  next(key: Value): readonly [Value, Value] | undefined {
    const { list } = this
    if (this.#hash?.hasSlot(key)) return this.#hash.after(key)
    if (key !== undefined && !isIndex(key, Number.MAX_SAFE_INTEGER)) raise("invalid key to 'next'")
    for (let at = (key ?? 0) as number; at < list.length; at++) {
      execution.charge(1)
      if (list[at] !== undefined) return [at + 1, list[at]]
    }
    return this.#hash?.after(undefined)
  }

  /** Yields the list, and then the other entries in key order. */
  *entries(): Generator<readonly [Value, Value]> {
    const { list } = this
    for (let at = 0; at < list.length; at++) {
      execution.charge(1)
      if (list[at] !== undefined) yield [at + 1, list[at]]
    }
    yield* this.#hash?.sorted() ?? []
  }

  /** Makes the table read-only, so that scripts can share it. */
  freeze(): this {
    this.#isReadonly = true
    return this
  }

  checkWritable(): void {
    if (this.#isReadonly) raise('Attempt to modify a readonly table')
  }

  #append(value: Value): void {
    const { list } = this
    this.#hash?.take(list.length + 1)
    for (let next = value; next !== undefined; next = this.#hash?.take(list.length + 1)) {
      list.push(next)
    }
  }

  #trim(): void {
    const { list } = this
    while (list.length > 0 && list[list.length - 1] === undefined) list.pop()
  }
}

function isIndex(key: Value, length: number): boolean {
  return typeof key === 'number' && key >= 1 && key <= length && Number.isInteger(key)
}

/** The entries outside the list. A removed key keeps its slot, so that a traversal can continue. */
class HashPart {
  /** The position of each key in `#entries`. A small table has none, and is searched linearly. */
  #slots: Map<Value, number> | undefined
  /** Keys and values alternate. The key is undefined after `take`. */
  #entries: Value[] = []
  size = 0
  #lastSlot = 0
  /** False once a key has been added, which also ends all traversals. */
  #isSorted = false

  get(key: Value): Value {
    const slot = this.#slotOf(key)
    return slot === undefined ? undefined : this.#entries[slot + 1]
  }

  set(key: Value, value: Value): void {
    const slot = this.#slotOf(key)
    if (slot !== undefined) {
      if (this.#entries[slot + 1] !== undefined) this.size--
      this.#entries[slot + 1] = value
    } else if (value !== undefined) {
      if (this.#entries.length > 4 * this.size + 16) this.#compact()
      this.#add(key, value)
    }
    if (value !== undefined) this.size++
  }

  /** Removes a key together with its slot, and returns its value. */
  take(key: number): Value {
    execution.charge(1)
    const slot = this.#slotOf(key)
    if (slot === undefined) return undefined
    const value = this.#entries[slot + 1]
    this.set(key, undefined)
    this.#entries[slot] = undefined
    this.#slots?.delete(key)
    return value
  }

  hasSlot(key: Value): boolean {
    return this.#traversalSlot(key) !== undefined
  }

  sorted(): readonly (readonly [Value, Value])[] {
    const entries = this.#entries
    const present: (readonly [Value, Value])[] = []
    for (let slot = 0; slot < entries.length; slot += 2)
      if (entries[slot + 1] !== undefined) present.push([entries[slot], entries[slot + 1]])
    execution.charge(entries.length)
    return present.length > 1 ? inKeyOrder(present) : present
  }

  after(key: Value): readonly [Value, Value] | undefined {
    if (key === undefined && !this.#isSorted && this.#entries.length <= 2 * SORTED_KEYS_MAX) {
      this.#rebuild(this.sorted())
      this.#isSorted = true
    }
    const entries = this.#entries
    for (let slot = (this.#traversalSlot(key) ?? -2) + 2; slot < entries.length; slot += 2) {
      execution.charge(1)
      if (entries[slot + 1] === undefined) continue
      this.#lastSlot = slot
      return [entries[slot], entries[slot + 1]]
    }
    return undefined
  }

  /**
   * Like `#slotOf`, but first tries the entry returned last, where a traversal nearly always
   * continues.
   */
  #traversalSlot(key: Value): number | undefined {
    const isShortText = typeof key === 'string' && key.length <= LONG_KEY_BYTES
    return isShortText && this.#entries[this.#lastSlot] === key ? this.#lastSlot : this.#slotOf(key)
  }

  #slotOf(key: Value): number | undefined {
    if (typeof key === 'string' && key.length > LONG_KEY_BYTES) execution.check()
    if (this.#slots !== undefined) return this.#slots.get(key)
    if (key === undefined) return undefined
    const entries = this.#entries
    for (let slot = 0; slot < entries.length; slot += 2) if (entries[slot] === key) return slot
    return undefined
  }

  #add(key: Value, value: Value): void {
    const entries = this.#entries
    this.#isSorted = false
    this.#slots?.set(key, entries.length)
    entries.push(key, value)
    if (this.#slots !== undefined || entries.length <= 2 * LINEAR_KEYS_MAX) return
    this.#slots = new Map()
    for (let slot = 0; slot < entries.length; slot += 2) {
      if (entries[slot] !== undefined) this.#slots.set(entries[slot], slot)
    }
  }

  #rebuild(entries: readonly (readonly [Value, Value])[]): void {
    this.#entries = []
    this.#slots = undefined
    for (const [key, value] of entries) this.#add(key, value)
  }

  #compact(): void {
    const old = this.#entries
    this.#entries = []
    this.#slots = undefined
    for (let slot = 0; slot < old.length; slot += 2) {
      execution.charge(1)
      if (old[slot + 1] !== undefined) this.#add(old[slot], old[slot + 1])
    }
  }
}
