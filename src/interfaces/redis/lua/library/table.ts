import { execution } from '../execution.ts'
import { numberText } from '../numbers.ts'
import { less } from '../operators.ts'
import {
  first,
  isTruthy,
  type LuaFunction,
  NO_VALUES,
  type Results,
  raise,
  typeName,
  type Value
} from '../values.ts'
import { type Arguments, library } from './arguments.ts'
import { StringBuilder } from './string-builder.ts'

export const TABLE_LIBRARY = library({
  concat,
  foreach: (args) => forEach(args.table(0).entries(), args.function(1)),
  foreachi: (args) => {
    const { list } = args.table(0)
    return forEach(numbered(list, list.length), args.function(1))
  },
  getn: (args) => args.table(0).list.length,
  insert,
  maxn: (args) => {
    let largest = 0
    for (const [key] of args.table(0).entries())
      if (typeof key === 'number' && key > largest) largest = key
    return largest
  },
  remove,
  sort
})

function concat(args: Arguments): string {
  const table = args.table(0)
  const separator = args.string(1, '')
  const end = args.integer(3, table.list.length)
  const result = new StringBuilder()
  for (let key = args.integer(2, 1); key <= end; key++) {
    const value = table.get(key)
    if (typeof value !== 'string' && typeof value !== 'number') {
      raise(`invalid value (${typeName(value)}) at index ${key} in table for 'concat'`)
    }
    result.add(typeof value === 'number' ? numberText(value) : value)
    if (key < end) result.add(separator)
  }
  return result.text
}

function* numbered(list: readonly Value[], count: number): Generator<readonly [Value, Value]> {
  for (let at = 0; at < count; at++) yield [at + 1, list[at]]
}

function forEach(entries: Iterable<readonly [Value, Value]>, action: LuaFunction): Results {
  for (const [key, value] of entries) {
    execution.charge(1)
    const result = first(action(key, value))
    if (result !== undefined) return result
  }
  return NO_VALUES
}

function insert(args: Arguments): Results {
  const table = args.table(0)
  const count = args.values.length
  if (count !== 2 && count !== 3) raise("wrong number of arguments to 'insert'")
  const end = table.list.length + 1
  const position = count === 2 ? end : args.integer(1)
  for (let key = end; key > position; key--) {
    execution.charge(1)
    table.set(key, table.get(key - 1))
  }
  table.set(position, args.values[count - 1])
  return NO_VALUES
}

function remove(args: Arguments): Results {
  const table = args.table(0)
  const end = table.list.length
  const position = args.integer(1, end)
  if (position < 1 || position > end) return NO_VALUES
  const removed = table.get(position)
  execution.charge(end - position)
  for (let key = position; key < end; key++) table.set(key, table.get(key + 1))
  table.set(end, undefined)
  return removed
}

function sort(args: Arguments): Results {
  const table = args.table(0)
  const precedes: LuaFunction = args.values[1] === undefined ? less : args.function(1)
  execution.charge(table.list.length)
  // V8's merge sort only tests whether the result is negative, so one comparison is enough.
  const sorted = table.list.toSorted((a, b) => {
    execution.charge(1)
    return isTruthy(first(precedes(a, b))) ? -1 : 1
  })
  for (const [at, value] of sorted.entries()) table.set(at + 1, value)
  return NO_VALUES
}
