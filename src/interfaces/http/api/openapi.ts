import { CODES, type Code } from '../../../base/protocol/errors.ts'
import { TRACE_HEADER } from '../tracing.ts'
import { FILE_SCHEMAS } from './files.ts'
import { DATABASE_PARAMETER } from './redis.ts'
import { PROBLEM, pathParameter, RESPONSE_HEADERS } from './schemas.ts'
import type { BodyShape, Endpoint, Endpoints, Parameters, ResponseShape } from './types.ts'

type SchemaNames = ReadonlyMap<object, string>

const JSON_TYPE = 'application/json'

const COMMON_ERRORS = ['invalid_argument', 'too_large', 'overloaded', 'internal'] as const
const AUTH_ERRORS = ['unauthenticated', 'forbidden'] as const

const KEY_PARAMETER = {
  name: 'key',
  in: 'path',
  required: true,
  description:
    'The key, 1 to 4,096 bytes. Percent-encode it as encodeURIComponent does; otherwise URL ' +
    'parsers resolve `..` segments and change the key. A `/` needs no encoding. The keys `.` ' +
    'and `..`, and keys that are not UTF-8, require `encoding=base64url`.',
  schema: { type: 'string', minLength: 1 }
} as const

const NAME = { type: 'string', minLength: 1 }

/** In the order in which they appear in a path. */
const PATH_PARAMETERS = [
  DATABASE_PARAMETER,
  pathParameter('table', 'The name of the table.', NAME),
  KEY_PARAMETER,
  pathParameter('path', 'The path of the file, percent-encoded. A `/` needs no encoding.', {
    type: 'string'
  }),
  pathParameter('queue', 'The name of the queue, percent-encoded. It has no braces.', NAME),
  pathParameter('id', 'The id of the transaction or node.', NAME),
  pathParameter('partition', 'The number of the partition.', { type: 'integer', minimum: 0 })
]

/**
 * The trace headers are added only to the OpenAPI document. Headers in an `Endpoint` are validated,
 * and an invalid trace header must not fail the request.
 */
const TRACE_PARAMETERS = [
  {
    name: 'traceparent',
    in: 'header',
    description: 'W3C Trace Context. Its trace id identifies the request in the logs of all nodes.',
    schema: { type: 'string' }
  },
  {
    name: 'x-request-id',
    in: 'header',
    description:
      'The trace id if `traceparent` is absent: 1 to 64 characters of `A-Za-z0-9._:=+/-`.',
    schema: { type: 'string' }
  }
] as const

const ERROR_HEADERS: Partial<Record<Code, readonly string[]>> = {
  overloaded: ['Retry-After'],
  unauthenticated: ['WWW-Authenticate'],
  not_found: ['keymesh-staleness-ms'],
  conflict: ['ETag', 'keymesh-revision']
}

/** Fields that do not apply are undefined, so `JSON.stringify` omits them. */
export function openApiDocument(endpoints: Endpoints): object {
  const paths: Record<string, Record<string, object>> = {}
  const names = nameSchemas(endpoints)
  for (const [name, endpoint] of Object.entries(endpoints)) {
    const pathItem = paths[endpoint.path] ?? {}
    paths[endpoint.path] = pathItem
    pathItem[endpoint.method.toLowerCase()] = operation(name, endpoint, names)
    if (endpoint.head) pathItem.head = withoutBodies(operation(`${name}Head`, endpoint, names))
  }
  return {
    openapi: '3.1.1',
    jsonSchemaDialect: 'https://json-schema.org/draft/2020-12/schema',
    info: {
      title: 'KeyMesh',
      version: 'v1',
      summary: 'A distributed key-value store.',
      description:
        'Any node serves any request. Unknown query parameters are rejected, except by the ' +
        'health probes and /metrics, which ignore the query.'
    },
    servers: [{ url: '/' }],
    // In OpenAPI, `{}` makes authentication optional: a node may run without a token.
    security: [{ token: [] }, {}],
    paths,
    components: {
      securitySchemes: { token: { type: 'http', scheme: 'bearer' } },
      schemas: Object.fromEntries(
        Array.from(names, ([schema, name]) => [name, withReferencesInside(schema, names)])
      ),
      headers: RESPONSE_HEADERS
    }
  }
}

/**
 * Names the schema of every JSON response, because generated clients take their types from that.
 */
function nameSchemas(endpoints: Endpoints): SchemaNames {
  const shared = Object.entries({ Problem: PROBLEM, ...FILE_SCHEMAS })
  const names = new Map<object, string>(shared.map(([name, schema]) => [schema, name]))
  for (const [id, { responses }] of Object.entries(endpoints)) {
    for (const [status, { content }] of Object.entries(responses)) {
      if (content?.[0] !== JSON_TYPE || names.has(content[1])) continue
      const suffix = status === '200' ? '' : status
      names.set(content[1], `${id.charAt(0).toUpperCase()}${id.slice(1)}Response${suffix}`)
    }
  }
  return names
}

