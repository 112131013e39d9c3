import type { Codec } from '../client/api.ts'
import { describeValue } from '../client/codecs.ts'
import { msgpack } from '../client/msgpack.ts'
import { builtinTypeOf, equalBytes } from '../protocol/bytes.ts'
import { invalid } from '../protocol/errors.ts'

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
export function hasSameCell(a: Row, b: Row, column: string): boolean {
  const [first, second] = [cellOf(a, column), cellOf(b, column)]
  if (first === second) return true
  if (typeof first !== 'object' || typeof second !== 'object') return Object.is(first, second)
  return equalBytes(ROW_CODEC.encode({ [column]: first }), ROW_CODEC.encode({ [column]: second }))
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
