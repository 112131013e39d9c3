import { builtinTypeOf } from '../../base/protocol/bytes.ts'
import { invalid } from '../../base/protocol/errors.ts'
import { ORDERED_TYPES } from '../../client/codecs/tuple.ts'
import { exactTypesOf, isClosed, type JsonSchema, typesOf } from './json-schema.ts'
import type { CheckedQuery } from './query.ts'
import { cellOf, describeCell, describeNames, type Row } from './row.ts'

// Rejects queries and updates that cannot mean anything, as far as the validator reveals its
// columns.

/** `known` has the columns that any definition of the table has declared, including newer ones. */
export function checkQueryColumns(
  schema: JsonSchema,
  known: readonly string[],
  { conditions, orderBy }: CheckedQuery
): void {
  const { properties = {} } = schema
  for (const column of [...conditions.keys(), ...orderBy]) {
    const declared = cellOf(properties, column) as JsonSchema | undefined
    if (declared !== undefined) {
      checkOperands(column, declared, conditions.get(column)?.operands)
    } else if (isClosed(schema) && !known.includes(column)) {
      throw unknownColumn('the query', column, schema)
    }
  }
}

/** A column that the stored row has may be one that newer code added. */
export function checkUpdateColumns(schema: JsonSchema, before: Row, input: Row): void {
  if (!isClosed(schema)) return
  const isUnknown = (column: string): boolean =>
    [schema.properties ?? {}, before].every((row) => cellOf(row, column) === undefined)
  const column = Object.keys(input).find((name) => input[name] !== undefined && isUnknown(name))
  if (column !== undefined) throw unknownColumn('the update', column, schema)
}

/** `operands` is undefined for a column that only sorts. */
function checkOperands(column: string, schema: JsonSchema, operands?: readonly unknown[]): void {
  const exact = exactTypesOf(schema)
  const types = exact ?? typesOf(schema)?.filter((type) => type !== 'null')
  if (types === undefined || types.length === 0) return
  // Validators may describe a Date or Uint8Array as an object, but one without properties.
  const isComposite = types.every(
    (type) => type === 'array' || (type === 'object' && schema.properties !== undefined)
  )
  if (isComposite && !operands?.every((operand) => operand === null)) {
    throw invalid(
      `the column ${column} holds an ${types[0]}, but a query can compare only ${ORDERED_TYPES}`
    )
  }
  const isChecked = (one: unknown): boolean =>
    exact === undefined ? ['string', 'number', 'boolean'].includes(typeof one) : one !== null
  const wrong = operands?.find((one) => isChecked(one) && !types.includes(typeOf(one)))
  if (wrong === undefined) return
  throw invalid(
    `where.${column} has the ${typeOf(wrong)} ${describeCell(wrong)}, but the type of the column ` +
      `is ${[...new Set(types)].join(' or ')}`
  )
}

const typeOf = (operand: unknown): string =>
  typeof operand === 'object' ? builtinTypeOf(Object(operand)) : typeof operand

function unknownColumn(subject: string, column: string, { properties = {} }: JsonSchema): Error {
  return invalid(
    `${subject} uses the column ${describeCell(column)}, but the schema has only ` +
      describeNames(Object.keys(properties))
  )
}
