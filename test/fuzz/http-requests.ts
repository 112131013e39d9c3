import * as fc from 'fast-check'
import { API, type EndpointName } from '../../src/interfaces/http/api/table.ts'
import type { Endpoint } from '../../src/interfaces/http/api/types.ts'
import { edgeInteger } from './corruption.ts'

export interface FuzzedRequest {
  readonly call: EndpointName
  readonly method: string
  readonly path: string
  readonly headers: Readonly<Record<string, string>>
  readonly body: string | Uint8Array
}

/** The subset of JSON Schema that the API table uses. */
interface Schema {
  readonly type?: string | readonly string[]
  readonly minimum?: number
  readonly maximum?: number
  readonly enum?: readonly unknown[]
  readonly items?: Schema
  readonly properties?: Readonly<Record<string, Schema>>
  readonly anyOf?: readonly Schema[]
  readonly oneOf?: readonly Schema[]
  readonly required?: readonly string[]
  readonly dependentRequired?: Readonly<Record<string, readonly string[]>>
}

/** Mostly a few keys, so that requests conflict; occasionally an unusual string. */
const text = fc.oneof(
  { weight: 6, arbitrary: fc.constantFrom('a', 'b', 'c', '{t}a', '{t}b', 'n') },
  {
    weight: 2,
    arbitrary: fc.constantFrom(
      '$transaction',
      '',
      '.',
      '..',
      '%',
      '\0',
      'é',
      'YQ',
      'x'.repeat(5_000),
      '{}',
      '/'
    )
  },
  { weight: 1, arbitrary: fc.string({ unit: 'binary', maxLength: 12 }) }
)

/** Plausible values for strings with a special format. `$…` is filled in from a response. */
const LIKELY_VALUES: Readonly<Record<string, readonly string[]>> = {
  'keymesh-session': ['$session'],
  'if-match': ['"1"', '"2"', '"3"', '*'],
  'if-none-match': ['*', '"1"'],
  'keymesh-fence-key': ['a', 'b'],
  cursor: ['$cursor'],
  timeout: ['5000', '1'],
  base64: ['YQ==', 'Yg==', '/w=='],
  id: ['$transaction'],
  encoding: ['base64url']
}
/** Most requests would be rejected without these parameters. */
const USUAL_PARAMETERS: readonly string[] = ['token', 'prefix', 'keymesh-fence-token']

const unexpectedValue: fc.Arbitrary<unknown> = fc.oneof(
  edgeInteger,
  text,
  fc.constantFrom<unknown>(-1, 0.5, 1e300, true, null, [], {}, [[]], { base64: '=' }),
  fc.jsonValue({ maxDepth: 3 })
)

function mostlyValid(schema: Schema): fc.Arbitrary<unknown> {
  return fc.oneof(
    { weight: 15, arbitrary: valid(schema) },
    { weight: 1, arbitrary: unexpectedValue }
  )
}

function valid(schema: Schema): fc.Arbitrary<unknown> {
  const { type, minimum = 0, maximum = 100, items, properties } = schema
  if (properties !== undefined) return objectOf(schema, properties)
  const choices = schema.anyOf ?? schema.oneOf
  if (choices !== undefined) return fc.oneof(...choices.map(valid))
  if (schema.enum !== undefined) return fc.constantFrom(...schema.enum)
  if (items !== undefined) return fc.array(mostlyValid(items), { maxLength: 5 })
  if (type === 'boolean') return fc.boolean()
  if (type === 'string') return text
  const min = Math.ceil(minimum)
  const nearMinimum = fc.integer({ min, max: Math.min(maximum, min + 30) })
  return fc.oneof({ weight: 5, arbitrary: nearMinimum }, fc.constantFrom(1, minimum, maximum))
}

