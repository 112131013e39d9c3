import type { IncomingMessage } from 'node:http'
import type { FastifyRequest } from 'fastify'
import { TIMEOUT_MS_DEFAULT } from '../protocol/limits.ts'
import { SESSION_HEADERS } from './api/schemas.ts'
import { API, type EndpointName } from './api/table.ts'
import type { Endpoint, ParameterSchema, Parameters, ValuesOf } from './api/types.ts'
import { BadRequest, decodeUrlKey, quote } from './url-keys.ts'
import { createRouter, type Target } from './url-router.ts'

const TARGET = Symbol('target')

type RoutedRequest = IncomingMessage & { [TARGET]?: Target<EndpointName> }

const route = createRouter<EndpointName>(API)

/**
 * The path by which Fastify knows the call that `request` names: Fastify would decode paths itself,
 * and refuse those that are not UTF-8 or long.
 */
export function internalUrl(request: RoutedRequest): string {
  const target = route(request.method ?? '', request.url ?? '')
  if (target === undefined) return '/'
  request[TARGET] = target
  return internalPath(target.endpoint)
}

export function internalPath(endpoint: EndpointName): string {
  return `/${endpoint}`
}

/** The call that `request` names. Undefined: the table has none. */
export function endpointOf(request: FastifyRequest): EndpointName | undefined {
  return (request.raw as RoutedRequest)[TARGET]?.endpoint
}

/** What stands in the place of `{…}` in the path of a call, as it came. */
export function pathParameterOf(request: FastifyRequest): string {
  return (request.raw as RoutedRequest)[TARGET]?.key ?? ''
}

/** A call on one key that its leader answers. */
export interface LeaderRequest {
  readonly endpoint: EndpointName
  readonly kind: 'get' | 'mutate'
  readonly key: Uint8Array
}

const KINDS: Partial<Record<EndpointName, LeaderRequest['kind']>> = {
  get: 'get',
  put: 'mutate',
  delete: 'mutate',
  increment: 'mutate',
  touch: 'mutate'
}

/** Undefined: it is another call, or a closer look is needed. */
export function leaderRequestOf(request: IncomingMessage): LeaderRequest | undefined {
  const { method = '', url = '' } = request
  if (url.includes('consistency=') || url.includes('encoding=')) return undefined
  const target = route(method, url)
  const kind = target && KINDS[target.endpoint]
  if (target === undefined || kind === undefined) return undefined
  try {
    return { endpoint: target.endpoint, kind, key: decodeUrlKey(target.key, undefined) }
  } catch (error) {
    if (!(error instanceof BadRequest)) throw error
    return undefined
  }
}

/** What a caller said beside the body. */
export interface ParsedRequest<C extends Endpoint> {
  readonly query: ValuesOf<C['query']>
  readonly headers: ValuesOf<C['headers']>
  readonly timeoutMs: number
}

export interface ParsedKeyRequest<C extends Endpoint> extends ParsedRequest<C> {
  readonly key: Uint8Array
}

/** What a caller has seen means nothing where no key is read: it may come with every request. */
const IGNORABLE_HEADERS: readonly string[] = Object.keys(SESSION_HEADERS)

const IDEMPOTENCY_HEADER = 'idempotency-key'

/** Headers that change what a call means: one that does not take them must refuse them. */
const SEMANTIC_HEADERS: readonly string[] = [
  ...new Set([
    ...Object.values<Endpoint>(API).flatMap(({ headers }) => Object.keys(headers)),
    'if-match',
    'if-none-match',
    IDEMPOTENCY_HEADER
  ])
].filter((name) => !IGNORABLE_HEADERS.includes(name))

/**
 * Beside those, of every change: its body is a part of the value (RFC 9110, 14.5), or it depends on
 * a time of the last change, which keys do not have.
 */
const UNSUPPORTED_WRITE_HEADERS: readonly string[] = ['content-range', 'if-unmodified-since']