/** Replaces the named schemas, at any depth, with references. */
function withReferences(value: unknown, names: SchemaNames): unknown {
  if (typeof value !== 'object' || value === null) return value
  const name = names.get(value)
  if (name !== undefined) return { $ref: `#/components/schemas/${name}` }
  if (Array.isArray(value)) return value.map((item) => withReferences(item, names))
  return withReferencesInside(value, names)
}

const withReferencesInside = (value: object, names: SchemaNames): object =>
  mapValues({ ...value }, (part) => withReferences(part, names))

const mapValues = <T>(record: Readonly<Record<number, T>>, map: (value: T) => unknown): object =>
  Object.fromEntries(Object.entries(record).map(([key, value]) => [key, map(value)]))

export function errorCodesOf({ anonymous, errors, path }: Endpoint): readonly Code[] {
  const usesData = !anonymous && errors.includes('unavailable') && !path.startsWith('/v1/cluster')
  const ifReplaced: readonly Code[] = usesData ? ['wrong_cluster'] : []
  return [...COMMON_ERRORS, ...(anonymous ? [] : AUTH_ERRORS), ...errors, ...ifReplaced]
}

function operation(operationId: string, endpoint: Endpoint, names: SchemaNames) {
  const { summary, description, path, query, headers, body, responses, anonymous } = endpoint
  const parameters = [
    ...PATH_PARAMETERS.filter(({ name }) => path.includes(`{${name}}`)),
    ...parametersIn('query', query),
    ...parametersIn('header', headers),
    ...TRACE_PARAMETERS
  ]
  return {
    operationId,
    summary,
    description,
    security: anonymous && [],
    parameters,
    requestBody: body && requestBody(body),
    responses: {
      ...withReferencesInside(mapValues(responses, describeResponse), names),
      ...describeErrors(errorCodesOf(endpoint), endpoint)
    }
  }
}

function parametersIn(location: 'query' | 'header', parameters: Parameters): object[] {
  return Object.entries(parameters).map(([name, { description, ...schema }]) => ({
    name,
    in: location,
    description,
    schema
  }))
}

function requestBody(body: BodyShape): object {
  if (body.type === 'bytes') {
    const { description } = body
    return { description, required: false, content: { 'application/octet-stream': {} } }
  }
  return { required: body.required, content: { [JSON_TYPE]: { schema: body.schema } } }
}

function describeResponse(shape: ResponseShape): object {
  const { description, content, jsonSchema, headers, ownHeaders } = shape
  const json = jsonSchema && { [JSON_TYPE]: { schema: jsonSchema } }
  return {
    description,
    headers: { ...headerReferences([...(headers ?? []), TRACE_HEADER]), ...ownHeaders },
    content: content && { [content[0]]: { schema: content[1] }, ...json }
  }
}

function headerReferences(names: readonly string[]): object {
  return Object.fromEntries(names.map((name) => [name, { $ref: `#/components/headers/${name}` }]))
}

/** Describes one error response per HTTP status, except for statuses already in `responses`. */
function describeErrors(codes: readonly Code[], { responses, headers }: Endpoint): object {
  // Error responses also carry the headers that travel in both directions, such as
  // `keymesh-session`.
  const echoedHeaders = Object.keys(headers).filter((name) => name in RESPONSE_HEADERS)
  const byStatus = Map.groupBy(new Set(codes), (code) => CODES[code].status)
  const errors: Record<number, object> = {}
  for (const [status, statusCodes] of byStatus)
    if (!(status in responses)) errors[status] = describeError(statusCodes, echoedHeaders)
  return errors
}

function describeError(codes: readonly Code[], echoedHeaders: readonly string[]): object {
  const headers = [
    ...codes.flatMap((code) => ERROR_HEADERS[code] ?? []),
    ...echoedHeaders,
    TRACE_HEADER
  ]
  const withCodes = { properties: { error: { properties: { code: { enum: codes } } } } }
  const schema = { allOf: [{ $ref: '#/components/schemas/Problem' }, withCodes] }
  return {
    description: codes.map((name) => `\`${name}\`: ${CODES[name].advice}`).join(' '),
    headers: headerReferences(headers),
    content: { [JSON_TYPE]: { schema } }
  }
}

function withoutBodies(get: ReturnType<typeof operation>): object {
  const responses = mapValues<object>(get.responses, (one) => ({ ...one, content: undefined }))
  return { ...get, responses }
}
