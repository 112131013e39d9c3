import { unreachable } from '../../../base/platform/assert.ts'
import { execution } from './execution.ts'
import { parse } from './parser.ts'
import { RUNTIME } from './runtime.ts'
import {
  type Assignable,
  type Binary,
  type Block,
  type Branch,
  type Call,
  type Expression,
  type Field,
  type ForLoop,
  type FunctionBody,
  isMultiple,
  type Statement,
  type Variable
} from './syntax.ts'
import { LuaError, type LuaFunction, type Table } from './values.ts'

// Compiles Lua to JavaScript. No text of a script becomes code: variables are numbered, and strings
// and names are passed in an array of constants. The code consists only of the templates in this
// file and of integers. It never reads a JavaScript property of a Lua value.

/** V8's own compilation cannot be interrupted, so the size of its input must be limited. */
export const SOURCE_BYTES_MAX = 256 * 1024
const CODE_LENGTH_PER_STEP = 16
const INTERNED_LENGTH_MAX = 64

const OPERATORS = {
  '+': 'add',
  '-': 'subtract',
  '*': 'multiply',
  '/': 'divide',
  '%': 'modulo',
  '^': 'power',
  '..': 'concatenate',
  '==': 'equal',
  '~=': 'notEqual',
  '<': 'less',
  '<=': 'lessOrEqual',
  '>': 'greater',
  '>=': 'greaterOrEqual'
} satisfies Record<string, keyof typeof RUNTIME>

/** Returns the chunk as a function. Throws a LuaError if the source is not valid. */
export function compile(source: string, chunkName: string, globals: Table): LuaFunction {
  if (source.length > SOURCE_BYTES_MAX) {
    throw new LuaError(`the script has ${source.length} bytes; the maximum is ${SOURCE_BYTES_MAX}`)
  }
  execution.charge(source.length)
  const { code, constants } = generate(parse(source, chunkName))
  const body = `'use strict';const {${Object.keys(RUNTIME)}}=runtime;return ${code}`
  const chunk = new Function('runtime', 'constants', 'globals', body)(RUNTIME, constants, globals)
  execution.check()
  return chunk
}

export function generate(chunk: FunctionBody): { code: string; constants: readonly unknown[] } {
  const generator = new CodeGenerator()
  return {
    code: generator.function(chunk),
    constants: Array.from(generator.constants.keys(), intern)
  }
}

/**
 * V8 keeps a single copy of each property name. Two such strings are compared by their address,
 * which makes the lookups of fields and globals faster.
 */
function intern(constant: unknown): unknown {
  const isName = typeof constant === 'string' && constant.length <= INTERNED_LENGTH_MAX
  return isName ? Object.keys({ [constant]: true })[0] : constant
}

class CodeGenerator {
  readonly constants = new Map<unknown, number>()

  /**
   * Each generated function has a temporary, `held`, for an operand that is used twice. One is
   * enough, because no Lua code runs between the two uses.
   */
  function({ parameters, isVariadic, arg, body }: FunctionBody): string {
    const names = [...parameters.map(nameOf), ...(isVariadic ? ['...varargs'] : [])]
    const packed = arg && `let ${nameOf(arg.variable)}${arg.isNil ? '' : '=pack(varargs)'};`
    const code = (packed ?? '') + this.#block(body)
    const guarded = `try{${code}return NO_VALUES}finally{execution.leave()}`
    return `((${names})=>{let held;execution.enter(${stepsOf(code)});${guarded}})`
  }