/** Generates objects with a valid combination of properties, and occasionally an extra one. */
function objectOf(
  { anyOf, oneOf, required: always = [], dependentRequired = {} }: Schema,
  properties: Readonly<Record<string, Schema>>
): fc.Arbitrary<unknown> {
  const names = Object.keys(properties)
  const sets = (anyOf ?? oneOf)?.map(({ required = [] }) =>
    required.flatMap((name) => [name, ...(dependentRequired[name] ?? [])])
  )
  const together = sets === undefined ? fc.subarray(names) : fc.constantFrom(...sets)
  const more = fc.oneof(
    { weight: 5, arbitrary: fc.constant([]) },
    { weight: 1, arbitrary: fc.subarray(names, { maxLength: 1 }) }
  )
  return fc.tuple(together, more).chain(([some, others]) => {
    const selectedNames = [...new Set([...always, ...some, ...others])]
    return fc.record(
      Object.fromEntries(
        selectedNames.map((name) => [name, likely(name, properties[name] as Schema)])
      )
    )
  })
}

function likely(name: string, schema: Schema): fc.Arbitrary<unknown> {
  const known = LIKELY_VALUES[name]
  if (known === undefined) return mostlyValid(schema)
  return fc.oneof(
    { weight: 9, arbitrary: fc.constantFrom(...known) },
    { weight: 1, arbitrary: mostlyValid(schema) }
  )
}

/** Generates some of the parameters in `schemas`, and occasionally an unexpected one. */
function parametersOf(
  schemas: Readonly<Record<string, Schema>>
): fc.Arbitrary<Record<string, string>> {
  const names = Object.keys(schemas).filter((name) => name !== 'encoding')
  const known = fc.subarray(names, { maxLength: Math.min(2, names.length) }).chain((some) => {
    const isFenced = some.includes('keymesh-fence-key')
    const more = names.filter(
      (name) => USUAL_PARAMETERS.includes(name) && (isFenced || !name.includes('-'))
    )
    const selectedNames = new Set([...some, ...more])
    return fc.record(
      Object.fromEntries(
        [...selectedNames].map((name) => [name, likely(name, schemas[name] as Schema)])
      )
    )
  })
  const unexpected = fc.oneof(
    { weight: 12, arbitrary: fc.constant({}) },
    {
      weight: 1,
      arbitrary: fc.constantFrom({ x: '1' }, { 'if-match': '"1"' }, { encoding: 'base64url' })
    }
  )
  return fc.tuple(known, unexpected).map(([some, more]) => {
    const pairs = Object.entries({ ...some, ...more })
    return Object.fromEntries(pairs.map(([name, value]) => [name, String(value)]))
  })
}

/** Valid and almost valid requests to every endpoint except `cluster`. */
export const fuzzedRequest: fc.Arbitrary<FuzzedRequest> = fc
  .constantFrom(...(Object.keys(API) as EndpointName[]).filter((x) => x !== 'cluster'))
  .chain((call) => {
    const { path, method, query, headers, body }: Endpoint = API[call]
    const methods = fc.oneof(
      { weight: 12, arbitrary: fc.constant(method) },
      { weight: 1, arbitrary: fc.constantFrom('HEAD', 'PUT', 'POST', 'DELETE', 'OPTIONS') }
    )
    const json = mostlyValid(body?.type === 'json' ? (body.schema as Schema) : {})
    const bodies = fc.oneof(
      { weight: 8, arbitrary: json.map((value) => JSON.stringify(value)) },
      { weight: 1, arbitrary: fc.uint8Array({ maxLength: 60 }) }
    )
    return fc.record({
      call: fc.constant(call),
      method: methods,
      path: fc
        .tuple(call === 'txnState' ? likely('id', {}) : text, parametersOf(query))
        .map(([key, values]) => {
          const queryString = String(new URLSearchParams(values))
          const pathname = path.replace(/\{[a-z]+\}/i, () => encoded(String(key)))
          return queryString === '' ? pathname : `${pathname}?${queryString}`
        }),
      headers: parametersOf(headers).map((values) =>
        Object.fromEntries(Object.entries(values).map(([name, value]) => [name, printable(value)]))
      ),
      body: body === undefined ? fc.constant('') : bodies
    })
  })

/** `encodeURIComponent` throws on a lone surrogate. */
const encoded = (key: string): string => encodeURIComponent(key.toWellFormed())

const printable = (value: string): string => value.replace(/[^\x20-\x7e]/g, '?')
