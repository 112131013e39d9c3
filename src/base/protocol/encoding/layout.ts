import { assert } from '../../platform/assert.ts'
import { ByteReader, ByteWriter, Malformed } from '../bytes.ts'

// A format is declared once, as a layout. Its writer, reader, size and type follow from that
// (docs/contributing/wire-format.md). This file has single values and lists; see also `struct` and
// `union`.

/** The functions from which `layout` makes a Layout. */
export interface Coding<T> {
  /** At least the encoded size. It is a number if the value does not matter. */
  readonly size: number | ((value: T) => number)
  readonly write: (writer: ByteWriter, value: T) => void
  /** Throws Malformed. Byte strings in the result are views into the input. */
  readonly read: (reader: ByteReader) => T
}

export interface Layout<T, AllFields = Complete<T>> extends Coding<T> {
  readonly size: (value: T) => number
  /** The size, if it is the same for all values. */
  readonly fixedSize: number | undefined
  readonly encode: (value: T) => Uint8Array
  /** Like `read`, for an input that must end with the value. */
  readonly decode: (bytes: Uint8Array) => T
  /** Never set. It makes the compiler reject a layout that lacks an optional field of T. */
  readonly complete?: AllFields
}

/** Unless it is exported, declaration files spell it out, and checking them never ends. */
export type Complete<T> = T extends
  | Uint8Array
  | ReadonlyMap<unknown, unknown>
  | ReadonlySet<unknown>
  ? unknown
  : // Unlike a mapped array, this is expanded only on demand, so T may contain lists of itself.
    T extends readonly (infer Item)[]
    ? readonly Complete<Item>[]
    : { [Name in keyof T]-?: Complete<Exclude<T[Name], undefined>> }

/** The type of the values of a layout. */
export type ValueOf<L> = L extends { readonly read: (...args: never) => infer T } ? T : never

/** The message for Malformed, if there is a problem. */
export type Problem = string | false | undefined

export function reject(problem: Problem): void {
  if (problem) throw new Malformed(problem)
}

const VARINT_BYTES_MAX = 8

/** Makes a layout from functions that are written by hand. */
export function layout<T>({ size, write, read }: Coding<T>): Layout<T> {
  const sizeOf = typeof size === 'number' ? () => size : size
  return {
    size: sizeOf,
    fixedSize: typeof size === 'number' ? size : undefined,
    write,
    read,
    encode(value) {
      const writer = new ByteWriter(sizeOf(value))
      write(writer, value)
      return writer.finish()
    },
    decode(input) {
      const reader = new ByteReader(input)
      const value = read(reader)
      reader.end()
      return value
    }
  }
}

export const u8 = layout<number>({ size: 1, write: (w, n) => w.u8(n), read: (r) => r.u8() })
export const u32 = layout<number>({ size: 4, write: (w, n) => w.u32(n), read: (r) => r.u32() })
export const f64 = layout<number>({ size: 8, write: (w, n) => w.f64(n), read: (r) => r.f64() })

export const varint = layout<number>({
  size: VARINT_BYTES_MAX,
  write: (writer, value) => writer.varint(value),
  read: (reader) => reader.varint()
})

/** A varint for any number; see `toFigure`. */
export const figure = layout<number>({
  size: VARINT_BYTES_MAX,
  write: (writer, value) => writer.figure(value),
  read: varint.read
})

export const signed = layout<number>({
  size: 1 + VARINT_BYTES_MAX,
  write: (writer, value) => writer.signed(value),
  read: (reader) => reader.signed()
})

export const boolean = layout<boolean>({
  size: 1,
  write: (writer, value) => writer.u8(value ? 1 : 0),
  read: (reader) => reader.boolean()
})

/** The bytes up to the end of the input. */
export const rest = layout<Uint8Array>({
  size: ({ length }) => length,
  write: (writer, value) => writer.raw(value),
  read: (reader) => reader.raw(reader.remaining)
})

/** A varint of at most `max`. */
export const count = (max: number): Layout<number> =>
  layout({ size: VARINT_BYTES_MAX, write: varint.write, read: (reader) => reader.count(max) })

/** The length of a list that only the size of the input limits. */
export const anyCount = layout<number>({
  size: VARINT_BYTES_MAX,
  write: (writer, value) => writer.varint(value),
  read: (reader) => reader.count(reader.remaining)
})

/** Bytes after their length. */
export const bytes = (lengthMax?: number): Layout<Uint8Array> =>
  layout({
    size: ({ length }) => VARINT_BYTES_MAX + length,
    write: (writer, value) => writer.bytes(value),
    read: (reader) => reader.bytes(lengthMax)
  })

/** UTF-8 after its length. */
export const text = (bytesMax?: number): Layout<string> =>
  layout({
    size: ({ length }) => VARINT_BYTES_MAX + 3 * length,
    write: (writer, value) => writer.text(value),
    read: (reader) => reader.text(bytesMax)
  })

