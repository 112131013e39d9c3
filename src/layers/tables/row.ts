import { builtinTypeOf, equalBytes, toUint8Array } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import type { Codec } from '../../client/api/key-api.ts'
import { describeValue } from '../../client/codecs/codecs.ts'
import { msgpack } from '../../client/codecs/msgpack.ts'

export type Row = Readonly<Record<string, unknown>>

/** MessagePack, because JSON cannot store dates, bigints and bytes. */
export const ROW_CODEC: Codec<Row> = msgpack()

const DESCRIPTION_LENGTH_MAX = 80

/** Ignores inherited properties, because a column may have a name such as `constructor`. */
export const cellOf = (row: Row, column: string): unknown =>
  Object.hasOwn(row, column) ? row[column] : undefined

export const cellsOf = (row: Row, columns: readonly string[]): unknown[] =>
  columns.map((column) => cellOf(row, column))

export const isMissing = (value: unknown): boolean => value === undefined || value === null

export const isObject = (value: unknown): value is Row =>
  typeof value === 'object' && value !== null && builtinTypeOf(value) === 'Object'

/** Copies an argument that is used later, because the caller may reuse it for its next call. */
export const shallowCopy = (value: unknown): unknown => (isObject(value) ? { ...value } : value)

export function checkObject(value: unknown, subject: string): Row {
  if (isObject(value)) return value
  throw invalid(`${subject} must be an object, not ${describeCell(value)}`)
}

/** Whether both rows would store the same value in the column. */
export const hasSameCell = (a: Row, b: Row, column: string): boolean =>
  isSameValue(cellOf(a, column), cellOf(b, column))

/** Whether both values would read back alike. The order of an object's fields does not matter. */
export function isSameValue(a: unknown, b: unknown): boolean {
  if (a === b) return true
  if (typeof a !== 'object' || typeof b !== 'object' || !a || !b) return Object.is(a, b)
  if (Array.isArray(a) && Array.isArray(b)) {
    return a.length === b.length && a.every((item, i) => isSameValue(item ?? null, b[i] ?? null))
  }
  if (isObject(a) && isObject(b)) {
    return Object.keys({ ...a, ...b }).every((name) => hasSameCell(a, b, name))
  }
  if (builtinTypeOf(a) === 'Date') return builtinTypeOf(b) === 'Date' && Number(a) === Number(b)
  const [first, second] = [a, b].map(toUint8Array)
  return first !== undefined && second !== undefined && equalBytes(first, second)
}

/**
 * Returns a column of `given` in which `row` has another value, apart from the columns that `row`
 * was found by. Null and undefined match each other, and a missing column.
 */
export function findMismatch(row: Row, given: Row, foundBy: readonly string[]): string | undefined {
  return Object.keys(given).find(
    (name) =>
      !foundBy.includes(name) && !isSameValue(cellOf(row, name) ?? null, given[name] ?? null)
  )
}

/** Formats columns for a message, as in `{ customer: "ada", id: 1 }`. */
export function describeColumns(row: Row, columns: readonly string[]): string {
  return `{ ${columns.map((name) => `${name}: ${describeCell(cellOf(row, name))}`).join(', ')} }`
}

export function describeCell(value: unknown): string {
  const isPrintable = ['String', 'Boolean', 'Date'].includes(builtinTypeOf(value as object))
  const text = isPrintable ? JSON.stringify(value) : describeValue(value)
  return text.length > DESCRIPTION_LENGTH_MAX ? `${text.slice(0, DESCRIPTION_LENGTH_MAX)}…` : text
}

/** Formats column names as they are written in a definition. */
export const describeNames = (columns: readonly string[]): string =>
  `[${columns.map((column) => `'${column}'`).join(', ')}]`
