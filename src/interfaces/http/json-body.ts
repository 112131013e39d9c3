import { Compile, type XStatic } from 'typebox/schema'
import { findJsonError } from '../../base/protocol/encoding/json-syntax.ts'
import { BadRequest, quote } from './bad-request.ts'

/** Limits every JSON body except that of a transaction. */
export const JSON_BYTES_MAX = 64 * 1024
/**
 * The maximum number of JSON delimiters in a body, which limits the memory use of `JSON.parse`. A
 * valid transaction needs fewer than half of this.
 */
const DELIMITERS_MAX = 65_536
const UTF_8 = new TextDecoder('utf-8', { fatal: true })

/** The fields that this file uses from a TypeBox validation error. */
interface ValidationError {
  readonly keyword: string
  readonly schemaPath: string
  readonly instancePath: string
  readonly params: Readonly<Record<string, unknown>>
  readonly message: string
}

interface SchemaNode {
  readonly title?: string
  readonly items?: SchemaNode
  readonly properties?: Readonly<Record<string, SchemaNode>>
}

/** Matches errors in one branch of a union. The error of the union itself is more useful. */
const IN_UNION = /\/(?:anyOf|oneOf)\//

const QUOTE = 0x22
const BACKSLASH = 0x5c
const COLON = 0x3a
const COMMA = 0x2c
const BRACKET = 0x5b
const BRACE = 0x7b

interface JsonParts {
  /** The number of object fields in the text, including duplicates. */
  readonly fields: number
  /** The number of `:`, `,`, `[` and `{` outside strings, which bounds the number of values. */
  readonly delimiters: number
}

export type JsonOf<Schema extends object> = XStatic<Schema>

/** Compiles `schema` into a parser that throws BadRequest. An empty body counts as `{}`. */
export function jsonReader<const S extends object>(schema: S): (body: Uint8Array) => XStatic<S> {
  const validator = Compile(schema)
  return (body) => {
    const value = body.length === 0 ? {} : parseJson(body)
    if (validator.Check(value)) return value as XStatic<S>
    const [, errors] = validator.Errors(value)
    throw toBadRequest(schema, value, errors as readonly ValidationError[])
  }
}

function parseJson(body: Uint8Array): unknown {
  const { fields, delimiters } = countParts(body)
  if (delimiters > DELIMITERS_MAX) {
    throw new BadRequest(
      `the body has too many fields and items (${delimiters} JSON delimiters; the maximum is ` +
        `${DELIMITERS_MAX}). Split the request`,
      'too_large'
    )
  }
  const json = decode(body)
  let value: unknown
  try {
    value = JSON.parse(json)
  } catch {
    throw invalidBody(findJsonError(json))
  }
  // Reject duplicate fields: `JSON.parse` keeps only the last, which could drop a condition.
  if (countFields(value) !== fields) throw invalidBody(findJsonError(json))
  return value
}

/** Drops a byte order mark, as RFC 8259, section 8.1 allows. */
function decode(body: Uint8Array): string {
  try {
    return UTF_8.decode(body)
  } catch {
    throw invalidBody('is not UTF-8')
  }
}

const invalidBody = (problem = 'is not JSON'): BadRequest => new BadRequest(`the body ${problem}`)

function toBadRequest(
  schema: object,
  body: unknown,
  errors: readonly ValidationError[]
): BadRequest {
  const relevant = errors.filter(({ schemaPath }) => !IN_UNION.test(schemaPath))
  const findKeyword = (word: string) => relevant.find(({ keyword }) => keyword === word)
  const first = findKeyword('additionalProperties') ?? findKeyword('oneOf') ?? relevant[0]
  if (first === undefined)
    return new BadRequest('the body does not match its schema in /openapi.json')
  const code = first.keyword === 'maxItems' ? 'too_large' : 'invalid_argument'
  return new BadRequest(describeError(schema, body, first), code)
}

function describeError(schema: object, body: unknown, error: ValidationError): string {
  const { keyword, instancePath, params, message } = error
  const path = instancePath.split('/').slice(1)
  const location = path.length === 0 ? 'the body' : path.join('.')
  const firstOf = (list: string): string => quote(String([params[list]].flat()[0]))
  if (keyword === 'additionalProperties') return `unknown field ${firstOf(keyword)} in ${location}`
  if (keyword === 'required') return `${location} lacks the field ${firstOf('requiredProperties')}`
  if (keyword === 'dependentRequired')
    return `${location} lacks the field ${firstOf('dependencies')}, which "${params.property}" requires`
  if (keyword === 'maxItems')
    return `${location} has more than ${params.limit} items; split the request`
  if (path.length === 0 && keyword === 'type') return 'the body is not a JSON object'
  if (path.length === 0 && keyword === 'minProperties')
    return 'the body must have at least one field'
  const title = titleAt(schema, path)
  const expected = title === undefined ? message : `must be ${title}`
  const value = path.reduce((parent, name) => Object(parent)[name], body)
  if (typeof value === 'object' && value !== null) return `${location} ${expected}`
  return `${location} ${expected}, not ${typeof value === 'string' ? quote(value) : value}`
}

/** Returns the innermost schema title along `path`. */
function titleAt(schema: SchemaNode, path: readonly string[]): string | undefined {
  let title: string | undefined
  let current: SchemaNode | undefined = schema
  for (const segment of path) {
    current = current?.items ?? current?.properties?.[segment]
    title = current?.title ?? title
  }
  return title
}

/** The counts are meaningless if `text` is not JSON. */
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

/** Returns the index of the closing quote, or `text.length` if the string is not closed. */
function endOfString(text: Uint8Array, start: number): number {
  for (let i = start + 1; ; i++) {
    i = text.indexOf(QUOTE, i)
    if (i < 0) return text.length
    let first = i
    while (text[first - 1] === BACKSLASH) first--
    if ((i - first) % 2 === 0) return i
  }
}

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
