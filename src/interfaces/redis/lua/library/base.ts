import { execution } from '../execution.ts'
import { numberText, toNumber } from '../numbers.ts'
import { callable, concatenate, metamethod, metatableOf, rawEqual } from '../operators.ts'
import {
  all,
  asLuaError,
  first,
  isTruthy,
  LuaError,
  type Results,
  raise,
  Table,
  typeName,
  VALUES_MAX,
  type Value
} from '../values.ts'
import { type Arguments, functionsOf } from './arguments.ts'

/**
 * The cost charged to a script for catching an error. It is high because V8 records a stack trace.
 */
const ERROR_STEPS = 1_000

const addresses = new WeakMap<object, number>()
let nextAddress = 1

const ITERATORS = functionsOf({
  next: (args) => args.table(0).next(args.values[1]),
  ipairs: (args) => {
    const key = args.integer(1) + 1
    const value = args.table(0).get(key)
    return value === undefined ? undefined : [key, value]
  }
})

export const BASE_FUNCTIONS = {
  next: ITERATORS.next,
  ...functionsOf({
    assert: (args) =>
      isTruthy(args.any(0)) ? args.values : raise(args.string(1, 'assertion failed!')),
    collectgarbage: () => 0,
    error: throwError,
    gcinfo: () => 0,
    getmetatable: (args) => metamethod(args.any(0), '__metatable') ?? metatableOf(args.any(0)),
    ipairs: (args) => [ITERATORS.ipairs, args.table(0), 0],
    pairs: (args) => [ITERATORS.next, args.table(0), undefined],
    pcall: (args) => protectedCall(args.any(0), args.values.slice(1)),
    rawequal: (args) => rawEqual(args.any(0), args.any(1)),
    rawget: (args) => args.table(0).get(args.any(1)),
    rawset: (args) => {
      args.table(0).set(args.any(1), args.any(2))
      return args.table(0)
    },
    select,
    setmetatable: setMetatable,
    tonumber: (args) => (args.integer(1, 10) === 10 ? toNumber(args.any(0)) : parseInBase(args)),
    tostring: (args) => {
      const handler = metamethod(args.any(0), '__tostring')
      return handler === undefined
        ? displayText(args.any(0))
        : first(callable(handler)(args.any(0)))
    },
    type: (args) => typeName(args.any(0)),
    unpack,
    xpcall: (args) => {
      const handler = args.any(1)
      const results = protectedCall(args.any(0), [])
      return results[0] ? results : [false, protectedCall(handler, [results[1]])[1]]
    }
  })
}

export function displayText(value: Value): string {
  if (value === undefined) return 'nil'
  if (value === null) return 'userdata: (nil)'
  if (typeof value === 'number') return numberText(value)
  if (typeof value === 'string' || typeof value === 'boolean') return String(value)
  const address = addresses.getOrInsertComputed(value, () => nextAddress++)
  return `${typeName(value)}: 0x${address.toString(16).padStart(8, '0')}`
}

export function protectedCall(callee: Value, args: readonly Value[]): Value[] {
  execution.enter(args.length)
  // Line 0 omits the position from the errors of a library function that pcall calls directly.
  execution.line = 0
  try {
    return [true, ...all(callable(callee)(...args))]
  } catch (error) {
    const { value } = asLuaError(error)
    execution.charge(ERROR_STEPS)
    return [false, value]
  } finally {
    execution.leave()
  }
}

function throwError(args: Arguments): never {
  const [value] = args.values
  const level = args.integer(1, 1)
  const hasPosition = level > 0 && (typeof value === 'string' || typeof value === 'number')
  throw new LuaError(hasPosition ? concatenate(execution.position(level), value) : value)
}

function select(args: Arguments): Results {
  const { values } = args
  if (values[0] === '#') return values.length - 1
  const start = args.integer(0)
  if (start === 0 || start <= -values.length) args.reject(0, 'index out of range')
  return values.slice(start)
}

function setMetatable(args: Arguments): Table {
  const table = args.table(0)
  const metatable = args.any(1)
  if (metatable !== undefined && !(metatable instanceof Table))
    args.reject(1, 'nil or table expected')
  if (metamethod(table, '__metatable') !== undefined) raise('cannot change a protected metatable')
  table.checkWritable()
  table.metatable = metatable
  return table
}

function parseInBase(args: Arguments): number | undefined {
  const base = args.integer(1)
  if (base < 2 || base > 36) args.reject(1, 'base out of range')
  const text = args.string(0).trim()
  const digits = text.replace(base === 16 ? /^[+-]?(0x)?/i : /^[+-]?/, '')
  for (const digit of digits) {
    execution.charge(1)
    if (Number.isNaN(Number.parseInt(digit, base))) return undefined
  }
  return digits === '' ? undefined : Number.parseInt(text, base)
}

function unpack(args: Arguments): Value[] {
  const table = args.table(0)
  const start = args.integer(1, 1)
  const end = args.integer(2, table.list.length)
  if (end - start >= VALUES_MAX) raise('too many results to unpack')
  const values: Value[] = []
  for (let key = start; key <= end; key++) values.push(table.get(key))
  execution.charge(values.length)
  return values
}
