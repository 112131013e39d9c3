import type { IncomingHttpHeaders } from 'node:http'
import type { Socket } from 'node:net'
import type { Cancel } from '../../../base/platform/clock.ts'
import type { Logger } from '../../../base/platform/logger.ts'
import type { Backend } from '../../backend/backend.ts'
import { API, type EndpointName } from '../api/table.ts'
import { BadRequest } from '../bad-request.ts'
import { requestReader } from '../request.ts'
import { internalFailure } from '../response.ts'
import {
  failedResponse,
  type KeyRequest,
  type Respond,
  serveKey,
  writeOf
} from '../routes/key-handler.ts'
import { isPart } from '../routes/key-responses.ts'
import { conditionOf } from '../routes/keys.ts'
import { newTraceId, parseTraceId } from '../tracing.ts'
import { decodeUrlKey } from '../url-keys.ts'
import type { RequestHead } from './request-head.ts'

/** Returns the backend for this caller, or undefined to leave the request to `node:http`. */
type Authorize = (socket: Socket, headers: IncomingHttpHeaders, url: string) => Backend | undefined

export interface DirectCall extends KeyRequest {
  readonly method: string
  /** The route under which the request is counted in the metrics. */
  readonly endpoint: EndpointName
}

type Parsed = Pick<DirectCall, 'endpoint' | 'operation' | 'timeoutMs'>

const KEY_PREFIX = API.get.path.replace('{key}', '')
const GET = { endpoint: 'get', read: requestReader(API.get) } as const
const PUT = { endpoint: 'put', read: requestReader(API.put) } as const
const DELETE = { endpoint: 'delete', read: requestReader(API.delete) } as const

/**
 * Gets, puts and deletes without `node:http`. A request that is invalid or unauthorized, or that
 * uses a session, a fence, an idempotency key or a content encoding, is left to `KEY_ROUTES`.
 */
export class DirectRoutes {
  readonly #authorize: Authorize
  readonly #logger: Logger
  readonly #verbose: boolean

  constructor(authorize: Authorize, logger: Logger) {
    this.#authorize = authorize
    this.#logger = logger
    this.#verbose = logger.isEnabled?.('debug') ?? false
  }

  /** Returns undefined if the request must go to `node:http`. */
  prepare(socket: Socket, head: RequestHead, body: Uint8Array): DirectCall | undefined {
    if (!head.url.startsWith(KEY_PREFIX) || 'keymesh-session' in head.headers) return undefined
    let request: Parsed | undefined
    try {
      request = readRequest(head, body)
    } catch (error) {
      if (!(error instanceof BadRequest)) throw error
    }
    if (request === undefined) return undefined
    const { method, url, headers } = head
    const backend = this.#authorize(socket, headers, url)
    if (backend === undefined) return undefined
    const trace = parseTraceId(headers) || (this.#verbose ? newTraceId() : '')
    const { endpoint, operation, timeoutMs } = request
    return { backend, socket, headers, operation, timeoutMs, trace, method, endpoint }
  }

  /** Calls `respond` once: possibly synchronously, and also after cancellation. */
  run(call: DirectCall, respond: Respond): Cancel | undefined {
    try {
      return serveKey(call, respond)
    } catch (error) {
      const trace = call.trace || newTraceId()
      const failure = internalFailure(this.#logger, call.method, trace, error)
      respond(failedResponse({ ...call, trace }, failure))
      return undefined
    }
  }
}

/** Throws BadRequest. */
function readRequest(head: RequestHead, value: Uint8Array): Parsed | undefined {
  const { method, url } = head
  const request = { headers: head.headers, url }
  const queryStart = url.indexOf('?')
  const keyText = url.slice(KEY_PREFIX.length, queryStart < 0 ? url.length : queryStart)
  if (method === 'GET') {
    const { query, headers, timeoutMs } = GET.read(request)
    const { consistency = 'strong' } = query
    if (!hasOnlyConditions(headers) || consistency === 'session' || isPart(query)) return undefined
    const key = decodeUrlKey(keyText, query.encoding)
    return { endpoint: GET.endpoint, operation: { kind: 'get', key, consistency }, timeoutMs }
  }
  if (method !== 'PUT' && method !== 'DELETE') return undefined
  const { endpoint, read } = method === 'PUT' ? PUT : DELETE
  const { query, headers, timeoutMs } = read(request)
  if (!hasOnlyConditions(headers) || 'lease' in query) return undefined
  const key = decodeUrlKey(keyText, query.encoding)
  let operation = writeOf(method === 'PUT' ? 'put' : 'delete', key, query, value)
  const { ifRevision } = conditionOf(headers)
  if (ifRevision !== undefined) operation = { ...operation, ifRevision }
  return { endpoint, operation: { kind: 'mutate', operation }, timeoutMs }
}

/**
 * Whether If-Match and If-None-Match are the only API headers present. `headers` omits all non-API
 * ones.
 */
function hasOnlyConditions(headers: object): boolean {
  for (const name in headers) if (name !== 'if-match' && name !== 'if-none-match') return false
  return true
}