/** Reads requests of `call` by its schemas. The result throws BadRequest. */
export function requestReader<C extends Endpoint>(
  endpoint: C
): (request: FastifyRequest) => ParsedRequest<C> {
  const readQuery = queryReader<C['query']>(endpoint.query)
  // A read can be repeated as it is: callers who send the key with everything lose nothing.
  const semanticHeaders =
    endpoint.method === 'GET'
      ? SEMANTIC_HEADERS.filter((name) => name !== IDEMPOTENCY_HEADER)
      : [...SEMANTIC_HEADERS, ...UNSUPPORTED_WRITE_HEADERS]
  const readHeaders = headerReader<C['headers']>(endpoint.headers, semanticHeaders)
  return (request) => {
    const headers = readHeaders(request.headers)
    const query = readQuery(request.originalUrl)
    const { timeout }: { readonly timeout?: number } = query
    return { query, headers, timeoutMs: timeout ?? TIMEOUT_MS_DEFAULT }
  }
}

/** The same for calls on a key. */
export function keyRequestReader<
  C extends Endpoint & { readonly query: Parameters & EncodingParameter }
>(endpoint: C): (request: FastifyRequest) => ParsedKeyRequest<C> {
  const read = requestReader(endpoint)
  return (request) => {
    const { query, headers, timeoutMs } = read(request)
    const { encoding }: { readonly encoding?: 'base64url' } = query
    const key = decodeUrlKey(pathParameterOf(request), encoding)
    return { query, headers, timeoutMs, key }
  }
}

interface EncodingParameter {
  readonly encoding: { readonly type: 'string'; readonly enum: readonly ['base64url'] }
}

// Readers of queries and headers, made of their schemas once, when the door opens.

/** Throws BadRequest. */
type ParameterReader = (name: string, text: string) => unknown

type Headers = Readonly<Record<string, string | readonly string[] | undefined>>

const NONE: Readonly<Record<string, never>> = Object.freeze({})

/**
 * Reads the query of a URL (all of it, as it came). The result throws BadRequest at a name that is
 * not in `parameters`, or stands there twice, and at values that are not what their schema says.
 */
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
          `unknown query parameter ${quote(name)}; this call takes: ${supported}`
        )
      }
      if (Object.hasOwn(values, name)) throw new BadRequest(`${name} is given twice`)
      values[name] = read(name, text)
    }
    return values as ValuesOf<P>
  }
}

/** Else URLSearchParams takes `%zz` as it stands, and `%ff` for U+FFFD: for other keys. */
function checkPercentEncoding(query: string): void {
  if (!query.includes('%')) return
  try {
    decodeURIComponent(query)
  } catch (error) {
    if (!(error instanceof URIError)) throw error
    const what = 'the query has a % that does not stand for UTF-8'
    throw new BadRequest(`${what}: send keys of other bytes with encoding=base64url`)
  }
}

/**
 * Reads the headers of `parameters`. The result throws BadRequest at values that are not what their
 * schema says, and at headers of `meaningful` that `parameters` has not: they would change what the
 * call means, and must not be passed over.
 */
export function headerReader<P extends Parameters>(
  parameters: P,
  semanticHeaders: readonly string[]
): (headers: Headers) => ValuesOf<P> {
  const readers = Object.entries(parameters).map(
    ([name, schema]) => [name, parameterReader(schema), headerDisplayName(name)] as const
  )
  const unsupported = semanticHeaders.filter((name) => !Object.hasOwn(parameters, name))
  return (headers) => {
    for (const name of unsupported) {
      if (headers[name] === undefined) continue
      throw new BadRequest(`this call does not take the header ${headerDisplayName(name)}`)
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
  if (schema.type === 'integer') {
    const { minimum, maximum, title } = schema
    const what = title ?? `a whole number from ${minimum} to ${maximum}`
    return (name, text) => {
      const value = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN
      if (value >= minimum && value <= maximum) return value
      throw new BadRequest(`${name} must be ${what}`)
    }
  }
  if (schema.type === 'boolean') {
    return (name, text) => {
      if (text === 'true' || text === 'false') return text === 'true'
      throw new BadRequest(`${name} must be true or false`)
    }
  }
  if ('enum' in schema) {
    const what = schema.title ?? schema.enum.join(' or ')
    return (name, text) => {
      if (schema.enum.includes(text)) return text
      throw new BadRequest(`${name} must be ${what}`)
    }
  }
  const pattern = new RegExp(schema.pattern ?? '', 'u')
  return (name, text) => {
    if (pattern.test(text)) return text
    throw new BadRequest(`${name} must be ${schema.title}`)
  }
}

/** As people know it: `If-Match`. */
function headerDisplayName(name: string): string {
  return name.startsWith('keymesh-') ? name : name.replace(/(^|-)[a-z]/g, (a) => a.toUpperCase())
}
