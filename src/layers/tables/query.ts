import { compareBytes, equalBytes, utf8 } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { hex } from '../../base/protocol/ids.ts'
import { hash64 } from '../../base/protocol/keys/partitioning.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import { checkFlag, checkInteger, checkNames } from '../../client/calls/arguments.ts'
import { encodeValue, ORDERED_TYPES } from '../../client/codecs/tuple.ts'
import { checkColumns } from './definition.ts'
import { cellOf, checkObject, describeCell, isObject, type Row } from './row.ts'

/** A range of encoded values or tuples. `end` is exclusive. */
export interface Span {
  readonly start: Uint8Array
  readonly end: Uint8Array
}

/** The values that a column may have. For an equality, `start` is the encoded value. */
export interface Condition extends Span {
  readonly isEquality: boolean
  /** The values and bounds as they were given. */
  readonly operands: readonly unknown[]
  /** For `in`, the distinct encoded values in order. The span then only encloses them. */
  readonly values?: readonly Uint8Array[]
}

export interface Cursor {
  /** The id of the index that served the previous page, or 0 for the primary key. */
  readonly indexId: number
  readonly position: Uint8Array
  /** Identifies the query. Undefined in the cursors of earlier versions. */
  readonly fingerprint: string | undefined
}

export interface CheckedQuery {
  readonly conditions: ReadonlyMap<string, Condition>
  /** Omits columns with an equality, because they do not affect the order. */
  readonly orderBy: readonly string[]
  readonly reverse: boolean
  /** Infinity if the query has no limit. */
  readonly limit: number
  readonly after: Cursor | undefined
  readonly allowScan: boolean
}

/** Contains every encoded value, because none begins with 0xff. */
export const ALL_VALUES: Span = { start: new Uint8Array(0), end: Uint8Array.of(0xff) }

const OPERATORS = 'gt, gte, lt, lte, startsWith and in'
const IN_VALUES_MAX = 1_000
const CURSOR = /^(\d{1,9})-((?:[0-9a-f]{2}){1,16384})(?:-([0-9a-f]{8}))?$/

/** Throws invalid_argument if `input` is not a valid query. */
export function checkQuery(input: unknown = {}): CheckedQuery {
  const query = checkObject(input, 'a query')
  checkNames(query, ['where', 'orderBy', 'reverse', 'limit', 'after', 'allowScan'])
  const where = Object.entries(query.where === undefined ? {} : checkObject(query.where, 'where'))
  const conditions = new Map(where.map(([column, value]) => [column, conditionOf(column, value)]))
  const orderBy = query.orderBy === undefined ? [] : checkColumns(query.orderBy, 'orderBy')
  return {
    conditions,
    orderBy: orderBy.filter((column) => !conditions.get(column)?.isEquality),
    reverse: checkFlag(query.reverse, 'reverse') ?? false,
    limit: checkInteger(query.limit, 'limit', 1) ?? Number.POSITIVE_INFINITY,
    after: query.after === undefined ? undefined : parseCursor(query.after),
    allowScan: checkFlag(query.allowScan, 'allowScan') ?? false
  }
}

/** Checks the argument of `count` or `deleteMany`, which have no order and no pages. */
export function checkFilter(input: unknown = {}): CheckedQuery {
  checkNames(checkObject(input, 'a query'), ['where', 'allowScan'])
  return checkQuery(input)
}

/** Requires `where`, so that a forgotten condition does not delete all rows. */
export function checkDeletion(input: unknown): CheckedQuery {
  if (isObject(input) && input.where !== undefined) return checkFilter(input)
  throw invalid('deleteMany() needs a condition; to delete all rows, pass { where: {} }')
}

export function satisfies(row: Row, { conditions }: CheckedQuery): boolean {
  for (const [column, condition] of conditions)
    if (!admits(condition, encodeValue(cellOf(row, column)))) return false
  return true
}

export function admits(condition: Condition, value: Uint8Array | undefined): boolean {
  if (value === undefined || !contains(condition, value)) return false
  return condition.values?.some((one) => equalBytes(one, value)) ?? true
}

export const contains = ({ start, end }: Span, value: Uint8Array): boolean =>
  compareBytes(value, start) >= 0 && compareBytes(value, end) < 0

export function intersect(a: Span, b: Span): Span {
  return {
    start: compareBytes(a.start, b.start) > 0 ? a.start : b.start,
    end: compareBytes(a.end, b.end) < 0 ? a.end : b.end
  }
}

/** The part of `span` that a query reaches after `position`. */
export function spanAfter(span: Span, position: Uint8Array, reverse: boolean): Span {
  return intersect(span, reverse ? { ...span, end: position } : { ...span, start: endOf(position) })
}

