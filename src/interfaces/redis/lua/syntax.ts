// The syntax tree of Lua 5.1. The parser resolves names, so each local variable has a unique id.

export interface Variable {
  readonly kind: 'local'
  readonly id: number
  readonly name: string
}

export type Assignable =
  | Variable
  | { readonly kind: 'global'; readonly name: string }
  | { readonly kind: 'index'; readonly object: Expression; readonly key: Expression }

export interface Call {
  readonly kind: 'call'
  /** For a method call, this is the object. */
  readonly callee: Expression
  readonly method: string | undefined
  readonly args: readonly Expression[]
}

export interface FunctionBody {
  readonly kind: 'function'
  readonly parameters: readonly Variable[]
  readonly isVariadic: boolean
  /** The local `arg`, if the function uses it. It is nil if the function also uses `...`. */
  readonly arg?: { readonly variable: Variable; readonly isNil: boolean }
  readonly body: Block
}

/** A field without a key gets the next integer key. */
export interface Field {
  readonly key: Expression | undefined
  readonly value: Expression
}

export type UnaryOperator = 'not' | '-' | '#'
export type BinaryOperator = keyof typeof PRECEDENCE

export const PRECEDENCE = {
  or: 1,
  and: 2,
  '<': 3,
  '>': 3,
  '<=': 3,
  '>=': 3,
  '~=': 3,
  '==': 3,
  '..': 4,
  '+': 5,
  '-': 5,
  '*': 6,
  '/': 6,
  '%': 6,
  '^': 8
} as const
export const UNARY_PRECEDENCE = 7

export interface Binary {
  readonly kind: 'binary'
  readonly operator: BinaryOperator
  readonly left: Expression
  readonly right: Expression
}

export type Expression =
  | Assignable
  | Call
  | FunctionBody
  | Binary
  | { readonly kind: 'constant'; readonly value: undefined | boolean | number | string }
  | { readonly kind: 'varargs' }
  | { readonly kind: 'parentheses'; readonly inner: Expression }
  | { readonly kind: 'unary'; readonly operator: UnaryOperator; readonly operand: Expression }
  | { readonly kind: 'table'; readonly fields: readonly Field[] }

export interface Branch {
  readonly line: number
  readonly condition: Expression
  readonly body: Block
}

/** A numeric loop has one variable, and its values are the start, the limit and the step. */
export interface ForLoop {
  readonly kind: 'numeric-for' | 'generic-for'
  readonly variables: readonly Variable[]
  readonly values: readonly Expression[]
  readonly body: Block
}

export type Statement =
  | Call
  | ForLoop
  | {
      readonly kind: 'declare'
      readonly variables: readonly Variable[]
      readonly values: readonly Expression[]
    }
  | {
      readonly kind: 'assign'
      readonly targets: readonly Assignable[]
      readonly values: readonly Expression[]
    }
  | { readonly kind: 'do'; readonly body: Block }
  | ({ readonly kind: 'while' | 'repeat' } & Branch)
  | { readonly kind: 'if'; readonly branches: readonly Branch[]; readonly otherwise: Block }
  | { readonly kind: 'return'; readonly values: readonly Expression[] }
  | { readonly kind: 'break' }

export type Block = readonly { readonly line: number; readonly statement: Statement }[]

/** Whether an expression yields all of its values when it is the last one of a list. */
export function isMultiple(expression: Expression | undefined): boolean {
  return expression?.kind === 'call' || expression?.kind === 'varargs'
}
