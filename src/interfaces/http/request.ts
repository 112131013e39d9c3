import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { TIMEOUT_MS_DEFAULT } from '../../base/protocol/limits.ts'
import type { Backend } from '../backend/backend.ts'
import { SESSION_HEADERS } from './api/schemas.ts'
import { API, type EndpointName } from './api/table.ts'
import type { Endpoint, NumberSchema, ParameterSchema, Parameters, ValuesOf } from './api/types.ts'
import { BadRequest, quote, quoteValue, truncate } from './bad-request.ts'
import type { HttpRequest } from './exchange.ts'
import { parseTraceId } from './tracing.ts'
import { createRouter } from './url-router.ts'

const route = createRouter<EndpointName>(API)

interface ParsedRequest<C extends Endpoint> {
  readonly query: ValuesOf<C['query']>
  readonly headers: ValuesOf<C['headers']>
  readonly timeoutMs: number
}

/**
 * Headers that are accepted even by endpoints that do not use them, so that a client can send its
 * session token with every request.
 */
const IGNORABLE_HEADERS: readonly string[] = Object.keys(SESSION_HEADERS)

const IDEMPOTENCY_HEADER = 'idempotency-key'

/** These headers change what a request does, so an endpoint rejects any that it cannot honour. */
const SEMANTIC_HEADERS: readonly string[] = [
  ...new Set([
    ...Object.values<Endpoint>(API).flatMap(({ headers }) => Object.keys(headers)),
    'if-match',
    'if-none-match',
    IDEMPOTENCY_HEADER
  ])
].filter((name) => !IGNORABLE_HEADERS.includes(name))

/**
 * Writes with these headers are rejected. Ignoring Content-Range would store a fragment as the
 * whole value (RFC 9110, 14.5). If-Unmodified-Since needs a modification time, which keys lack.
 */
const UNSUPPORTED_WRITE_HEADERS: readonly string[] = ['content-range', 'if-unmodified-since']

/** Parses the value of a query parameter or header. Throws BadRequest if it is invalid. */
type ParameterReader = (name: string, text: string) => unknown

const NONE: Readonly<Record<string, never>> = Object.freeze({})

/** Finds the endpoint of a request. */
export function routeRequest(
  raw: IncomingMessage,
  backendOf: (request: HttpRequest) => Backend
): HttpRequest {
  const { method = '', url = '', headers } = raw
  const { endpoint, key: parameter = '' } = route(method, url) ?? {}
  const backend = (): Backend => backendOf(request)
  const trace = parseTraceId(headers)
  const request = {
    raw,
    method,
    headers,
    url,
    endpoint,
    parameter,
    trace,
    login: undefined,
    backend
  }
  return request
}

/** Returns a parser for the query and headers of `endpoint`. The parser throws BadRequest. */
export function requestReader<C extends Endpoint>(
  endpoint: C
): (request: Pick<HttpRequest, 'headers' | 'url'>) => ParsedRequest<C> {
  const readQuery = queryReader<C['query']>(endpoint.query)
  // Reads are idempotent anyway, so they ignore an Idempotency-Key.
  const semanticHeaders =
    endpoint.method === 'GET'
      ? SEMANTIC_HEADERS.filter((name) => name !== IDEMPOTENCY_HEADER)
      : [...SEMANTIC_HEADERS, ...UNSUPPORTED_WRITE_HEADERS]
  const readHeaders = headerReader<C['headers']>(endpoint.headers, semanticHeaders)
  return (request) => {
    const headers = readHeaders(request.headers)
    const query = readQuery(request.url)
    const { timeout }: { readonly timeout?: number } = query
    return { query, headers, timeoutMs: timeout ?? TIMEOUT_MS_DEFAULT }
  }
}

