import { Lexer, type Token } from './lexer.ts'
import { toNumber } from './numbers.ts'
import {
  type Assignable,
  type BinaryOperator,
  type Block,
  type Branch,
  type Expression,
  type Field,
  type FunctionBody,
  PRECEDENCE,
  type Statement,
  UNARY_PRECEDENCE,
  type Variable
} from './syntax.ts'

// These limits are those of the reference implementation.
const NESTING_MAX = 200
const LOCALS_MAX = 200
const LIST_LENGTH_MAX = 250

const BLOCK_ENDS: ReadonlySet<string> = new Set(['else', 'elseif', 'end', 'until', '<eof>'])
const ARGUMENT_STARTS: ReadonlySet<string> = new Set(['(', '{', '<string>'])

interface FunctionScope {
  readonly parent: FunctionScope | undefined
  readonly locals: Variable[]
  isVariadic: boolean
  usesVarargs?: true
  loopDepth: number
}

/** Parses a chunk of Lua 5.1. Throws a LuaError if it is not valid. */
export function parse(source: string, chunkName: string): FunctionBody {
  return new Parser(new Lexer(source, chunkName)).chunk()
}

class Parser {
  readonly #lexer: Lexer
  #token: Token
  #lookahead: Token | undefined
  #scope: FunctionScope = { parent: undefined, locals: [], isVariadic: true, loopDepth: 0 }
  readonly #used = new Set<Variable>()
  #variableCount = 0
  #nesting = 0

  constructor(lexer: Lexer) {
    this.#lexer = lexer
    this.#token = lexer.next()
  }

  chunk(): FunctionBody {
    const body = this.#statements()
    this.#expect('<eof>')
    return { kind: 'function', parameters: [], isVariadic: true, body }
  }

  #statements(): Block {
    this.#nest()
    const block: Block[number][] = []
    while (!BLOCK_ENDS.has(this.#token.type)) {
      const { line } = this.#token
      const statement = this.#statement()
      block.push({ line, statement })
      this.#accept(';')
      if (statement.kind === 'return' || statement.kind === 'break') break
    }
    this.#nesting--
    return block
  }

