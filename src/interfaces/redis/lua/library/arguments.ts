import { execution } from '../execution.ts'
import { numberText, toNumber } from '../numbers.ts'
import { type LuaFunction, type Results, raise, Table, typeName, type Value } from '../values.ts'

export type Builtins = Readonly<Record<string, (args: Arguments) => Results>>

/** The arguments of a library function, with Lua's conversions. Positions start at 0. */
export class Arguments {
  readonly #functionName: string
  readonly values: Value[]

  constructor(functionName: string, values: Value[]) {
    this.#functionName = functionName
    this.values = values
  }

  any(at: number): Value {
    return at < this.values.length ? this.values[at] : this.reject(at, 'value expected')
  }

  number(at: number, fallback?: number): number {
    return toNumber(this.values[at] ?? fallback) ?? this.expected(at, 'number')
  }

  /**
   * Reads an integer argument and clamps it to ±2^52, so that counting up or down from it stays
   * exact.
   */
  integer(at: number, fallback?: number): number {
    return Math.max(-(2 ** 52), Math.min(2 ** 52, Math.trunc(this.number(at, fallback)) || 0))
  }

  string(at: number, fallback?: string): string {
    const value = this.values[at] ?? fallback
    if (typeof value === 'number') return numberText(value)
    if (typeof value !== 'string') return this.expected(at, 'string')
    execution.chargeBytes(value.length)
    return value
  }

  table(at: number): Table {
    const value = this.values[at]
    return value instanceof Table ? value : this.expected(at, 'table')
  }

  function(at: number): LuaFunction {
    const value = this.values[at]
    return typeof value === 'function' ? value : this.expected(at, 'function')
  }

  expected(at: number, type: string): never {
    const actual = at < this.values.length ? typeName(this.values[at]) : 'no value'
    return this.reject(at, `${type} expected, got ${actual}`)
  }

  reject(at: number, reason: string): never {
    return raise(`bad argument #${at + 1} to '${this.#functionName}' (${reason})`)
  }
}

export function functionsOf(builtins: Builtins): Record<string, LuaFunction> {
  const functions: Record<string, LuaFunction> = {}
  for (const [name, builtin] of Object.entries(builtins)) {
    functions[name] = (...values) => builtin(new Arguments(name, values))
  }
  return functions
}

export function library(builtins: Builtins, constants: Record<string, Value> = {}): Table {
  return Table.of({ ...functionsOf(builtins), ...constants }).freeze()
}
