import type { IncomingHttpHeaders } from 'node:http'
import type { Socket } from 'node:net'
import { assert } from '../../../base/platform/assert.ts'
import type { Cancel } from '../../../base/platform/clock.ts'
import type { Logger } from '../../../base/platform/logger.ts'
import type { DataOperation } from '../../../base/protocol/key-operation.ts'
import type { CallOperation, CallOutcome } from '../../../client/routing/types.ts'
import type { Backend } from '../../backend/backend.ts'
import { API } from '../api/table.ts'
import { BadRequest } from '../bad-request.ts'
import { LEADER_OVERLOADED } from '../load-shedding.ts'
import { BudgetedRead } from '../output/budgeted-read.ts'
import type { ResponseOutput } from '../output/response-output.ts'
import { internalPath, requestReader } from '../request.ts'
import { failureResponse, internalFailure, type ResponseParts } from '../response.ts'
import {
  heldBytesOf,
  isPart,
  recordResponse,
  writeResultResponse
} from '../routes/key-responses.ts'
import { conditionOf } from '../routes/keys.ts'
import { firstToken } from '../session-token.ts'
import { newTraceId, parseTraceId, TRACE_HEADER } from '../tracing.ts'
import { decodeUrlKey } from '../url-keys.ts'
import type { RequestHead } from './request-head.ts'

/** Returns the backend for this caller, or undefined to leave the request to Fastify. */
type Authorize = (socket: Socket, headers: IncomingHttpHeaders, url: string) => Backend | undefined

interface KeyRequest {
  /** The route under which the request is counted in the metrics. */
  readonly path: string
  readonly operation:
    | Extract<CallOperation, { readonly kind: 'get' }>
    | { readonly kind: 'mutate'; readonly operation: DataOperation }
  readonly timeoutMs: number
}

export interface DirectCall extends KeyRequest {
  readonly backend: Backend
  readonly socket: Socket
  readonly head: RequestHead
}

const KEY_PREFIX = API.get.path.replace('{key}', '')
const GET = { path: internalPath('get'), read: requestReader(API.get) }
const PUT = { path: internalPath('put'), read: requestReader(API.put) }
const DELETE = { path: internalPath('delete'), read: requestReader(API.delete) }

/**
 * Gets, puts and deletes without Fastify. A request that is invalid or unauthorized, or that uses a
 * session, a fence, an idempotency key or a content encoding, is left to `KeyRoutes`.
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

  /** Returns undefined if the request must go to Fastify. */
  prepare(socket: Socket, head: RequestHead, body: Uint8Array): DirectCall | undefined {
    if (!head.url.startsWith(KEY_PREFIX) || 'keymesh-session' in head.headers) return undefined
    let request: KeyRequest | undefined
    try {
      request = readRequest(head, body)
    } catch (error) {
      if (!(error instanceof BadRequest)) throw error
    }
    if (request === undefined) return undefined
    const backend = this.#authorize(socket, head.headers, head.url)
    const { path, operation, timeoutMs } = request
    return backend && { path, operation, timeoutMs, backend, socket, head }
  }

  /**
   * Calls `done` once: possibly synchronously, and also after cancellation. If it gets an `output`,
   * it must end that when the response has been sent.
   */
  run(
    call: DirectCall,
    done: (response: ResponseParts, output?: ResponseOutput) => void
  ): Cancel | undefined {
    const { backend, operation, timeoutMs, head, socket } = call
    let read: BudgetedRead<CallOutcome> | undefined
    let trace = parseTraceId(head.headers)
    if (trace === '' && this.#verbose) trace = newTraceId()
    const finish = (outcome: CallOutcome): void => {
      const response = responseOf(call, outcome)
      if (trace !== '') response.headers[TRACE_HEADER] = trace
      done(response, read?.output)
    }
    // Reject early if the key's leader is overloaded. With a query string, leave that to the
    // router, because the query may allow a read from a follower.
    const admitted = backend.isShedding() && !head.url.includes('?')
    const { key } = operation.kind === 'get' ? operation : operation.operation
    if (admitted && backend.shedMs(operation.kind, key) > 0) {
      finish({ ok: false, failure: LEADER_OVERLOADED })
      return undefined
    }
    try {
      if (operation.kind !== 'get')
        return backend.call(operation, { timeoutMs, trace, admitted }, finish)
      read = new BudgetedRead(
        { budget: backend.output, socket },
        {
          timeoutMs,
          start: (remainingMs, mayHold, end) =>
            backend.call(operation, { timeoutMs: remainingMs, trace, admitted }, (outcome) => {
              mayHold(heldBytesOf(outcome, head.headers['if-none-match']))
              end(outcome)
            }),
          done: finish,
          fail: (failed) => finish({ ok: false, failure: failed })
        }
      )
      return read.start()
    } catch (error) {
      trace ||= newTraceId()
      finish({ ok: false, failure: internalFailure(this.#logger, head.method, trace, error) })
      return undefined
    }
  }
}

/** Throws BadRequest. */
function readRequest(head: RequestHead, value: Uint8Array): KeyRequest | undefined {
  const { method, url } = head
  const request = { headers: head.headers, originalUrl: url }
  const queryStart = url.indexOf('?')
  const keyText = url.slice(KEY_PREFIX.length, queryStart < 0 ? url.length : queryStart)
  if (method === 'GET') {
    const { query, headers, timeoutMs } = GET.read(request)
    const { consistency = 'strong' } = query
    if (!hasOnlyConditions(headers) || consistency === 'session' || isPart(query)) return undefined
    const key = decodeUrlKey(keyText, query.encoding)
    return { path: GET.path, operation: { kind: 'get', key, consistency }, timeoutMs }
  }
  if (method !== 'PUT' && method !== 'DELETE') return undefined
  const { path, read } = method === 'PUT' ? PUT : DELETE
  const { query, headers, timeoutMs } = read(request)
  if (!hasOnlyConditions(headers)) return undefined
  const key = decodeUrlKey(keyText, query.encoding)
  const { ttl }: { readonly ttl?: number; readonly timeout?: number } = query
  let operation: DataOperation
  if (method === 'DELETE') operation = { type: 'delete', key }
  else if (ttl !== undefined) operation = { type: 'put', key, value, ttlMs: ttl }
  else operation = { type: 'put', key, value }
  const { ifRevision } = conditionOf(headers)
  if (ifRevision !== undefined) operation = { ...operation, ifRevision }
  return { path, operation: { kind: 'mutate', operation }, timeoutMs }
}

/**
 * Whether If-Match and If-None-Match are the only API headers present. `headers` omits all non-API
 * ones.
 */
function hasOnlyConditions(headers: object): boolean {
  for (const name in headers) if (name !== 'if-match' && name !== 'if-none-match') return false
  return true
}

function responseOf({ operation, head, backend }: DirectCall, outcome: CallOutcome): ResponseParts {
  if (!outcome.ok) return failureResponse(outcome.failure)
  let response: ResponseParts
  if (operation.kind === 'get') {
    assert(outcome.kind === 'get', `expected a get result, got ${outcome.kind}`)
    response = recordResponse(outcome.record, head.headers['if-none-match'])
    if (operation.consistency === 'eventual') {
      response.headers['keymesh-staleness-ms'] = String(outcome.stalenessMs)
    }
  } else {
    assert(outcome.kind === 'mutate', `expected a write result, got ${outcome.kind}`)
    response = writeResultResponse(operation.operation, outcome.result)
  }
  response.headers['keymesh-session'] = firstToken(outcome, backend.clusterId())
  return response
}
