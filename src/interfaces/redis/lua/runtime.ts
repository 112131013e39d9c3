import { execution } from './execution.ts'
import { toNumber } from './numbers.ts'
import * as operators from './operators.ts'
import type { LuaFunction } from './values.ts'
import { all, first, isTruthy, NO_VALUES, raise, Table, type Value } from './values.ts'

const LOOP_VALUES = ['initial value', 'limit', 'step']

/** For some functions, a cheaper one that a call statement uses, since it discards the results. */
export const STATEMENT_FORMS = new WeakMap<LuaFunction, LuaFunction>()

/** Everything that generated code can refer to, apart from its constants and the Lua globals. */
export const RUNTIME = {
  ...operators,
  execution,
  all,
  first,
  isTruthy,
  NO_VALUES,
  notEqual: (a: Value, b: Value) => !operators.equal(a, b),
  greater: (a: Value, b: Value) => operators.less(b, a),
  greaterOrEqual: (a: Value, b: Value) => operators.lessOrEqual(b, a),
  list: (values: Value[]) => new Table(values),
  record,
  pack,
  statement: (value: Value, origin?: string) => {
    const callee = operators.callable(value, origin)
    return STATEMENT_FORMS.get(callee) ?? callee
  },
  range: (values: readonly Value[]) =>
    values.map((value, at) => toNumber(value) ?? raise(`'for' ${LOOP_VALUES[at]} must be a number`))
}

/** Builds the table `arg` of a function with `...`. */
function pack(values: Value[]): Table {
  const { length } = values
  const table = new Table(values)
  table.set('n', length)
  return table
}

/**
 * Builds a table from the operands of its constructor, in source order. A field contributes its key
 * and its value if its element of `hasKey` is true, and otherwise only its value.
 */
function record(hasKey: readonly boolean[], operands: readonly Value[]): Table {
  const positional: Value[] = []
  const keyPositions: number[] = []
  for (let field = 0, at = 0; at < operands.length; field++, at++) {
    if (hasKey[field]) keyPositions.push(at++)
    else positional.push(operands[at])
  }
  const count = positional.length
  const table = new Table(positional)
  for (const at of keyPositions) {
    const key = operands[at]
    const isOverridden =
      typeof key === 'number' && Number.isInteger(key) && key >= 1 && key <= count
    if (!isOverridden) table.set(key, operands[at + 1])
  }
  return table
}