/** The returned parser throws BadRequest for unknown, repeated and invalid parameters. */
export function queryReader<P extends Parameters>(parameters: P): (url: string) => ValuesOf<P> {
  const readers = new Map(
    Object.entries(parameters).map(([name, schema]) => [name, parameterReader(schema)])
  )
  const supported = [...readers.keys()].join(', ') || 'none'
  return (url) => {
    const queryStart = url.indexOf('?')
    if (queryStart < 0) return NONE as ValuesOf<P>
    const query = url.slice(queryStart + 1)
    checkPercentEncoding(query)
    const values: Record<string, unknown> = {}
    for (const [name, text] of new URLSearchParams(query)) {
      const read = readers.get(name)
      if (read === undefined) {
        throw new BadRequest(
          `unknown query parameter ${quote(name)}; this endpoint accepts: ${supported}`
        )
      }
      if (Object.hasOwn(values, name)) throw new BadRequest(`${name} is given twice; send it once`)
      values[name] = read(name, text)
    }
    return values as ValuesOf<P>
  }
}

/** Rejects invalid escapes such as `%zz` or `%ff`, which `URLSearchParams` silently accepts. */
function checkPercentEncoding(query: string): void {
  if (query.includes('%')) percentDecode(query, 'query', 'send binary keys with encoding=base64url')
}

export const decodeParameter = (
  { parameter }: { readonly parameter: string },
  what: string
): string => percentDecode(parameter, what, 'write a literal % as %25')

function percentDecode(text: string, what: string, advice: string): string {
  try {
    return decodeURIComponent(text)
  } catch (error) {
    if (!(error instanceof URIError)) throw error
    throw new BadRequest(`the ${what} ${quoteValue(text)} is not percent-encoded UTF-8; ${advice}`)
  }
}

/**
 * The returned parser throws BadRequest for invalid values, and for any of `semanticHeaders` that
 * is not in `parameters`.
 */
export function headerReader<P extends Parameters>(
  parameters: P,
  semanticHeaders: readonly string[]
): (headers: IncomingHttpHeaders) => ValuesOf<P> {
  const readers = Object.entries(parameters).map(
    ([name, schema]) => [name, parameterReader(schema), headerDisplayName(name)] as const
  )
  const unsupported = semanticHeaders.filter((name) => !Object.hasOwn(parameters, name))
  return (headers) => {
    for (const name of unsupported) {
      if (headers[name] === undefined) continue
      throw new BadRequest(
        `this endpoint does not support the header ${headerDisplayName(name)} (sent as ` +
          `${quoteValue(String(headers[name]))}); remove it`
      )
    }
    let values: Record<string, unknown> | undefined
    for (const [name, read, displayName] of readers) {
      const text = headers[name]
      if (text === undefined) continue
      values ??= {}
      values[name] = read(displayName, String(text))
    }
    return (values ?? NONE) as ValuesOf<P>
  }
}

function parameterReader(schema: ParameterSchema): ParameterReader {
  if ('minimum' in schema) return numberReader(schema)
  if (schema.type === 'boolean') {
    return (name, text) => {
      if (text === 'true' || text === 'false') return text === 'true'
      throw invalidValue(name, 'true or false', text)
    }
  }
  if ('enum' in schema) {
    return (name, text) => {
      if (schema.enum.includes(text)) return text
      throw invalidValue(name, schema.title ?? schema.enum.join(' or '), text)
    }
  }
  const pattern = new RegExp(schema.pattern ?? '', 'u')
  return (name, text) => {
    if (pattern.test(text)) return text
    throw invalidValue(name, schema.title, text)
  }
}

function numberReader({ type, minimum, maximum, title }: NumberSchema): ParameterReader {
  const [pattern, noun] =
    type === 'integer' ? [/^-?\d+$/, 'a whole number'] : [/^-?\d+(\.\d+)?$/, 'a number']
  return (name, text) => {
    const value = pattern.test(text) ? Number(text) : Number.NaN
    if (value >= minimum && value <= maximum) return value
    const problem = Number.isNaN(value)
      ? `${quoteValue(text)} is not ${noun}`
      : `${truncate(text)} is too ${value < minimum ? 'small' : 'large'}`
    throw new BadRequest(`${name} must be ${title}; ${problem}`)
  }
}

function invalidValue(name: string, expected: string, text: string): BadRequest {
  const quoted = quoteValue(text)
  const size = truncate(text) === text ? '' : ` (${text.length} characters)`
  return new BadRequest(`${name} must be ${expected}, not ${quoted}${size}`)
}

function headerDisplayName(name: string): string {
  return name.startsWith('keymesh-') ? name : name.replace(/(^|-)[a-z]/g, (a) => a.toUpperCase())
}
