import { parseDuration } from '../../base/platform/units.ts'
import { utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { boundsProblem, type Increment } from '../../base/protocol/keys/operation.ts'
import { TTL_MS_MAX } from '../../base/protocol/limits.ts'
import type { ReadRecord } from '../../base/protocol/reads/read.ts'
import type {
  Condition,
  TransactionRequest,
  TransactionStep
} from '../../client/operations/transactions/transaction-steps.ts'
import { checkSize } from '../../interfaces/http/json-bytes.ts'
import { decodeBase64url } from '../../interfaces/http/url-keys.ts'
import { isSameJsonOrText } from '../../interfaces/http/value-conditions.ts'
import { InvalidOptions } from '../../node/options.ts'

// Parses the text format of `keymesh txn`, in which a line is a condition, an operation or `else`.

/** Throws InvalidOptions or BadRequest, with the line number in the message. */
export function parseLines(text: string, isBase64url: boolean): TransactionRequest {
  const checks: Condition[] = []
  const branches: [steps: TransactionStep[], otherwise: TransactionStep[]] = [[], []]
  const [steps, otherwise] = branches
  let branch = steps
  // Spreadsheets on macOS export lines that end with a bare carriage return.
  const lines = text.split(text.includes('\n') ? /\r?\n/ : '\r')
  for (const [i, line] of lines.entries()) {
    const parser = new LineParser(
      `line ${i + 1}`,
      isBase64url,
      splitWords(line.trimEnd(), `line ${i + 1}`)
    )
    const first = parser.verb()
    if (first === undefined) continue
    if (first === 'else') {
      if (branch === otherwise) parser.fail('"else" may appear only once')
      parser.expectEnd()
      branch = otherwise
    } else if (first === 'if') {
      if (branch === otherwise) parser.fail('conditions must come before "else"')
      checks.push(parser.check())
    } else branch.push(parser.step(first))
  }
  return { if: checks, steps, otherwise }
}

class LineParser {
  readonly #location: string
  readonly #isBase64url: boolean
  readonly #tokens: readonly string[]
  /** The tokens without their quotes. */
  readonly #words: readonly string[]
  #next = 0

  constructor(location: string, isBase64url: boolean, tokens: readonly string[]) {
    this.#location = location
    this.#isBase64url = isBase64url
    this.#tokens = tokens
    this.#words = tokens.map((token) => unquote(token, location))
  }

  /** Returns the first word, or undefined for an empty line. */
  verb(): string | undefined {
    return this.#words[this.#next++]
  }

  check(): Condition {
    const key = this.#key()
    const what = this.#words[this.#next++]
    const check = this.#parseCheck(key, what)
    this.expectEnd()
    return check
  }

  step(verb: string): TransactionStep {
    const step = this.#parseStep(verb)
    this.expectEnd()
    return step
  }

  expectEnd(): void {
    const extra = this.#words[this.#next]
    if (extra === undefined) return
    this.fail(`unexpected word ${JSON.stringify(extra)}; quote keys and values that contain spaces`)
  }

  fail(what: string): never {
    throw new InvalidOptions(`${this.#location}: ${what}`)
  }

  #parseCheck(key: Uint8Array, what: string | undefined): Condition {
    switch (what) {
      case 'revision':
        return { type: 'revision', key, revision: this.#revision() }
      case 'exists':
        return { type: 'exists', key, exists: true }
      case 'absent':
        return { type: 'exists', key, exists: false }
      case '=': {
        const isQuoted = this.#tokens[this.#next]?.startsWith('"')
        const isSameValue = isQuoted ? isSameQuotedWord : isSameJsonOrText
        return { type: 'value', key, value: this.#value(), isSameValue }
      }
      case 'lock':
        return { type: 'lock', key, isInternal: false, token: this.#token() }
      default:
        return this.fail(
          'expected "revision R", "exists", "absent", "= VALUE" or "lock TOKEN" after the key'
        )
    }
  }

  #parseStep(verb: string): TransactionStep {
    switch (verb) {
      case 'put': {
        const key = this.#key()
        const value = this.#value()
        if (this.#words[this.#next] !== 'keep-ttl')
          return { type: 'put', key, value, ...this.#ttl() }
        this.#next++
        return { type: 'put', key, value, keepTtl: true }
      }
      case 'delete':
        return { type: 'delete', key: this.#key() }
      case 'get':
        return { type: 'get', key: this.#key() }
      case 'increment':
        return this.#increment()
      default:
        return this.fail(
          `unknown operation ${JSON.stringify(verb)}; expected if, put, delete, get, ` +
            'increment or else'
        )
    }
  }

  #word(what: string): string {
    return this.#words[this.#next++] ?? this.fail(`${what} is missing`)
  }

  #key(): Uint8Array {
    const word = this.#word('KEY')
    const key = this.#isBase64url ? decodeBase64url(word) : utf8(word)
    if (key === undefined) this.fail(`${JSON.stringify(word)} is not base64url without padding`)
    return checkSize(key, 'key', this.#location)
  }

  #value(): Uint8Array {
    return checkSize(utf8(this.#word('VALUE')), 'value', this.#location)
  }

  #ttl(): { readonly ttlMs?: number } {
    if (this.#words[this.#next] !== 'ttl') return {}
    this.#next++
    const word = this.#word('TIME after ttl')
    const ttlMs = parseDuration(word)
    if (ttlMs !== undefined && ttlMs >= 1 && ttlMs <= TTL_MS_MAX) return { ttlMs }
    return this.fail(
      `ttl must be a duration from 1ms to ${TTL_MS_MAX / 86_400_000}d, such as 10s, not ${word}`
    )
  }

  #revision(): number {
    return this.#number('R', /^\d{1,16}$/, 'the revision must be an integer of 0 or more')
  }

  #token(): number {
    return this.#number('TOKEN', /^(?!0+$)\d{1,16}$/, 'the token must be a positive integer')
  }

  #increment(): Increment {
    const key = this.#key()
    const isDefault = ['ttl', 'min', 'max', undefined].includes(this.#words[this.#next])
    const by = isDefault ? 1 : this.#integer('the increment')
    let options: Pick<Increment, 'ttlMs' | 'min' | 'max'> = {}
    for (;;) {
      const word = this.#words[this.#next]
      if (word === 'ttl' && options.ttlMs === undefined) options = { ...options, ...this.#ttl() }
      else if ((word === 'min' || word === 'max') && options[word] === undefined) {
        this.#next++
        options = { ...options, [word]: this.#integer(`the value of ${word}`) }
      } else break
    }
    const problem = boundsProblem(options)
    return problem === undefined ? { type: 'increment', key, by, ...options } : this.fail(problem)
  }

  #integer(what: string): number {
    return this.#number(what, /^[+-]?\d{1,16}$/, `${what} must be a safe integer`)
  }

  #number(what: string, syntax: RegExp, rule: string): number {
    const word = this.#word(what)
    if (syntax.test(word) && Number.isSafeInteger(Number(word))) return Number(word)
    return this.fail(`${rule}, not ${word}`)
  }
}

/** `"5"` is the word 5, as in a put, but also the string as `keymesh get` prints it. */
function isSameQuotedWord(record: ReadRecord, word: Uint8Array): boolean {
  const quoted = utf8(JSON.stringify(utf8Text(word)))
  return isSameJsonOrText(record, word) || isSameJsonOrText(record, quoted)
}

/** Matches white space, a comment, a quoted word or a bare word. */
const TOKEN = /\s+|#.*|"(?:[^"\\]|\\.)*"|'[^']*'|[^\s"']+/sy

/** Splits a line into words, which keep their quotes, up to a `#` comment. */
function splitWords(line: string, location: string): readonly string[] {
  const words: string[] = []
  let isSeparated = true
  TOKEN.lastIndex = 0
  while (TOKEN.lastIndex < line.length) {
    const from = TOKEN.lastIndex
    const [token] = TOKEN.exec(line) ?? []
    if (token === undefined) {
      throw new InvalidOptions(
        `${location}: the closing quote is missing in ` +
          `${JSON.stringify(line.slice(from, from + 20))}`
      )
    }
    const isSpace = /^\s/.test(token)
    if (!isSpace && !isSeparated) {
      throw new InvalidOptions(
        `${location}: a word contains a quote; put quotes around the whole word`
      )
    }
    isSeparated = isSpace
    const [lineBreak] = /^["']/.test(token) ? [] : (/[\r\v\f\x85\u2028\u2029]/.exec(token) ?? [])
    if (lineBreak !== undefined) {
      const code = lineBreak.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')
      throw new InvalidOptions(
        `${location}: the line break U+${code} is not supported; end all lines with LF`
      )
    }
    if (token.startsWith('#')) return words
    if (/^[\u2018\u201c\u201e]/.test(token)) {
      throw new InvalidOptions(`${location}: ${token[0]} is a typographic quote; use " or '`)
    }
    if (!isSpace) words.push(token)
  }
  return words
}

/** Only double-quoted words support escapes. */
function unquote(token: string, location: string): string {
  if (token.startsWith("'")) return token.slice(1, -1)
  if (!token.startsWith('"')) return token
  let text: unknown
  try {
    text = JSON.parse(token)
  } catch {
    throw new InvalidOptions(
      `${location}: ${token.slice(0, 40)} is not a valid JSON string; check its escapes`
    )
  }
  if (typeof text === 'string' && text.isWellFormed()) return text
  throw new InvalidOptions(`${location}: the text is not valid Unicode (unpaired surrogate)`)
}
