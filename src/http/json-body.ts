import { Compile, type XStatic } from 'typebox/schema'
import { utf8Text } from '../protocol/bytes.ts'
import { findEncodingError, findJsonError, stripByteOrderMark } from '../protocol/json-syntax.ts'
import { BadRequest, quote } from './url-keys.ts'

/** Over twice what the largest transaction has. Each takes memory that its bytes do not show. */
const DELIMITERS_MAX = 65_536

/** What the validator says about a body; see typebox/error. */
interface ValidationError {
  readonly keyword: string
  readonly schemaPath: string
  readonly instancePath: string
  readonly params: object
  readonly message: string
}

/**
 * Reads JSON bodies of `schema`, which is compiled here, once. The result throws BadRequest. An
 * empty body is an object without fields: whether that is enough, the schema says.
 */
export function jsonReader<const S extends object>(schema: S): (body: Uint8Array) => XStatic<S> {
  const validator = Compile(schema)
  return (body) => {
    const value = body.length === 0 ? {} : parseJson(body)
    if (validator.Check(value)) return value as XStatic<S>
    const [, errors] = validator.Errors(value)
    throw toBadRequest(schema, errors)
  }
}

function parseJson(body: Uint8Array): unknown {
  const { fields, delimiters } = countParts(body)
  if (delimiters > DELIMITERS_MAX) {
    throw new BadRequest('the body has more fields and items than any call takes', 'too_large')
  }
  const text = utf8Text(body)
  if (text === undefined) throw invalidBody(findEncodingError(body))
  const json = stripByteOrderMark(text)
  let value: unknown
  try {
    value = JSON.parse(json)
  } catch {
    throw invalidBody(findEncodingError(body) ?? findJsonError(json))
  }
  // The other one would be passed over, and might have been a condition.
  if (countFields(value) !== fields) throw invalidBody(findJsonError(json))
  return value
}

const invalidBody = (problem = 'is not JSON'): BadRequest => new BadRequest(`the body ${problem}`)

/** Inside a choice: that none of its forms fits, the choice says itself. */
const IN_UNION = /\/(?:anyOf|oneOf)\//

function toBadRequest(schema: object, errors: readonly ValidationError[]): BadRequest {
  const relevant = errors.filter(({ schemaPath }) => !IN_UNION.test(schemaPath))
  const findKeyword = (word: string) => relevant.find(({ keyword }) => keyword === word)
  const first = findKeyword('additionalProperties') ?? findKeyword('oneOf') ?? relevant[0]
  if (first === undefined) return new BadRequest('the body is not what this call takes')
  const { keyword, instancePath, params, message } = first
  const path = instancePath.split('/').slice(1)
  const location = path.length === 0 ? 'the body' : path.join('.')
  if (keyword === 'additionalProperties' && 'additionalProperties' in params) {
    return new BadRequest(
      `unknown field ${quote(firstOf(params.additionalProperties))} in ${location}`
    )
  }
  if (keyword === 'required' && 'requiredProperties' in params) {
    return new BadRequest(
      `${location} lacks the field ${quote(firstOf(params.requiredProperties))}`
    )
  }
  if (keyword === 'dependentRequired' && 'dependencies' in params && 'property' in params) {
    const { property, dependencies } = params
    const missing = quote(firstOf(dependencies))
    return new BadRequest(`${location} lacks the field ${missing} that goes with "${property}"`)
  }
  if (keyword === 'maxItems' && 'limit' in params) {
    return new BadRequest(`${location} has more than ${params.limit} items`, 'too_large')
  }
  if (path.length === 0 && keyword === 'type')
    return new BadRequest('the body is not a JSON object')
  if (path.length === 0 && keyword === 'minProperties')
    return new BadRequest('the body has no field')
  const title = titleAt(schema, path)
  return new BadRequest(`${location} ${title === undefined ? message : `must be ${title}`}`)
}

function firstOf(names: unknown): string {
  return Array.isArray(names) ? String(names[0]) : ''
}

/** What the schema itself calls the field that `steps` lead to, or what holds it. */
function titleAt(schema: object, path: readonly string[]): string | undefined {
  let title: string | undefined
  let current: unknown = schema
  for (const segment of path) {
    if (typeof current !== 'object' || current === null) break
    if ('items' in current) current = current.items
    else if ('properties' in current)
      current = (current.properties as Record<string, unknown>)[segment]
    else break
    if (typeof current === 'object' && current !== null && 'title' in current)
      title = String(current.title)
  }
  return title
}

// What JSON.parse does not tell: that a name stood twice in an object, of which it keeps the last,
// and how much memory a short text is about to take.

const QUOTE = 0x22
const BACKSLASH = 0x5c
const COLON = 0x3a
const COMMA = 0x2c
const BRACKET = 0x5b
const BRACE = 0x7b

export interface JsonParts {
  /** Fields of all objects, as they stand in the text. */
  readonly fields: number
  /** Fields, items and beginnings of objects and arrays: no value takes less than one of them. */
  readonly delimiters: number
}

/** Counts the parts of `text`, which may be no JSON at all: then the counts mean nothing. */
export function countParts(text: Uint8Array): JsonParts {
  let fields = 0
  let others = 0
  for (let i = 0; i < text.length; i++) {
    switch (text[i]) {
      case QUOTE:
        i = endOfString(text, i)
        break
      case COLON:
        fields++
        break
      case COMMA:
      case BRACKET:
      case BRACE:
        others++
        break
    }
  }
  return { fields, delimiters: fields + others }
}

/** Where the string ends that begins at `start`, or the text does. */
function endOfString(text: Uint8Array, start: number): number {
  for (let i = start + 1; ; i++) {
    i = text.indexOf(QUOTE, i)
    if (i < 0) return text.length
    let first = i
    while (text[first - 1] === BACKSLASH) first--
    if ((i - first) % 2 === 0) return i
  }
}

/** Fields of all objects in `value`, which was parsed from JSON. */
export function countFields(value: unknown): number {
  let fields = 0
  const stack: unknown[] = [value]
  while (stack.length > 0) {
    const current = stack.pop()
    if (typeof current !== 'object' || current === null) continue
    const children: readonly unknown[] = Object.values(current)
    if (!Array.isArray(current)) fields += children.length
    for (const child of children) stack.push(child)
  }
  return fields
}
