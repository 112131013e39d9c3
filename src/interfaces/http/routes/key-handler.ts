import type { IncomingHttpHeaders, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import type { Cancel } from '../../../base/platform/clock.ts'
import { realClock } from '../../../base/platform/system.ts'
import type { LockCheck } from '../../../base/protocol/commit/transaction.ts'
import type { Failure } from '../../../base/protocol/errors.ts'
import { type DataOperation, keepsTtl } from '../../../base/protocol/keys/operation.ts'
import type {
  FencedChange,
  FencedOutcome
} from '../../../client/operations/transactions/fenced-write.ts'
import { costOfCall } from '../../../client/routing/calls/cost.ts'
import { groupOf } from '../../../client/routing/calls/transaction-plan.ts'
import type { CallOf, CallOutcome, ObservedGroup } from '../../../client/routing/calls/types.ts'
import type { Backend } from '../../backend/backend.ts'
import { admit } from '../admission.ts'
import { API } from '../api/table.ts'
import { digestOf, type IdempotencyKey, runIdempotent } from '../idempotency.ts'
import { writeFencedOnce } from '../idempotent-fence.ts'
import { jsonReader } from '../json-body.ts'
import { BudgetedRead } from '../output/budgeted-read.ts'
import { type ResponseOutput, targetOf } from '../output/response-output.ts'
import { failureResponse, type HttpSession, type ResponseParts } from '../response.ts'
import {
  encodeToken,
  firstToken,
  hasSeenExpire,
  readInSession,
  stateAfter
} from '../session-token.ts'
import { TRACE_HEADER } from '../tracing.ts'
import { incrementOf, putExpiryOf } from '../transaction-json.ts'
import {
  heldBytesOf,
  type Part,
  partOf,
  recordResponse,
  writeResultResponse
} from './key-responses.ts'

const readIncrement = jsonReader(API.increment.body.schema)
const readTouch = jsonReader(API.touch.body.schema)

type Get = CallOf<'get'>

/** A request for one key, from the direct connection or from `KEY_ROUTES`. */
export interface KeyRequest {
  readonly backend: Backend
  readonly socket: Socket
  readonly headers: IncomingHttpHeaders
  readonly operation: Get | { readonly kind: 'mutate'; readonly operation: DataOperation }
  readonly timeoutMs: number
  readonly trace: string
  // The direct connection serves no request that needs the following fields.
  readonly response?: ServerResponse
  readonly session?: HttpSession
  readonly part?: Part
  readonly fence?: LockCheck | undefined
  readonly idempotencyKey?: IdempotencyKey | undefined
}

/** If it gets an `output` for a request without a `response`, it must end that after sending. */
export type Respond = (response: ResponseParts, output?: ResponseOutput) => void

/** The write that an endpoint performs, without its condition. Throws BadRequest. */
export function writeOf(
  endpoint: DataOperation['type'],
  key: Uint8Array,
  query: { readonly ttl?: number; readonly keepTtl?: boolean; readonly timeout?: number },
  body: Uint8Array
): DataOperation {
  switch (endpoint) {
    case 'put':
      return { type: 'put', key, value: body, ...putExpiryOf(query) }
    case 'delete':
      return { type: 'delete', key }
    case 'increment':
      return incrementOf(key, readIncrement(body))
    case 'touch': {
      const { ttl } = readTouch(body)
      return ttl === null ? { type: 'touch', key } : { type: 'touch', key, ttlMs: Math.ceil(ttl) }
    }
  }
}

/** Calls `respond` once: possibly synchronously, and also after cancellation. */
export function serveKey(request: KeyRequest, respond: Respond): Cancel {
  const { backend, operation, timeoutMs } = request
  let output: ResponseOutput | undefined
  return admit<ResponseParts>(
    backend,
    {
      timeoutMs,
      cost: costOfCall(operation),
      start: (leftMs, finish) =>
        serve(leftMs === timeoutMs ? request : { ...request, timeoutMs: leftMs }, (parts, held) => {
          output = held
          finish(parts)
        }),
      isRefusal: ({ code }) => code === 'overloaded',
      failed: (failure) => failedResponse(request, failure)
    },
    (parts) => respond(parts, output)
  )
}

function serve(request: KeyRequest, respond: Respond): Cancel {
  const { backend, operation: call, timeoutMs, trace, fence, idempotencyKey } = request
  if (call.kind === 'get') return serveGet(request, call, respond)
  const { operation } = call
  if (fence !== undefined || keepsTtl(operation))
    return serveFenced(request, { fence, operation, readsRevision: fence !== undefined }, respond)
  const finish = (outcome: CallOutcome<'mutate'>): void => {
    if (!outcome.ok) respond(failedResponse(request, outcome.failure))
    else
      respond(withSession(request, writeResultResponse(operation, outcome.result), outcome, false))
  }
  if (idempotencyKey === undefined) return backend.call(call, { timeoutMs, trace }, finish)
  const write = { idempotencyKey, digest: digestOf(operation), operation, timeoutMs, trace }
  return runIdempotent(backend, realClock, write, finish)
}

function serveGet(request: KeyRequest, get: Get, respond: Respond): Cancel {
  const { backend, socket, response, session, timeoutMs, trace } = request
  const { readOptions, observedExpiry } =
    session && get.consistency === 'session'
      ? readInSession('session', session.state, [
          groupOf(get.key, backend.map()?.settings.partitions ?? 1)
        ])
      : {}
  const operation = readOptions ? { ...get, ...readOptions } : get
  let read: BudgetedRead<CallOutcome<'get'>> | undefined
  const finish = (outcome: CallOutcome<'get'>): void => {
    const isGone = outcome.ok && outcome.record && hasSeenExpire(outcome.record, observedExpiry)
    const visible = isGone ? { ...outcome, record: undefined } : outcome
    respond(getResponse(request, get, visible), read?.output)
  }
  if (response?.req.method === 'HEAD') return backend.call(operation, { timeoutMs, trace }, finish)
  read = new BudgetedRead(
    response ? targetOf(backend.output, response) : { budget: backend.output, socket },
    {
      timeoutMs,
      start: (remainingMs, mayHold, end) =>
        backend.call(operation, { timeoutMs: remainingMs, trace }, (outcome) => {
          mayHold(heldBytesOf(outcome, request.headers['if-none-match']))
          end(outcome)
        }),
      done: finish,
      fail: (failed) => finish({ ok: false, failure: failed })
    }
  )
  return read.start()
}

function serveFenced(request: KeyRequest, change: FencedChange, respond: Respond): Cancel {
  const { backend, timeoutMs, trace, session, idempotencyKey } = request
  const finish = (outcome: FencedOutcome): void => {
    const response = outcome.ok
      ? writeResultResponse(change.operation, outcome.result)
      : failureResponse(readableBy(backend, change.operation.key, outcome.failure))
    const token =
      session && encodeToken(stateAfter(session.state, outcome.groups ?? []), session.cluster)
    if (token !== undefined) response.headers['keymesh-session'] = token
    respond(withTrace(request, response))
  }
  if (idempotencyKey === undefined) return backend.writeFenced(change, { timeoutMs, trace }, finish)
  return writeFencedOnce(backend, { ...change, idempotencyKey }, { timeoutMs, trace }, finish)
}

function readableBy({ caller }: Backend, key: Uint8Array, failed: Failure): Failure {
  const { revision: _, ...withoutRevision } = failed
  return caller?.check([{ permission: 'read', key }]) === undefined ? failed : withoutRevision
}

function getResponse(
  request: KeyRequest,
  { consistency }: Get,
  outcome: CallOutcome<'get'>
): ResponseParts {
  if (!outcome.ok) return failedResponse(request, outcome.failure)
  const whole = recordResponse(outcome.record, request.headers['if-none-match'])
  const response = request.part === undefined ? whole : partOf(whole, request.part)
  const isEventual = consistency === 'eventual'
  if (isEventual) response.headers['keymesh-staleness-ms'] = String(outcome.stalenessMs)
  return withSession(request, response, outcome, isEventual)
}

export function failedResponse(request: KeyRequest, failed: Failure): ResponseParts {
  return withTrace(request, failureResponse(failed))
}

/** Adds the trace id, and the token of the session after it has seen `progress`. */
function withSession(
  request: KeyRequest,
  response: ResponseParts,
  progress: ObservedGroup,
  isEventual: boolean
): ResponseParts {
  const { session, backend } = request
  const token =
    session === undefined
      ? firstToken(progress, backend.clusterId())
      : encodeToken(stateAfter(session.state, [progress], isEventual), session.cluster)
  if (token !== undefined) response.headers['keymesh-session'] = token
  return withTrace(request, response)
}

function withTrace({ trace }: KeyRequest, response: ResponseParts): ResponseParts {
  if (trace !== '') response.headers[TRACE_HEADER] = trace
  return response
}