  #block(): Block {
    return this.#scoped(() => this.#statements())
  }

  #statement(): Statement {
    const opening = this.#token
    if (this.#accept('local')) return this.#declaration()
    if (this.#accept('if')) return this.#conditional(opening)
    if (this.#accept('for')) return this.#scoped(() => this.#forLoop(opening))
    if (this.#accept('repeat')) return this.#scoped(() => this.#repeatLoop(opening))
    if (this.#accept('function')) return this.#namedFunction(opening)
    if (this.#accept('do')) return { kind: 'do', body: this.#closed(this.#block(), 'end', opening) }
    if (this.#accept('while')) {
      const condition = this.#expression()
      return { kind: 'while', line: opening.line, condition, body: this.#loopBody(opening) }
    }
    if (this.#accept('return')) {
      const isEmpty = BLOCK_ENDS.has(this.#token.type) || this.#token.type === ';'
      return { kind: 'return', values: isEmpty ? [] : this.#expressions() }
    }
    if (this.#accept('break')) {
      return this.#scope.loopDepth > 0 ? { kind: 'break' } : this.#fail('no loop to break')
    }
    return this.#callOrAssignment()
  }

  #declaration(): Statement {
    const opening = this.#token
    if (this.#accept('function')) {
      const variables = [this.#declare(this.#name())]
      return { kind: 'declare', variables, values: [this.#function(opening, false)] }
    }
    const names = this.#list(() => this.#name())
    const values = this.#accept('=') ? this.#expressions() : []
    return { kind: 'declare', variables: names.map((name) => this.#declare(name)), values }
  }

  #conditional(opening: Token): Statement {
    const branches: Branch[] = []
    do {
      const { line } = this.#token
      const condition = this.#expression()
      this.#expect('then')
      branches.push({ line, condition, body: this.#block() })
    } while (this.#accept('elseif'))
    const otherwise = this.#closed(this.#accept('else') ? this.#block() : [], 'end', opening)
    return { kind: 'if', branches, otherwise }
  }

  #forLoop(opening: Token): Statement {
    const names = this.#list(() => this.#name())
    const isNumeric = names.length === 1 && this.#accept('=')
    if (!isNumeric && !this.#accept('in')) this.#fail("'=' or 'in' expected")
    const values = isNumeric ? this.#range() : this.#expressions()
    const variables = names.map((name) => this.#declare(name))
    const body = this.#loopBody(opening)
    return { kind: isNumeric ? 'numeric-for' : 'generic-for', variables, values, body }
  }

  #range(): Expression[] {
    const start = this.#expression()
    this.#expect(',')
    const limit = this.#expression()
    return [start, limit, this.#accept(',') ? this.#expression() : { kind: 'constant', value: 1 }]
  }

  #loopBody(opening: Token): Block {
    this.#expect('do')
    this.#scope.loopDepth++
    const body = this.#closed(this.#block(), 'end', opening)
    this.#scope.loopDepth--
    return body
  }

  #repeatLoop(opening: Token): Statement {
    this.#scope.loopDepth++
    const body = this.#closed(this.#statements(), 'until', opening)
    this.#scope.loopDepth--
    return { kind: 'repeat', body, line: this.#token.line, condition: this.#expression() }
  }

  #namedFunction(opening: Token): Statement {
    let target = this.#resolve(this.#name())
    while (this.#accept('.')) target = this.#member(target)
    const isMethod = this.#accept(':')
    if (isMethod) target = this.#member(target)
    return { kind: 'assign', targets: [target], values: [this.#function(opening, isMethod)] }
  }

  #callOrAssignment(): Statement {
    const head = this.#suffixed()
    if (head.kind === 'call') return head
    const rest = this.#accept(',') ? this.#list(() => this.#suffixed()) : []
    const targets = [head, ...rest].map((target) => {
      const { kind } = target
      return kind === 'local' || kind === 'global' || kind === 'index'
        ? target
        : this.#fail('syntax error')
    })
    this.#expect('=')
    return { kind: 'assign', targets, values: this.#expressions() }
  }

  #function(opening: Token, isMethod: boolean): FunctionBody {
    const parent = this.#scope
    const scope: FunctionScope = { parent, locals: [], isVariadic: false, loopDepth: 0 }
    this.#scope = scope
    if (isMethod) this.#declare('self')
    this.#expect('(')
    if (this.#token.type !== ')') {
      do {
        scope.isVariadic = this.#accept('...')
        if (!scope.isVariadic) this.#declare(this.#name())
      } while (!scope.isVariadic && this.#accept(','))
    }
    this.#expect(')')
    const { isVariadic } = scope
    const parameters = [...scope.locals]
    const variable = isVariadic ? this.#declare('arg') : undefined
    const body = this.#closed(this.#block(), 'end', opening)
    this.#scope = parent
    const parsed = { kind: 'function', parameters, isVariadic, body } as const
    if (variable === undefined || !this.#used.has(variable)) return parsed
    return { ...parsed, arg: { variable, isNil: scope.usesVarargs === true } }
  }

  #expressions(): Expression[] {
    return this.#list(() => this.#expression())
  }

  /** Parses an expression whose operators have a higher precedence than `limit`. */
  #expression(limit = 0): Expression {
    this.#nest()
    let left = this.#operand()
    for (;;) {
      const operator = this.#token.type as BinaryOperator
      const precedence = PRECEDENCE[operator] ?? 0
      if (precedence <= limit) break
      this.#advance()
      const isRightAssociative = operator === '..' || operator === '^'
      const right = this.#expression(isRightAssociative ? precedence - 1 : precedence)
      left = { kind: 'binary', operator, left, right }
    }
    this.#nesting--
    return left
  }

  #operand(): Expression {
    const { type } = this.#token
    switch (type) {
      case 'not':
      case '-':
      case '#':
        this.#advance()
        return { kind: 'unary', operator: type, operand: this.#expression(UNARY_PRECEDENCE) }
      case '<number>':
        return { kind: 'constant', value: toNumber(this.#advance().text) }
      case '<string>':
        return { kind: 'constant', value: this.#advance().text }
      case 'nil':
      case 'true':
      case 'false':
        this.#advance()
        return { kind: 'constant', value: type === 'nil' ? undefined : type === 'true' }
      case '...':
        if (!this.#scope.isVariadic) this.#fail("cannot use '...' outside a vararg function")
        this.#advance()
        this.#scope.usesVarargs = true
        return { kind: 'varargs' }
      case '{':
        return this.#table(this.#advance())
      case 'function':
        return this.#function(this.#advance(), false)
      default:
        return this.#suffixed()
    }
  }

  #primary(): Expression {
    const opening = this.#token
    if (opening.type === '<name>') return this.#resolve(this.#name())
    if (!this.#accept('(')) this.#fail('unexpected symbol')
    return { kind: 'parentheses', inner: this.#closed(this.#expression(), ')', opening) }
  }

  #suffixed(): Expression {
    let object = this.#primary()
    for (;;) {
      const token = this.#token
      if (this.#accept('.')) {
        object = this.#member(object)
      } else if (this.#accept('[')) {
        object = { kind: 'index', object, key: this.#closed(this.#expression(), ']', token) }
      } else if (token.type === ':' || ARGUMENT_STARTS.has(token.type)) {
        const method = this.#accept(':') ? this.#name() : undefined
        object = { kind: 'call', callee: object, method, args: this.#arguments() }
      } else {
        return object
      }
    }
  }

  #member(object: Expression): Assignable {
    return { kind: 'index', object, key: { kind: 'constant', value: this.#name() } }
  }

  #arguments(): Expression[] {
    const opening = this.#token
    if (!ARGUMENT_STARTS.has(opening.type)) this.#fail('function arguments expected')
    if (!this.#accept('(')) return [this.#operand()]
    return this.#closed(this.#token.type === ')' ? [] : this.#expressions(), ')', opening)
  }

  #table(opening: Token): Expression {
    const fields: Field[] = []
    while (this.#token.type !== '}') {
      const key = this.#fieldKey()
      if (key !== undefined) this.#expect('=')
      fields.push({ key, value: this.#expression() })
      if (!this.#accept(',') && !this.#accept(';')) break
    }
    return { kind: 'table', fields: this.#closed(fields, '}', opening) }
  }

  #fieldKey(): Expression | undefined {
    const token = this.#token
    if (this.#accept('[')) return this.#closed(this.#expression(), ']', token)
    if (token.type !== '<name>') return undefined
    this.#lookahead = this.#lexer.next()
    return this.#lookahead.type === '=' ? { kind: 'constant', value: this.#name() } : undefined
  }

  #declare(name: string): Variable {
    const variable: Variable = { kind: 'local', id: this.#variableCount++, name }
    if (this.#scope.locals.push(variable) > LOCALS_MAX) {
      this.#fail(`function has more than ${LOCALS_MAX} local variables`)
    }
    return variable
  }

  #resolve(name: string): Assignable {
    for (let scope: FunctionScope | undefined = this.#scope; scope; scope = scope.parent) {
      const variable = scope.locals.findLast((local) => local.name === name)
      if (variable === undefined) continue
      this.#used.add(variable)
      return variable
    }
    return { kind: 'global', name }
  }

  #scoped<T>(parseScope: () => T): T {
    const { length } = this.#scope.locals
    const result = parseScope()
    this.#scope.locals.length = length
    return result
  }

  #list<T>(parseItem: () => T): T[] {
    const items = [parseItem()]
    while (this.#accept(',')) items.push(parseItem())
    if (items.length > LIST_LENGTH_MAX) this.#fail('function or expression too complex')
    return items
  }

  #nest(): void {
    if (++this.#nesting > NESTING_MAX) this.#fail('chunk has too many syntax levels')
  }

  /** Consumes the token that closes `opening`, and returns `content`. */
  #closed<T>(content: T, closing: string, opening: Token): T {
    if (this.#token.type !== closing && this.#token.line !== opening.line) {
      this.#fail(`'${closing}' expected (to close '${opening.type}' at line ${opening.line})`)
    }
    this.#expect(closing)
    return content
  }

  #name(): string {
    return this.#expect('<name>').text
  }

  #expect(type: string): Token {
    return this.#token.type === type ? this.#advance() : this.#fail(`'${type}' expected`)
  }

  #accept(type: string): boolean {
    if (this.#token.type !== type) return false
    this.#advance()
    return true
  }

  #advance(): Token {
    const token = this.#token
    this.#token = this.#lookahead ?? this.#lexer.next()
    this.#lookahead = undefined
    return token
  }

  #fail(message: string): never {
    return this.#lexer.fail(message, this.#token.text)
  }
}
