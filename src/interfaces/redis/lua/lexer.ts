import { execution } from './execution.ts'
import { toNumber } from './numbers.ts'
import { LuaError } from './values.ts'

export interface Token {
  /** `<name>`, `<number>`, `<string>`, `<eof>`, or the text of a keyword or symbol. */
  readonly type: string
  /** For a string, this is its content without quotes and escapes. */
  readonly text: string
  readonly line: number
}

const KEYWORDS: ReadonlySet<string> = new Set([
  ...'and break do else elseif end false for function if in'.split(' '),
  ...'local nil not or repeat return then true until while'.split(' ')
])
const SPACE = /[ \t\v\f]+/y
const NEWLINE = /\r\n?|\n\r?/y
const NEWLINES = new RegExp(NEWLINE, 'g')
const REST_OF_LINE = /[^\r\n]*/y
const NAME = /[A-Za-z_]\w*/y
const NUMERAL = /\.?\d[\d.]*([eE][+-]?)?\w*/y
const LONG_BRACKET = /\[=*\[/y
const SYMBOL = /\.{1,3}|[=~<>]=|./sy
const PLAIN_TEXT = /[^\\\r\n'"]+/y
const DECIMAL_ESCAPE = /\d{1,3}/y
const ESCAPES: Readonly<Record<string, string>> = {
  a: '\x07',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  t: '\t',
  v: '\v'
}

export class Lexer {
  readonly #source: string
  readonly #chunkName: string
  #at = 0
  #line = 1

  constructor(source: string, chunkName: string) {
    this.#source = source
    this.#chunkName = chunkName
  }

  next(): Token {
    execution.charge(10)
    this.#skipSpaceAndComments()
    const character = this.#source[this.#at]
    if (character === undefined) return this.#token('<eof>', '<eof>')
    const name = this.#match(NAME)
    if (name !== undefined) return this.#token(KEYWORDS.has(name) ? name : '<name>', name)
    const numeral = this.#match(NUMERAL)
    if (numeral !== undefined) {
      if (toNumber(numeral) === undefined) this.fail('malformed number', numeral)
      return this.#token('<number>', numeral)
    }
    const text = `'"`.includes(character) ? this.#quoted(character) : this.#bracketed('string')
    if (text !== undefined) return this.#token('<string>', text)
    const symbol = this.#match(SYMBOL) as string
    return this.#token(symbol, symbol)
  }

  fail(message: string, near: string): never {
    throw new LuaError(`${this.#chunkName}:${this.#line}: ${message} near '${near.slice(0, 80)}'`)
  }

  #token(type: string, text: string): Token {
    return { type, text, line: this.#line }
  }

  #match(pattern: RegExp): string | undefined {
    const start = this.#at
    pattern.lastIndex = start
    if (!pattern.test(this.#source)) return undefined
    this.#at = pattern.lastIndex
    return this.#source.slice(start, this.#at)
  }

  #skipNewline(): boolean {
    if (this.#match(NEWLINE) === undefined) return false
    this.#line++
    return true
  }

  #skipSpaceAndComments(): void {
    for (;;) {
      this.#match(SPACE)
      if (this.#skipNewline()) continue
      if (!this.#source.startsWith('--', this.#at)) return
      this.#at += 2
      if (this.#bracketed('comment') === undefined) this.#match(REST_OF_LINE)
    }
  }

  #bracketed(what: string): string | undefined {
    const opening = this.#match(LONG_BRACKET)
    if (opening === undefined) return undefined
    this.#skipNewline()
    const end = this.#source.indexOf(opening.replaceAll('[', ']'), this.#at)
    if (end === -1) this.fail(`unfinished long ${what}`, '<eof>')
    const lines = this.#source.slice(this.#at, end).split(NEWLINES)
    this.#at = end + opening.length
    this.#line += lines.length - 1
    return lines.join('\n')
  }

  #quoted(quote: string): string {
    let text = ''
    for (this.#at++; ;) {
      text += this.#match(PLAIN_TEXT) ?? ''
      const character = this.#source[this.#at++]
      if (character === quote) return text
      if (character === undefined) this.fail('unfinished string', '<eof>')
      if (character === '\n' || character === '\r') this.fail('unfinished string', quote + text)
      text += character === '\\' ? this.#escape() : character
    }
  }

  #escape(): string {
    if (this.#skipNewline()) return '\n'
    const digits = this.#match(DECIMAL_ESCAPE)
    if (digits === undefined) {
      const character = this.#source.charAt(this.#at++)
      return ESCAPES[character] ?? character
    }
    if (Number(digits) > 255) this.fail('escape sequence too large', digits)
    return String.fromCharCode(Number(digits))
  }
}