/**
 * Covers what gives a position its meaning: the table, the equalities and the order. Bounds may
 * change between pages, as in `{ lt: new Date() }`.
 */
export function fingerprintOf(table: string, query: CheckedQuery): string {
  const conditions = Array.from(query.conditions, ([column, { isEquality, start }]) =>
    isEquality ? [`${column}=${hex(start)}`] : []
  )
  const text = JSON.stringify([table, conditions.flat().sort(), query.orderBy, query.reverse])
  return hash64(utf8(text)).toString(16).padStart(16, '0').slice(0, 8)
}

export function formatCursor({ indexId, position, fingerprint }: Cursor): string {
  return `${indexId}-${hex(position)}-${fingerprint}`
}

function parseCursor(text: unknown): Cursor {
  const [, id, digits, fingerprint] = (typeof text === 'string' && CURSOR.exec(text)) || []
  if (digits === undefined) {
    throw invalid(`"after" must be the "next" cursor of an earlier page, not ${describeCell(text)}`)
  }
  const position = Uint8Array.from(digits.match(/../g) ?? [], (byte) => Number.parseInt(byte, 16))
  return { indexId: Number(id), position, fingerprint }
}

/** The first byte string after all that begin with `prefix`. */
export const endOf = (prefix: Uint8Array): Uint8Array => spanOfPrefix(prefix).end ?? ALL_VALUES.end

/** Whether `where` would read `value` as a range. */
export function isBounds(value: unknown): boolean {
  const names = isObject(value) ? Object.keys(value) : []
  return names.length > 0 && names.every(isOperator)
}

const isOperator = (name: string): boolean =>
  ['gt', 'gte', 'lt', 'lte', 'startsWith', 'in'].includes(name)

function conditionOf(column: string, value: unknown): Condition {
  const path = `where.${column}`
  if (!isObject(value)) {
    const start = encodeOperand(path, value)
    return { start, end: endOf(start), isEquality: true, operands: [value] }
  }
  if (Object.hasOwn(value, 'in')) return listConditionOf(path, value)
  const spans = spansOf(path, value)
  if (spans.length === 0) throw invalid(`${path} is empty; the operators are ${OPERATORS}`)
  return { ...spans.reduce(intersect), isEquality: false, operands: Object.values(value) }
}

function listConditionOf(path: string, { in: list, ...bounds }: Row): Condition {
  if (!Array.isArray(list)) throw invalid(`${path}.in must be an array, not ${describeCell(list)}`)
  if (list.length > IN_VALUES_MAX) {
    throw invalid(`${path}.in has ${list.length} values; the maximum is ${IN_VALUES_MAX}`)
  }
  const span = spansOf(path, bounds).reduce(intersect, ALL_VALUES)
  const values = Array.from(list, (value, i) => encodeOperand(`${path}.in[${i}]`, value))
    .filter((value) => contains(span, value))
    .sort(compareBytes)
    .filter((value, i, all) => i === 0 || !equalBytes(value, all[i - 1] as Uint8Array))
  return { ...span, isEquality: false, operands: [...list, ...Object.values(bounds)], values }
}

const spansOf = (path: string, bounds: Row): Span[] =>
  Object.entries(bounds).map(([operator, bound]) => spanOf(path, operator, bound))

/**
 * Returns the values that satisfy one bound. The span covers only the bound's type, so that `lt: 5`
 * does not match a missing value.
 */
function spanOf(path: string, operator: string, bound: unknown): Span {
  if (!isOperator(operator)) {
    throw invalid(`${path} has the unknown operator ${operator}; the operators are ${OPERATORS}`)
  }
  const value = encodeOperand(`${path}.${operator}`, bound)
  const type = value.slice(0, 1)
  if (operator === 'gt') return { start: endOf(value), end: endOf(type) }
  if (operator === 'gte') return { start: value, end: endOf(type) }
  if (operator === 'lt') return { start: type, end: value }
  if (operator === 'lte') return { start: type, end: endOf(value) }
  if (typeof bound !== 'string') {
    throw invalid(`${path}.startsWith must be a string, not ${describeCell(bound)}`)
  }
  const unterminated = value.slice(0, -1)
  return { start: unterminated, end: endOf(unterminated) }
}

function encodeOperand(path: string, value: unknown): Uint8Array {
  // Reject undefined. Ignoring the condition would turn a caller's bug into a query for all rows.
  if (value === undefined) {
    throw invalid(`${path} is undefined; omit it, or use null to find rows without a value`)
  }
  const encoded = encodeValue(value)
  if (encoded !== undefined) return encoded
  throw invalid(`${path} must be ${ORDERED_TYPES}, not ${describeCell(value)}`)
}