  #block(block: Block): string {
    let code = ''
    for (const { line, statement } of block)
      code += `execution.line=${line};${this.#statement(statement)}\n`
    return code
  }

  #statement(statement: Statement): string {
    switch (statement.kind) {
      case 'call':
        return `${this.#call(statement, 'statement')};`
      case 'declare':
        return this.#declare(statement.variables.map(nameOf), statement.values)
      case 'assign':
        return this.#assign(statement.targets, statement.values)
      case 'do':
        return `{${this.#block(statement.body)}}`
      case 'while':
        return loop(';;', `if(!${this.#condition(statement)})break;${this.#block(statement.body)}`)
      case 'repeat':
        return loop(';;', `${this.#block(statement.body)}if(${this.#condition(statement)})break;`)
      case 'numeric-for':
        return this.#numericFor(statement)
      case 'generic-for':
        return this.#genericFor(statement)
      case 'if': {
        const branches = statement.branches.map(
          (branch) => `if(${this.#condition(branch)}){${this.#block(branch.body)}}else `
        )
        return `${branches.join('')}{${this.#block(statement.otherwise)}}`
      }
      case 'return': {
        const { values } = statement
        if (values.length !== 1) return `return [${this.#list(values)}];`
        return `return ${this.#results(values[0] as Expression)};`
      }
      case 'break':
        return 'break;'
      default:
        return unreachable(statement)
    }
  }

  #condition({ line, condition }: Branch): string {
    return `(execution.line=${line},isTruthy(${this.#value(condition)}))`
  }

  #declare(names: readonly string[], values: readonly Expression[]): string {
    if (values.length === 0) return `let ${names};`
    if (values.length !== names.length) return destructure(names, `[${this.#list(values)}]`)
    return `let ${values.map((value, at) => `${names[at]}=${this.#value(value)}`)};`
  }

  /** Lua evaluates all operands first, and then assigns from right to left. */
  #assign(targets: readonly Assignable[], values: readonly Expression[]): string {
    let operands = ''
    let stores = ''
    for (const [at, target] of targets.entries()) {
      if (target.kind === 'index')
        operands += this.#declare([`object${at}`, `key${at}`], [target.object, target.key])
      stores = this.#store(target, at) + stores
    }
    const names = targets.map((_, at) => `value${at}`)
    return `{${operands}${this.#declare(names, values)}${stores}}`
  }

  #store(target: Assignable, at: number): string {
    if (target.kind === 'local') return `${nameOf(target)}=value${at};`
    if (target.kind === 'global')
      return `assign(globals,${this.#constant(target.name)},value${at});`
    return `assign(object${at},key${at},value${at},${this.#origin(target.object)});`
  }

  #numericFor({ variables, values, body }: ForLoop): string {
    const range = `range([${values.map((value) => this.#value(value))}])`
    const iteration = `let ${variables.map(nameOf)}=counter;${this.#block(body)}`
    const head = ';step>0?counter<=limit:counter>=limit;counter+=step'
    return `{${destructure(['counter', 'limit', 'step'], range)}${loop(head, iteration)}}`
  }

  #genericFor({ variables, values, body }: ForLoop): string {
    const names = variables.map(nameOf)
    const next = destructure(names, 'all(callable(iterator)(state,control))')
    const iteration = `${next}if((control=${names[0]})===undefined)break;${this.#block(body)}`
    return `{${this.#declare(['iterator', 'state', 'control'], values)}${loop(';;', iteration)}}`
  }

  #list(expressions: readonly Expression[]): string[] {
    return expressions.map((expression, at) => {
      const expands = at === expressions.length - 1 && isMultiple(expression)
      return expands ? `...all(${this.#results(expression)})` : this.#value(expression)
    })
  }

  #results(expression: Expression): string {
    if (expression.kind === 'call') return this.#call(expression)
    return expression.kind === 'varargs' ? 'varargs' : this.#value(expression)
  }

  #value(expression: Expression): string {
    execution.charge(10)
    switch (expression.kind) {
      case 'constant':
        return this.#constant(expression.value)
      case 'local':
        return nameOf(expression)
      case 'global':
        return `index(globals,${this.#constant(expression.name)})`
      case 'index': {
        const { object, key } = expression
        return `index(${this.#value(object)},${this.#value(key)},${this.#origin(object)})`
      }
      case 'call':
      case 'varargs':
        return `first(${this.#results(expression)})`
      case 'parentheses':
        return this.#value(expression.inner)
      case 'function':
        return this.function(expression)
      case 'table':
        return this.#table(expression.fields)
      case 'binary':
        return this.#binary(expression)
      case 'unary': {
        const { operator, operand } = expression
        if (operator === 'not') return `!isTruthy(${this.#value(operand)})`
        const apply = operator === '-' ? 'negate' : 'length'
        return `${apply}(${this.#value(operand)},${this.#origin(operand)})`
      }
      default:
        return unreachable(expression)
    }
  }

  #binary({ operator, left, right }: Binary): string {
    const [a, b] = [this.#value(left), this.#value(right)]
    if (operator === 'and') return `(isTruthy(held=${a})?${b}:held)`
    if (operator === 'or') return `(isTruthy(held=${a})?held:${b})`
    return `${OPERATORS[operator]}(${a},${b},${this.#constant([originOf(left), originOf(right)])})`
  }

  #call({ callee, method, args }: Call, lookUp = 'callable'): string {
    const operands = `${this.#value(callee)},`
    const origin = this.#origin(callee)
    if (method === undefined) return `${lookUp}(${operands}${origin})(${this.#list(args)})`
    const lookup = `index(held=${operands}${this.#constant(method)},${origin})`
    return `callable(${lookup},${this.#constant(`method '${method}'`)})(held,${this.#list(args)})`
  }

  #table(fields: readonly Field[]): string {
    const hasKey = fields.map(({ key }) => key !== undefined)
    const operands = this.#list(
      fields.flatMap(({ key, value }): Expression[] =>
        key === undefined ? [value] : [key, { kind: 'parentheses', inner: value }]
      )
    )
    return hasKey.includes(true)
      ? `record(${this.#constant(hasKey)},[${operands}])`
      : `list([${operands}])`
  }

  #origin(expression: Expression): string {
    return this.#constant(originOf(expression))
  }

  #constant(value: unknown): string {
    if (value === undefined || typeof value === 'boolean' || Number.isSafeInteger(value))
      return String(value)
    if (!this.constants.has(value)) this.constants.set(value, this.constants.size)
    return `constants[${this.constants.get(value)}]`
  }
}

function nameOf(variable: Variable): string {
  return `local${variable.id}`
}

function originOf(expression: Expression): string | undefined {
  if (expression.kind === 'local' || expression.kind === 'global')
    return `${expression.kind} '${expression.name}'`
  if (expression.kind !== 'index') return undefined
  const { key } = expression
  return `field '${key.kind === 'constant' && typeof key.value === 'string' ? key.value : '?'}'`
}

/** An object pattern is faster than an array pattern, which would use the iterator protocol. */
function destructure(names: readonly string[], array: string): string {
  return `let {${names.map((name, at) => `${at}:${name}`)}}=${array};`
}

function loop(head: string, body: string): string {
  return `for(${head}){execution.charge(${stepsOf(body)});${body}}`
}

function stepsOf(code: string): number {
  return 1 + Math.floor(code.length / CODE_LENGTH_PER_STEP)
}
