import { toNumber } from '../../../src/interfaces/redis/lua/numbers.ts'
import * as operators from '../../../src/interfaces/redis/lua/operators.ts'
import {
  type Assignable,
  type Binary,
  type Block,
  type Expression,
  type Field,
  type ForLoop,
  type FunctionBody,
  isMultiple,
  type Statement,
  type Variable
} from '../../../src/interfaces/redis/lua/syntax.ts'
import {
  all,
  isTruthy,
  type LuaFunction,
  raise,
  Table,
  type Value
} from '../../../src/interfaces/redis/lua/values.ts'

// A plain interpreter to compare the compiler with. It looks up variables by name, so it also
// checks how the parser resolves them.

interface Binding {
  readonly name: string
  value: Value
  readonly outer: Binding | undefined
}

interface Scope {
  readonly globals: Table
  readonly varargs: readonly Value[]
  innermost: Binding | undefined
}

/** The values of a `return`, a `break`, or undefined if execution continues. */
type Exit = readonly Value[] | 'break' | undefined

const BINARY: Readonly<Record<string, (a: Value, b: Value) => Value>> = {
  '+': operators.add,
  '-': operators.subtract,
  '*': operators.multiply,
  '/': operators.divide,
  '%': operators.modulo,
  '^': operators.power,
  '..': operators.concatenate,
  '==': operators.equal,
  '<': operators.less,
  '<=': operators.lessOrEqual,
  '~=': (a, b) => !operators.equal(a, b),
  '>': (a, b) => operators.less(b, a),
  '>=': (a, b) => operators.lessOrEqual(b, a)
}
const UNARY = { '-': operators.negate, '#': operators.length, not: (a: Value) => !isTruthy(a) }

export function interpret(chunk: FunctionBody, globals: Table): LuaFunction {
  return closure(chunk, { globals, varargs: [], innermost: undefined })
}

function closure({ parameters, body }: FunctionBody, { globals, innermost }: Scope): LuaFunction {
  return (...args) => {
    const scope = { globals, innermost, varargs: args.slice(parameters.length) }
    return runBlock(body, declare(scope, parameters, args)) ?? []
  }
}

function declare(scope: Scope, variables: readonly Variable[], values: readonly Value[]): Scope {
  for (const [at, { name }] of variables.entries())
    scope.innermost = { name, value: values[at], outer: scope.innermost }
  return scope
}

function runBlock(block: Block, scope: Scope): Exit {
  for (const { statement } of block) {
    const exit = run(statement, scope)
    if (exit !== undefined) return exit
  }
  return undefined
}

function run(statement: Statement, scope: Scope): Exit {
  switch (statement.kind) {
    case 'call':
      return void evaluateAll(statement, scope)
    case 'declare': {
      const { variables, values } = statement
      // The generated programs declare a function without parentheses only as `local function`.
      if (values[0]?.kind !== 'function')
        return void declare(scope, variables, evaluateList(values, scope))
      return run({ kind: 'assign', targets: variables, values }, declare(scope, variables, []))
    }
    case 'assign': {
      const places = statement.targets.map((target) => locate(target, scope))
      const values = evaluateList(statement.values, scope)
      for (const [at, place] of [...places.entries()].reverse()) place.value = values[at]
      return undefined
    }
    case 'do':
      return runBlock(statement.body, { ...scope })
    case 'if': {
      const taken = statement.branches.find(({ condition }) => isTruthy(evaluate(condition, scope)))
      return runBlock(taken?.body ?? statement.otherwise, { ...scope })
    }
    case 'return':
      return evaluateList(statement.values, scope)
    case 'break':
      return 'break'
    default:
      for (const iteration of iterations(statement, scope)) {
        const exit = runBlock(statement.body, iteration)
        if (exit !== undefined) return exit === 'break' ? undefined : exit
      }
      return undefined
  }
}

/** Yields the scope of each iteration of a loop. */
function* iterations(
  loop: ForLoop | Extract<Statement, { condition: unknown }>,
  scope: Scope
): Generator<Scope> {
  if ('variables' in loop) {
    for (const values of loopValues(loop, scope))
      yield declare({ ...scope }, loop.variables, values)
    return
  }
  while (loop.kind === 'repeat' || isTruthy(evaluate(loop.condition, scope))) {
    const inner = { ...scope }
    yield inner
    if (loop.kind === 'repeat' && isTruthy(evaluate(loop.condition, inner))) return
  }
}

function* loopValues({ kind, values }: ForLoop, scope: Scope): Generator<readonly Value[]> {
  if (kind === 'numeric-for') {
    const [start = 0, limit = 0, step = 0] = values.map(
      (value) => toNumber(evaluate(value, scope)) ?? raise('not a number')
    )
    for (let at = start; step > 0 ? at <= limit : at >= limit; at += step) yield [at]
    return
  }
  const [iterator, state, control] = evaluateList(values, scope)
  const advance = (key: Value) => all(operators.callable(iterator)(state, key))
  for (let next = advance(control); next[0] !== undefined; next = advance(next[0])) yield next
}

function locate(target: Assignable, scope: Scope): { value: Value } {
  if (target.kind === 'index')
    return fieldOf(evaluate(target.object, scope), evaluate(target.key, scope))
  let binding = scope.innermost
  while (binding !== undefined && binding.name !== target.name) binding = binding.outer
  return binding ?? fieldOf(scope.globals, target.name)
}

function fieldOf(object: Value, key: Value): { value: Value } {
  return {
    get value() {
      return operators.index(object, key)
    },
    set value(value) {
      operators.assign(object, key, value)
    }
  }
}

function evaluate(expression: Expression, scope: Scope): Value {
  return evaluateAll(expression, scope)[0]
}

function evaluateList(list: readonly Expression[], scope: Scope): Value[] {
  return list.flatMap((item, at) =>
    at === list.length - 1 ? evaluateAll(item, scope) : [evaluate(item, scope)]
  )
}

function evaluateAll(expression: Expression, scope: Scope): readonly Value[] {
  switch (expression.kind) {
    case 'constant':
      return [expression.value]
    case 'varargs':
      return scope.varargs
    case 'parentheses':
      return [evaluate(expression.inner, scope)]
    case 'function':
      return [closure(expression, scope)]
    case 'table':
      return [construct(expression.fields, scope)]
    case 'unary':
      return [UNARY[expression.operator](evaluate(expression.operand, scope))]
    case 'binary':
      return [evaluateBinary(expression, scope)]
    case 'call': {
      const { method, args } = expression
      const object = evaluate(expression.callee, scope)
      const [callee, ...self] =
        method === undefined ? [object] : [operators.index(object, method), object]
      return all(operators.callable(callee)(...self, ...evaluateList(args, scope)))
    }
    default:
      return [locate(expression, scope).value]
  }
}

function evaluateBinary({ operator, left, right }: Binary, scope: Scope): Value {
  const value = evaluate(left, scope)
  const apply = BINARY[operator]
  if (apply !== undefined) return apply(value, evaluate(right, scope))
  return isTruthy(value) === (operator === 'or') ? value : evaluate(right, scope)
}

function construct(fields: readonly Field[], scope: Scope): Table {
  const table = new Table()
  let count = 0
  for (const [at, { key, value }] of fields.entries()) {
    if (key !== undefined) table.set(evaluate(key, scope), evaluate(value, scope))
    else if (at < fields.length - 1 || !isMultiple(value))
      table.set(++count, evaluate(value, scope))
    else for (const item of evaluateAll(value, scope)) table.set(++count, item)
  }
  return table
}
