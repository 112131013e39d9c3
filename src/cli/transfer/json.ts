import { errorMessage, isError } from '../../base/platform/errors.ts'
import { LEVELS_MAX } from '../../base/protocol/encoding/json-syntax.ts'
import { type Format, type Input, invalidLine, LINE_LENGTH_MAX, type Line } from './format.ts'
import { type Fields, quote, type Row, refuse } from './record.ts'

/** Writes one object per line. Also reads indented objects, and an array of objects. */
export const JSON_LINES: Format = { header: '', write: writeLine, read: readObjects }

/** Matches any JSON value but a string. Most text is no JSON, and a syntax error is slow. */
export const MAY_BE_JSON = /^\s*([[{]|(-?\d+(\.\d+)?([eE][+-]?\d+)?|true|false|null)\s*$)/
/** Captures each number of a JSON text, and whatever looks like one within a string. */
const NUMBERS = /(?:^|[:,[])\s*(-?\d[\d.eE+-]*)(?=\s*(?:[,\]}]|$))/g
const COMMENT = /^(#|\/\/)/

/** The first line that is neither empty nor a comment. */
export const firstLineOf = (text: string): string =>
  /^[ \t]*(?!#|\/\/)(\S.*)/m.exec(text)?.[1]?.trim() ?? ''

/**
 * Like `JSON.parse`, but loses no digits: if it would change one number, all are returned as
 * `JSON.rawJSON` objects. That takes five times as long.
 */
export function parseExactly(text: string): unknown {
  const parsed: unknown = JSON.parse(text)
  const isExact = text.matchAll(NUMBERS).every(([, digits]) => `${Number(digits)}` === digits)
  if (isExact && isShallow(parsed)) return parsed
  const { rawJSON } = JSON as JSON & { rawJSON(source: string): unknown }
  return JSON.parse(text, (_, value, context?: { readonly source: string }) =>
    typeof value === 'number' && context !== undefined ? rawJSON(context.source) : value
  )
}

/** `JSON.parse` accepts any depth, but a reviver and `JSON.stringify` can overflow the stack. */
function isShallow(value: unknown, levels = LEVELS_MAX): boolean {
  if (typeof value !== 'object' || value === null) return true
  return levels > 0 && Object.values(value).every((member) => isShallow(member, levels - 1))
}

function writeLine(fields: Fields): string {
  const members = Object.entries(fields).flatMap(([name, text]) => {
    if (text === undefined) return []
    const isJson = name === 'append' || (name === 'value' && isEmbedded(text))
    return `"${name}":${isJson ? text : JSON.stringify(text)}`
  })
  return `{${members.join()}}\n`
}

/**
 * Whether an export writes the stored `text` as a JSON value instead of a string. It does if that
 * is no string itself, and an import would restore the same bytes.
 */
export function isEmbedded(text: string): boolean {
  if (!MAY_BE_JSON.test(text)) return false
  try {
    const parsed: unknown = JSON.parse(text)
    if (!isShallow(parsed)) return false
    return JSON.stringify(parsed) === text || JSON.stringify(parseExactly(text)) === text
  } catch (error) {
    if (isError(error) && error.name === 'SyntaxError') return false
    throw error
  }
}

async function* readObjects({ chunks }: Input): AsyncIterable<Line> {
  const splitter = new ObjectSplitter()
  for await (const chunk of chunks) {
    yield* splitter.push(chunk)
    if (splitter.pendingLength > LINE_LENGTH_MAX) break
  }
  yield* splitter.end()
}

/**
 * Finds the text of each top-level object by counting braces, and leaves the rest to JSON.parse.
 */
class ObjectSplitter {
  /** `other` is text that does not begin with a brace. It extends to the end of its line. */
  #state: 'between' | 'object' | 'string' | 'escape' | 'other' = 'between'
  #depth = 0
  #isInArray = false
  #pending = ''
  #firstLine = 1
  #line = 1
  #previous = ''
  /** The last character seen outside a string, not counting white space. */
  #lastSign = ''

  get pendingLength(): number {
    return this.#pending.length
  }

  push(text: string): readonly Line[] {
    const lines: Line[] = []
    let from = 0
    for (let at = 0; at < text.length; at++) {
      const character = text.charAt(at)
      if (this.#endsBefore(character)) lines.push(...this.#take(text.slice(from, at)))
      if (this.#state === 'between') {
        from = at
        this.#firstLine = this.#line
      }
      this.#advance(character)
      if (character === '\r' || (character === '\n' && this.#previous !== '\r')) this.#line++
      this.#previous = character
    }
    if (this.#state !== 'between') this.#pending += text.slice(from)
    return lines
  }

  end(): readonly Line[] {
    if (this.pendingLength > LINE_LENGTH_MAX) {
      return [
        invalidLine(this.#firstLine, `the object has more than ${LINE_LENGTH_MAX} characters`)
      ]
    }
    const rest = this.#state === 'between' ? [] : this.#take('')
    return this.#isInArray ? [...rest, invalidLine(this.#line, 'the array is not closed')] : rest
  }

  /**
   * Whether the current object ends before `character`. If a closing quote or brace is missing, the
   * object ends at a line break, so that later lines are still checked.
   */
  #endsBefore(character: string): boolean {
    if (this.#state === 'between') return false
    if (this.#state !== 'object') return isLineEnd(character)
    if (this.#depth === 0) return true
    return character === '{' && isLineEnd(this.#previous) && !':,['.includes(this.#lastSign)
  }

  #advance(character: string): void {
    const state = this.#state
    if (state === 'escape') this.#state = 'string'
    else if (state === 'string') {
      if (character === '"') this.#state = 'object'
      else if (character === '\\') this.#state = 'escape'
    } else if (state !== 'other' && character > ' ') this.#onSign(character)
  }

  #onSign(character: string): void {
    this.#lastSign = character
    if (character === '{') {
      this.#state = 'object'
      this.#depth++
    } else if (this.#state === 'object') {
      if (character === '}') this.#depth--
      else if (character === '"') this.#state = 'string'
    } else if (character === (this.#isInArray ? ']' : '[')) this.#isInArray = !this.#isInArray
    else if (character !== ',') this.#state = 'other'
  }

  #take(rest: string): readonly Line[] {
    const text = this.#pending + rest
    this.#pending = ''
    this.#state = 'between'
    this.#depth = 0
    if (COMMENT.test(text)) return []
    if (!text.startsWith('{')) this.#isInArray &&= !text.trimEnd().endsWith(']')
    return [{ number: this.#firstLine, isJson: true, parse: () => parseObject(text) }]
  }
}

const isLineEnd = (character: string): boolean => character === '\n' || character === '\r'

function parseObject(text: string): Row {
  if (!text.startsWith('{'))
    refuse(`expected a JSON object with "key" and "value", not ${quote(text)}`)
  try {
    return parseExactly(text) as Row
  } catch (error) {
    refuse(`invalid JSON: ${errorMessage(error).replace(/ \(line \d+ .*/, '')}`)
  }
}
