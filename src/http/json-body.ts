import { Compile, type XStatic } from 'typebox/schema'
import { utf8Text } from '../protocol/bytes.ts'
import { findEncodingError, findJsonError, stripByteOrderMark } from '../protocol/json-syntax.ts'
import { BadRequest, quote } from './url-keys.ts'

/** Over twice what the largest transaction has. Each takes memory that its bytes do not show. */
const PARTS_MAX = 65_536

/** What the validator says about a body; see typebox/error. */
interface Objection {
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
    const value = body.length === 0 ? {} : parsed(body)
    if (validator.Check(value)) return value as XStatic<S>
    const [, objections] = validator.Errors(value)
    throw sentence(schema, objections)
  }
}

function parsed(body: Uint8Array): unknown {
  const { fields, marks } = partsOf(body)
  if (marks > PARTS_MAX) {
    throw new BadRequest('the body has more fields and items than any call takes', 'too_large')
  }
  const text = utf8Text(body)
  if (text === undefined) throw faulty(findEncodingError(body))
  const json = stripByteOrderMark(text)
  let value: unknown
  try {
    value = JSON.parse(json)
  } catch {
    throw faulty(findEncodingError(body) ?? findJsonError(json))
  }
  // The other one would be passed over, and might have been a condition.
  if (fieldsIn(value) !== fields) throw faulty(findJsonError(json))
  return value
}

const faulty = (fault = 'is not JSON'): BadRequest => new BadRequest(`the body ${fault}`)

/** Inside a choice: that none of its forms fits, the choice says itself. */
const IN_CHOICE = /\/(?:anyOf|oneOf)\//

function sentence(schema: object, objections: readonly Objection[]): BadRequest {
  const plain = objections.filter(({ schemaPath }) => !IN_CHOICE.test(schemaPath))
  const saying = (word: string) => plain.find(({ keyword }) => keyword === word)
  const first = saying('additionalProperties') ?? saying('oneOf') ?? plain[0]
  if (first === undefined) return new BadRequest('the body is not what this call takes')
  const { keyword, instancePath, params, message } = first
  const steps = instancePath.split('/').slice(1)
  const where = steps.length === 0 ? 'the body' : steps.join('.')
  if (keyword === 'additionalProperties' && 'additionalProperties' in params) {
    return new BadRequest(
      `unknown field ${quote(firstOf(params.additionalProperties))} in ${where}`
    )
  }
  if (keyword === 'required' && 'requiredProperties' in params) {
    return new BadRequest(`${where} lacks the field ${quote(firstOf(params.requiredProperties))}`)
  }
  if (keyword === 'dependentRequired' && 'dependencies' in params && 'property' in params) {
    const { property, dependencies } = params
    const lacking = quote(firstOf(dependencies))
    return new BadRequest(`${where} lacks the field ${lacking} that goes with "${property}"`)
  }
  if (keyword === 'maxItems' && 'limit' in params) {
    return new BadRequest(`${where} has more than ${params.limit} items`, 'too_large')
  }
  if (steps.length === 0 && keyword === 'type')
    return new BadRequest('the body is not a JSON object')
  if (steps.length === 0 && keyword === 'minProperties')
    return new BadRequest('the body has no field')
  const title = titleAt(schema, steps)
  return new BadRequest(`${where} ${title === undefined ? message : `must be ${title}`}`)
}

function firstOf(names: unknown): string {
  return Array.isArray(names) ? String(names[0]) : ''
}

/** What the schema itself calls the field that `steps` lead to, or what holds it. */
function titleAt(schema: object, steps: readonly string[]): string | undefined {
  let title: string | undefined
  let at: unknown = schema
  for (const step of steps) {
    if (typeof at !== 'object' || at === null) break
    if ('items' in at) at = at.items
    else if ('properties' in at) at = (at.properties as Record<string, unknown>)[step]
    else break
    if (typeof at === 'object' && at !== null && 'title' in at) title = String(at.title)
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
  readonly marks: number
}

/** Counts the parts of `text`, which may be no JSON at all: then the counts mean nothing. */
export function partsOf(text: Uint8Array): JsonParts {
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
  return { fields, marks: fields + others }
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
export function fieldsIn(value: unknown): number {
  let fields = 0
  const open: unknown[] = [value]
  while (open.length > 0) {
    const one = open.pop()
    if (typeof one !== 'object' || one === null) continue
    const inside: readonly unknown[] = Object.values(one)
    if (!Array.isArray(one)) fields += inside.length
    for (const next of inside) open.push(next)
  }
  return fields
}
