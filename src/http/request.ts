import type { IncomingMessage } from 'node:http'
import type { FastifyRequest } from 'fastify'
import { TIMEOUT_MS_DEFAULT } from '../protocol/limits.ts'
import { OF_KEYS } from './api/schemas.ts'
import { API, type CallName } from './api/table.ts'
import type { ApiCall, ParameterSchema, Parameters, ValuesOf } from './api/types.ts'
import { BadRequest, keyOf, quote } from './url-keys.ts'
import { router, type Target } from './url-router.ts'

const TARGET = Symbol('target')

type Routed = IncomingMessage & { [TARGET]?: Target<CallName> }

const route = router<CallName>(API)

/**
 * The path by which Fastify knows the call that `request` names: Fastify would decode paths itself,
 * and refuse those that are not UTF-8 or long.
 */
export function internalUrl(request: Routed): string {
  const target = route(request.method ?? '', request.url ?? '')
  if (target === undefined) return '/'
  request[TARGET] = target
  return internalPath(target.call)
}

export function internalPath(call: CallName): string {
  return `/${call}`
}

/** The call that `request` names. Undefined: the table has none. */
export function callOf(request: FastifyRequest): CallName | undefined {
  return (request.raw as Routed)[TARGET]?.call
}

/** What stands in the place of `{…}` in the path of a call, as it came. */
export function restOf(request: FastifyRequest): string {
  return (request.raw as Routed)[TARGET]?.key ?? ''
}

/** A call on one key that its leader answers. */
export interface PlainCall {
  readonly call: CallName
  readonly kind: 'get' | 'mutate'
  readonly key: Uint8Array
}

const KINDS: Partial<Record<CallName, PlainCall['kind']>> = {
  get: 'get',
  put: 'mutate',
  delete: 'mutate',
  increment: 'mutate',
  touch: 'mutate'
}

/** Undefined: it is another call, or a closer look is needed. */
export function plainCallOf(request: IncomingMessage): PlainCall | undefined {
  const { method = '', url = '' } = request
  if (url.includes('consistency=') || url.includes('encoding=')) return undefined
  const target = route(method, url)
  const kind = target && KINDS[target.call]
  if (target === undefined || kind === undefined) return undefined
  try {
    return { call: target.call, kind, key: keyOf(target.key, undefined) }
  } catch (error) {
    if (!(error instanceof BadRequest)) throw error
    return undefined
  }
}

/** What a caller said beside the body. */
export interface Asked<C extends ApiCall> {
  readonly query: ValuesOf<C['query']>
  readonly headers: ValuesOf<C['headers']>
  readonly timeoutMs: number
}

export interface AskedOfKey<C extends ApiCall> extends Asked<C> {
  readonly key: Uint8Array
}

/** What a caller has seen means nothing where no key is read: it may come with every request. */
const HARMLESS: readonly string[] = Object.keys(OF_KEYS)

const IDEMPOTENCY = 'idempotency-key'

/** Headers that change what a call means: one that does not take them must refuse them. */
const MEANINGFUL: readonly string[] = [
  ...new Set([
    ...Object.values<ApiCall>(API).flatMap(({ headers }) => Object.keys(headers)),
    'if-match',
    'if-none-match',
    IDEMPOTENCY
  ])
].filter((name) => !HARMLESS.includes(name))

/**
 * Beside those, of every change: its body is a part of the value (RFC 9110, 14.5), or it depends on
 * a time of the last change, which keys do not have.
 */
const MEANINGFUL_OF_CHANGES: readonly string[] = ['content-range', 'if-unmodified-since']

/** Reads requests of `call` by its schemas. The result throws BadRequest. */
export function reader<C extends ApiCall>(call: C): (request: FastifyRequest) => Asked<C> {
  const readQuery = queryReader<C['query']>(call.query)
  // A read can be repeated as it is: callers who send the key with everything lose nothing.
  const meaningful =
    call.method === 'GET'
      ? MEANINGFUL.filter((name) => name !== IDEMPOTENCY)
      : [...MEANINGFUL, ...MEANINGFUL_OF_CHANGES]
  const readHeaders = headerReader<C['headers']>(call.headers, meaningful)
  return (request) => {
    const headers = readHeaders(request.headers)
    const query = readQuery(request.originalUrl)
    const { timeout }: { readonly timeout?: number } = query
    return { query, headers, timeoutMs: timeout ?? TIMEOUT_MS_DEFAULT }
  }
}

/** The same for calls on a key. */
export function keyReader<C extends ApiCall & { readonly query: Parameters & Encoded }>(
  call: C
): (request: FastifyRequest) => AskedOfKey<C> {
  const read = reader(call)
  return (request) => {
    const { query, headers, timeoutMs } = read(request)
    const { encoding }: { readonly encoding?: 'base64url' } = query
    const key = keyOf(restOf(request), encoding)
    return { query, headers, timeoutMs, key }
  }
}

interface Encoded {
  readonly encoding: { readonly type: 'string'; readonly enum: readonly ['base64url'] }
}

// Readers of queries and headers, made of their schemas once, when the door opens.

/** Throws BadRequest. */
type Read = (name: string, text: string) => unknown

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
  const known = [...readers.keys()].join(', ') || 'none'
  return (url) => {
    const at = url.indexOf('?')
    if (at < 0) return NONE as ValuesOf<P>
    const query = url.slice(at + 1)
    checkEncoded(query)
    const values: Record<string, unknown> = {}
    for (const [name, text] of new URLSearchParams(query)) {
      const read = readers.get(name)
      if (read === undefined) {
        throw new BadRequest(`unknown query parameter ${quote(name)}; this call takes: ${known}`)
      }
      if (Object.hasOwn(values, name)) throw new BadRequest(`${name} is given twice`)
      values[name] = read(name, text)
    }
    return values as ValuesOf<P>
  }
}

/** Else URLSearchParams takes `%zz` as it stands, and `%ff` for U+FFFD: for other keys. */
function checkEncoded(query: string): void {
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
  meaningful: readonly string[]
): (headers: Headers) => ValuesOf<P> {
  const readers = Object.entries(parameters).map(
    ([name, schema]) => [name, parameterReader(schema), spelling(name)] as const
  )
  const strange = meaningful.filter((name) => !Object.hasOwn(parameters, name))
  return (headers) => {
    for (const name of strange) {
      if (headers[name] === undefined) continue
      throw new BadRequest(`this call does not take the header ${spelling(name)}`)
    }
    let values: Record<string, unknown> | undefined
    for (const [name, read, spelled] of readers) {
      const text = headers[name]
      if (text === undefined) continue
      values ??= {}
      values[name] = read(spelled, String(text))
    }
    return (values ?? NONE) as ValuesOf<P>
  }
}

function parameterReader(schema: ParameterSchema): Read {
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
function spelling(name: string): string {
  return name.startsWith('keymesh-') ? name : name.replace(/(^|-)[a-z]/g, (a) => a.toUpperCase())
}
