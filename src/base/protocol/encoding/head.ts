import { Malformed } from '../bytes.ts'
import { encodeFrame } from '../links/frame.ts'
import type { ValueOf } from './layout.ts'
import { asArray, asBoolean, asChoice, asInteger, asPeerId, asText, asTuple } from './msgpack.ts'

// The head of a frame is a msgpack array. These declare its elements, as layouts declare bytes.

/** A value that takes `width` consecutive elements of an array. */
export interface Elements<T> {
  readonly width: number
  append(array: unknown[], value: T): void
  /** Throws Malformed. */
  read(array: readonly unknown[], at: number): T
}

export interface FrameLayout<T> {
  /** Returns the parts of the frame. `bodies` are not copied. */
  readonly encode: (value: T, bodies?: readonly Uint8Array[]) => readonly Uint8Array[]
  /** Throws Malformed. */
  readonly decode: (head: readonly unknown[]) => T
}

/** A single element. `validate` throws Malformed. */
export const element = <T>(
  validate: (element: unknown) => T,
  toElement = (value: T): unknown => value
): Elements<T> => ({
  width: 1,
  append: (array, value) => array.push(toElement(value)),
  read: (array, at) => validate(array[at])
})

export const integer: Elements<number> = {
  width: 1,
  append: (array, value) => array.push(value),
  read: (array, at) => asInteger(array[at])
}

export const integerPair: Elements<readonly [number, number]> = {
  width: 2,
  append: (array, both) => array.push(...both),
  read: (array, at) => [asInteger(array[at]), asInteger(array[at + 1])]
}

export const flag = element(asBoolean)
export const peerId = element(asPeerId)

export const integerIn = (min: number, max?: number) => element((it) => asInteger(it, min, max))

export const string = (lengthMax: number, lengthMin?: number) =>
  element((it) => asText(it, lengthMax, lengthMin))

/** One of `values`, as its index. So never reorder them. */
export const oneOf = <const T>(values: readonly T[]): Elements<T> =>
  element(
    (index) => asChoice(index, values),
    (value) => values.indexOf(value)
  )

/** An object, whose fields follow each other in their order. */
export function fields<Table extends Record<string, Elements<unknown>>>(
  table: Table
): Elements<{ readonly [Name in keyof Table]: ValueOf<Table[Name]> }> {
  const all = Object.entries(table).map(([name, field]) => ({ name, field }))
  return {
    width: all.reduce((sum, { field }) => sum + field.width, 0),
    append(array, value) {
      for (const { name, field } of all) field.append(array, value[name])
    },
    read(array, start) {
      const value: Record<string, unknown> = {}
      let at = start
      for (const { name, field } of all) {
        value[name] = field.read(array, at)
        at += field.width
      }
      return value as never
    }
  }
}

/** Puts the elements into an array of their own. */
export const tuple = <T>(inner: Elements<T>): Elements<T> =>
  element(
    (array) => inner.read(asTuple(array, inner.width), 0),
    (value) => appendAll([], inner, [value])
  )

/** One array with the elements of all items. `truncated` is the message if it ends within one. */
export const arrayOf = <T>(
  max: number,
  item: Elements<T>,
  truncated = ''
): Elements<readonly T[]> =>
  element<readonly T[]>(
    (value) => {
      const array = asArray(value, max * item.width)
      if (array.length % item.width !== 0) throw new Malformed(truncated)
      return readAll(array, item, 0)
    },
    (items) => appendAll([], item, items)
  )

/** A frame whose head is its kind, and then `content`. */
export const frameOf = <T>(kind: number, content: Elements<T>): FrameLayout<T> => ({
  encode(value, bodies) {
    const head: unknown[] = [kind]
    content.append(head, value)
    return encodeFrame(head, bodies)
  },
  decode: (head) => content.read(asTuple(head, 1 + content.width), 1)
})

/** A frame whose head is its kind, and then 1 to `max` items. */
export const frameOfMany = <T>(
  kind: number,
  max: number,
  item: Elements<T>
): FrameLayout<readonly T[]> => ({
  encode: (items) => encodeFrame(appendAll([kind], item, items)),
  decode: (head) => readAll(asArray(head, 1 + max * item.width, 1 + item.width), item, 1)
})

function appendAll<T>(array: unknown[], item: Elements<T>, items: readonly T[]): unknown[] {
  for (const one of items) item.append(array, one)
  return array
}

function readAll<T>(array: readonly unknown[], item: Elements<T>, start: number): T[] {
  const items: T[] = []
  for (let at = start; at < array.length; at += item.width) items.push(item.read(array, at))
  return items
}
