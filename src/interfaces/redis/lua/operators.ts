import { checkStringLength, execution } from './execution.ts'
import { numberText, toNumber } from './numbers.ts'
import { first, isTruthy, type LuaFunction, raise, Table, typeName, type Value } from './values.ts'

// The operators of Lua 5.1, with metamethods. An `origin` such as "local 'x'" names an operand in
// error messages.

/** The origins of the two operands of a binary operator. */
export type Origins = readonly (string | undefined)[]

/** The string library adds `__index` to this table. */
export const STRING_METATABLE = new Table()

const METATABLE_CHAIN_MAX = 100

export function metatableOf(value: Value): Table | undefined {
  if (value instanceof Table) return value.metatable
  return typeof value === 'string' ? STRING_METATABLE : undefined
}

export function metamethod(value: Value, event: string): Value {
  return metatableOf(value)?.get(event)
}

export function index(object: Value, key: Value, origin?: string): Value {
  const isPlain = object instanceof Table && object.metatable === undefined
  return isPlain ? object.get(key) : indexWithMetatable(object, key, origin)
}

function indexWithMetatable(object: Value, key: Value, origin: string | undefined): Value {
  let current = object
  for (let depth = 0; depth < METATABLE_CHAIN_MAX; depth++) {
    const value = current instanceof Table ? current.get(key) : undefined
    if (value !== undefined) return value
    const handler = metamethod(current, '__index')
    if (handler === undefined) {
      return current instanceof Table ? undefined : typeError('index', current, origin)
    }
    if (typeof handler === 'function') return first(handler(current, key))
    current = handler
  }
  return raise('loop in gettable')
}

export function assign(object: Value, key: Value, value: Value, origin?: string): void {
  let current = object
  for (let depth = 0; depth < METATABLE_CHAIN_MAX; depth++) {
    if (!(current instanceof Table)) typeError('index', current, origin)
    const handler = metamethod(current, '__newindex')
    if (handler === undefined || current.get(key) !== undefined) return current.set(key, value)
    if (typeof handler === 'function') return void handler(current, key, value)
    current = handler
  }
  raise('loop in settable')
}

/**
 * Returns a function that calls `value`. If `value` is not callable, the error is raised only at
 * the call, after the arguments have been evaluated, as in Lua.
 */
export function callable(value: Value, origin?: string): LuaFunction {
  return typeof value === 'function' ? value : callMetamethod(value, origin)
}

function callMetamethod(value: Value, origin: string | undefined): LuaFunction {
  return (...args) => {
    const handler = metamethod(value, '__call')
    return typeof handler === 'function'
      ? handler(value, ...args)
      : typeError('call', value, origin)
  }
}

const ARITHMETIC = {
  __add: (a: number, b: number) => a + b,
  __sub: (a: number, b: number) => a - b,
  __mul: (a: number, b: number) => a * b,
  __div: (a: number, b: number) => a / b,
  __mod: (a: number, b: number) => a - Math.floor(a / b) * b,
  __pow: (a: number, b: number) => (a === 1 ? 1 : a ** b),
  __unm: (a: number) => -a
}

function arithmetic(event: keyof typeof ARITHMETIC) {
  const apply = ARITHMETIC[event]
  const convert = (a: Value, b: Value, origins?: Origins): Value => {
    const x = toNumber(a)
    const y = toNumber(b)
    if (x !== undefined && y !== undefined) return apply(x, y)
    const handler = metamethod(a, event) ?? metamethod(b, event)
    if (handler !== undefined) return first(callable(handler)(a, b))
    const side = x === undefined ? 0 : 1
    return typeError('perform arithmetic on', [a, b][side], origins?.[side])
  }
  return (a: Value, b: Value, origins?: Origins): Value =>
    typeof a === 'number' && typeof b === 'number' ? apply(a, b) : convert(a, b, origins)
}

export const add = arithmetic('__add')
export const subtract = arithmetic('__sub')
export const multiply = arithmetic('__mul')
export const divide = arithmetic('__div')
export const modulo = arithmetic('__mod')
export const power = arithmetic('__pow')
const unaryMinus = arithmetic('__unm')

export function negate(value: Value, origin?: string): Value {
  return typeof value === 'number' ? -value : unaryMinus(value, value, [origin])
}

export function length(value: Value, origin?: string): number {
  if (typeof value === 'string') return value.length
  return value instanceof Table ? value.list.length : typeError('get length of', value, origin)
}

/**
 * Lua's `..`. Costs the script no budget for copying, because V8 copies the bytes only when the
 * result is first read. The reading operation pays instead.
 */
export function concatenate(a: Value, b: Value, origins?: Origins): Value {
  const left = typeof a === 'number' ? numberText(a) : a
  const right = typeof b === 'number' ? numberText(b) : b
  if (typeof left === 'string' && typeof right === 'string') {
    checkStringLength(left.length + right.length)
    return left + right
  }
  const handler = metamethod(a, '__concat') ?? metamethod(b, '__concat')
  if (handler !== undefined) return first(callable(handler)(a, b))
  const side = typeof left === 'string' ? 1 : 0
  return typeError('concatenate', [a, b][side], origins?.[side])
}

export function rawEqual(a: Value, b: Value): boolean {
  if (typeof a === 'string') execution.chargeBytes(a.length)
  return a === b
}

export function equal(a: Value, b: Value): boolean {
  return rawEqual(a, b) || (a instanceof Table && compareByMetamethod(a, b, '__eq') === true)
}

export function less(a: Value, b: Value): boolean {
  if (areOrdered(a, b)) return (a as number) < (b as number)
  return compareByMetamethod(a, b, '__lt') ?? orderError(a, b)
}

export function lessOrEqual(a: Value, b: Value): boolean {
  if (areOrdered(a, b)) return (a as number) <= (b as number)
  return (
    compareByMetamethod(a, b, '__le') ?? !(compareByMetamethod(b, a, '__lt') ?? orderError(a, b))
  )
}

/** Whether both values are numbers or both are strings. */
function areOrdered(a: Value, b: Value): boolean {
  if (typeof a === 'number') return typeof b === 'number'
  if (typeof a !== 'string' || typeof b !== 'string') return false
  execution.chargeBytes(Math.max(a.length, b.length))
  return true
}

function compareByMetamethod(a: Value, b: Value, event: string): boolean | undefined {
  const handler = metamethod(a, event)
  if (handler === undefined || !rawEqual(handler, metamethod(b, event))) return undefined
  return isTruthy(first(callable(handler)(a, b)))
}

function orderError(a: Value, b: Value): never {
  const [left, right] = [typeName(a), typeName(b)]
  return raise(
    `attempt to compare ${left === right ? `two ${left} values` : `${left} with ${right}`}`
  )
}

function typeError(action: string, value: Value, origin: string | undefined): never {
  const type = `a ${typeName(value)} value`
  return raise(`attempt to ${action} ${origin === undefined ? type : `${origin} (${type})`}`)
}