/** Exactly `length` bytes. */
export const raw = (length: number): Layout<Uint8Array> =>
  layout({
    size: length,
    write(writer, value) {
      assert(value.length === length, `a field has ${value.length} bytes; expected ${length}`)
      writer.raw(value)
    },
    read: (reader) => reader.raw(length)
  })

/** Takes no bytes, and is always read as `value`. */
export const constant = <const T>(value: T): Layout<T> =>
  layout({ size: 0, write: () => {}, read: () => value })

/** One of `values`, as a byte with its index. So never reorder them. */
export const choice = <const T>(values: readonly T[], unknown: string): Layout<T> =>
  converted(
    checked(u8, (index) => index >= values.length && unknown),
    (index) => values[index] as T,
    (value) => values.indexOf(value)
  )

/** Rejects a value that has a problem, when it is read. */
export const checked = <T>(inner: Layout<T>, problemOf: (value: T) => Problem): Layout<T> =>
  layout({
    size: inner.fixedSize ?? inner.size,
    write: inner.write,
    read(reader) {
      const value = inner.read(reader)
      reject(problemOf(value))
      return value
    }
  })

/** Checks that a number is from `min` to `max`. */
export const within = (
  number: Layout<number>,
  [min, max]: readonly [number, number],
  problemOf: (value: number) => string
): Layout<number> => checked(number, (value) => (value < min || value > max) && problemOf(value))

/** A value that is stored in another form. `fromStored` may throw Malformed. */
export const converted = <Stored, T>(
  stored: Layout<Stored>,
  fromStored: (stored: Stored) => T,
  toStored: (value: T) => NoInfer<Stored>
): Layout<T> =>
  layout({
    size: stored.fixedSize ?? ((value) => stored.size(toStored(value))),
    write: (writer, value) => stored.write(writer, toStored(value)),
    read: (reader) => fromStored(stored.read(reader))
  })

/** Reads a copy instead of a view, which would keep the whole input in memory. */
export const copied = (inner: Layout<Uint8Array>): Layout<Uint8Array> =>
  layout<Uint8Array>({ ...inner, read: (reader) => new Uint8Array(inner.read(reader)) })

/** Ignores any bytes after the value, so that a later version can append fields. */
export const extensible = <T>(inner: Layout<T>): Layout<T> => ({
  ...inner,
  decode: (input) => inner.read(new ByteReader(input))
})

/** The byte 0 for undefined, or else 1 and the value. */
export const maybe = <T>(inner: Layout<T>): Layout<T | undefined> =>
  layout({
    size: (value) => (value === undefined ? 1 : 1 + inner.size(value)),
    write: (writer, value) =>
      value === undefined ? writer.u8(0) : inner.write(writer.u8(1), value),
    read: (reader) => (reader.boolean() ? inner.read(reader) : undefined)
  })

/** Items after their number. `length` is the highest number, or else the layout of the number. */
export function list<T>(length: number | Layout<number>, item: Layout<T>): Layout<readonly T[]> {
  const head = typeof length === 'number' ? count(length) : length
  return layout({
    size: (items) => VARINT_BYTES_MAX + sizeOfAll(item, items),
    write(writer, items) {
      head.write(writer, items.length)
      for (const one of items) item.write(writer, one)
    },
    read: (reader) => reader.items(head.read(reader), item.read)
  })
}

/** Items up to the end of the input. */
export const listToEnd = <T>(item: Layout<T>): Layout<readonly T[]> =>
  layout({
    size: (items) => sizeOfAll(item, items),
    write(writer, items) {
      for (const one of items) item.write(writer, one)
    },
    read(reader) {
      const items: T[] = []
      while (reader.remaining > 0) items.push(item.read(reader))
      return items
    }
  })

export const pair = <A, B>(first: Layout<A>, second: Layout<B>): Layout<readonly [A, B]> =>
  layout({
    size: (both) => first.size(both[0]) + second.size(both[1]),
    write(writer, both) {
      first.write(writer, both[0])
      second.write(writer, both[1])
    },
    read: (reader) => [first.read(reader), second.read(reader)]
  })

/** A list of keys with their values. */
export const mapOf = <K, V>(
  length: number | Layout<number>,
  key: Layout<K>,
  value: Layout<V>
): Layout<ReadonlyMap<K, V>> =>
  converted(
    list(length, pair(key, value)),
    (entries): ReadonlyMap<K, V> => new Map(entries),
    (map) => [...map]
  )

function sizeOfAll<T>({ size, fixedSize }: Layout<T>, items: readonly T[]): number {
  if (fixedSize !== undefined) return fixedSize * items.length
  let sum = 0
  for (const item of items) sum += size(item)
  return sum
}
