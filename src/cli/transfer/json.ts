import { errorMessage, isError } from '../../base/platform/errors.ts'
import { findJsonError, LEVELS_MAX } from '../../base/protocol/encoding/json-syntax.ts'
import { type Format, type Input, invalidLine, LINE_LENGTH_MAX, type Line } from './format.ts'
import {
  type Fields,
  fieldNamed,
  InvalidRecord,
  OBJECT_ADVICE,
  quote,
  type Row,
  refuse
} from './record.ts'

/** Writes one object per line. Also reads indented objects, and an array of objects. */
export const JSON_LINES: Format = {
  header: '',
  write: writeLine,
  read: ({ chunks }) => split(chunks, new Splitter('array'))
}

/** Reads one object of keys and values, a member at a time. */
export const readMembers: Format['read'] = ({ chunks }) => split(chunks, new Splitter('object'))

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

/**
 * Whether the input is one object that cannot be meant as rows: it has no field of a row, and no
 * array of objects, as the response of an API has.
 */
export async function isPlainObject(input: Input): Promise<boolean> {
  try {
    for await (const line of readMembers(input)) {
      const { key, value } = line.parse()
      if (/^(key|value)/.test(fieldNamed(String(key)) ?? '')) return false
      if (Array.isArray(value) && value[0]?.constructor === Object) return false
    }
    return true
  } catch (error) {
    if (error instanceof InvalidRecord) return false
    throw error
  }
}

async function* split(chunks: Input['chunks'], splitter: Splitter): AsyncIterable<Line> {
  for await (const chunk of chunks) {
    yield* splitter.push(chunk)
    if (splitter.pendingLength > LINE_LENGTH_MAX) break
  }
  yield* splitter.end()
}

/**
 * Finds the text of each item by counting brackets, and leaves the rest to JSON.parse. The items are
 * the members of one object, or objects, whose enclosing array is optional.
 */
class Splitter {
  readonly #container: 'array' | 'object'
  /** `other` is text that does not begin like an item. It extends to the end of its line. */
  #state: 'between' | 'item' | 'string' | 'escape' | 'other' = 'between'
  #place: 'before' | 'inside' | 'after' = 'before'
  #depth = 0
  #pending = ''
  #firstLine = 1
  #line = 1
  #previous = ''
  /** The last character seen outside a string, not counting white space. */
  #lastSign = ''

  constructor(container: 'array' | 'object') {
    this.#container = container
  }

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
      const advice = this.#container === 'array' ? `. ${OBJECT_ADVICE}` : ''
      return [invalidLine(this.#firstLine, `it has over ${LINE_LENGTH_MAX} characters${advice}`)]
    }
    const rest = this.#state === 'between' ? [] : this.#take('')
    if (this.#place !== 'inside') return rest
    return [...rest, invalidLine(this.#line, `the ${this.#container} is not closed`)]
  }

  /**
   * Whether the current item ends before `character`. If a closing quote or brace is missing, the
   * item ends at a line break, so that later lines are still checked.
   */
  #endsBefore(character: string): boolean {
    if (this.#state === 'between') return false
    if (this.#state !== 'item') return isLineEnd(character)
    if (this.#depth <= 0) return this.#container === 'array' || ',}'.includes(character)
    return character === '{' && isLineEnd(this.#previous) && !':,['.includes(this.#lastSign)
  }

  #advance(character: string): void {
    const state = this.#state
    if (state === 'escape') this.#state = 'string'
    else if (state === 'string') {
      if (character === '"') this.#state = 'item'
      else if (character === '\\') this.#state = 'escape'
    } else if (state !== 'other' && character > ' ') this.#onSign(character)
  }

  #onSign(character: string): void {
    this.#lastSign = character
    if (this.#state === 'between') this.#state = this.#stateAfterGap(character)
    if (this.#state !== 'item') return
    if (character === '"') this.#state = 'string'
    else if ('{['.includes(character)) this.#depth++
    else if ('}]'.includes(character)) this.#depth--
  }

  #stateAfterGap(character: string): 'between' | 'item' | 'other' {
    const isInside = this.#place === 'inside'
    const isArray = this.#container === 'array'
    if (isArray ? character === '{' : isInside && character === '"') return 'item'
    const [open, close] = isArray ? '[]' : '{}'
    if (isInside && character === close) this.#place = isArray ? 'before' : 'after'
    else if (this.#place === 'before' && character === open) this.#place = 'inside'
    else if (character !== ',') return 'other'
    return 'between'
  }

  #take(rest: string): readonly Line[] {
    const text = this.#pending + rest
    const isOther = this.#state === 'other'
    this.#pending = ''
    this.#state = 'between'
    this.#depth = 0
    if (COMMENT.test(text)) return []
    const isArray = this.#container === 'array'
    if (!isOther) {
      const parse = () => (isArray ? parseObject(text) : parseMember(`{${text}}`))
      return [{ number: this.#firstLine, isJson: true, parse }]
    }
    if (text.trimEnd().endsWith(isArray ? ']' : '}')) this.#place = 'before'
    const expected = isArray ? 'a JSON object with "key" and "value"' : 'one JSON object'
    return [invalidLine(this.#firstLine, `expected ${expected}, not ${quote(text)}`)]
  }
}

const isLineEnd = (character: string): boolean => character === '\n' || character === '\r'

function parseObject(text: string): Row {
  try {
    return parseExactly(text) as Row
  } catch (error) {
    refuse(`invalid JSON: ${errorMessage(error).replace(/ \(line \d+ .*/, '')}`)
  }
}

function parseMember(text: string): Row {
  const [key = '', value] = Object.entries(parseObject(text)).flat() as [string?, unknown?]
  // JSON.parse keeps only the last of two properties with the same name.
  const problem = typeof value === 'object' ? findJsonError(text) : undefined
  return problem === undefined ? { key, value } : refuse(`the value of ${quote(key)} ${problem}`)
}
