import type { Cancel } from '../../base/platform/clock.ts'
import { isError } from '../../base/platform/errors.ts'
import type { Logger } from '../../base/platform/logger.ts'
import { formatTransactionId, type TransactionRef } from '../../base/protocol/commit/transaction.ts'
import { losslessText } from '../../base/protocol/encoding/lossless-text.ts'
import {
  CODES,
  type Code,
  type Failure,
  failure,
  isRetryable,
  KeyMeshError
} from '../../base/protocol/errors.ts'
import type { ClusterId } from '../../base/protocol/ids.ts'
import { withoutUserData } from '../../base/protocol/keys/redaction.ts'
import type { Backend } from '../backend/backend.ts'
import { BadRequest } from './bad-request.ts'
import type { HttpReply } from './exchange.ts'
import {
  decodeToken,
  encodeToken,
  isToken,
  type SessionState,
  stateAfter
} from './session-token.ts'

export interface HttpSession {
  readonly state: SessionState
  readonly cluster: ClusterId
}

export interface ResponseParts {
  readonly status: number
  /** The error code, for metrics. */
  readonly code: string | undefined
  readonly headers: Record<string, string>
  /** A Buffer is sent as it is, and any other object as JSON. */
  readonly body: object | undefined
}

const RETRY_AFTER_MS_DEFAULT = 1_000

export function sendError(reply: HttpReply, failed: Failure, transaction?: TransactionRef): void {
  send(reply, failureResponse(failed, transaction))
}

export function send(reply: HttpReply, { status, code, headers, body }: ResponseParts): void {
  reply.errorCode = code ?? reply.errorCode
  reply.code(status).headers(headers).send(body)
}

export function failureOfError({ code, message, outcome }: KeyMeshError): Failure {
  return failure(code as Code, message, outcome)
}

/** The failure that a route has reported by throwing. Undefined if `error` is a bug. */
export function thrownFailure(error: unknown): Failure | undefined {
  if (error instanceof BadRequest) return failure(error.code, error.message)
  return error instanceof KeyMeshError ? failureOfError(error) : undefined
}

/** Logs an exception of a route, and returns a failure that refers the client to the log. */
export function internalFailure(
  logger: Logger,
  method: string,
  trace: string,
  error: unknown
): Failure {
  const stack = withoutUserData((isError(error) && error.stack) || String(error))
  logger.log('error', 'request failed', { method, trace, stack })
  const message = `internal error; the node's log has the details under trace id ${trace}`
  return failure('internal', message, 'unknown')
}

/** Copies the request's session token to the response, so that the session survives an error. */
export function echoSessionToken(reply: HttpReply): void {
  const token = reply.request.headers['keymesh-session']?.toString()
  if (token !== undefined && isToken(token)) reply.header('keymesh-session', token)
}

/** Throws BadRequest if the token is invalid. */
export function readSession(reply: HttpReply, backend: Backend): HttpSession {
  const token = reply.request.headers['keymesh-session']?.toString()
  const cluster = backend.clusterId()
  const state = decodeToken(token, cluster)
  echoSessionToken(reply)
  return { state, cluster }
}

/** Adds the applied indexes in `groups` to the session, and sets the new token on the response. */
export function advanceSession(
  reply: HttpReply,
  { state, cluster }: HttpSession,
  groups: Parameters<typeof stateAfter>[1] = [],
  isEventual = false
): void {
  const token = encodeToken(stateAfter(state, groups, isEventual), cluster)
  if (token !== undefined) reply.header('keymesh-session', token)
}

/** If the client disconnects, cancels the work and does not call `done`. */
export function runCancellable<O>(
  reply: HttpReply,
  start: (finish: (outcome: O) => void) => Cancel,
  done: (outcome: O) => void
): void {
  let isDone = false
  const cancel = start((outcome) => {
    isDone = true
    if (!reply.raw.destroyed) done(outcome)
  })
  if (isDone) return
  reply.raw.on('close', () => {
    if (!isDone) cancel()
  })
}

/** If `transaction` is given, the body has its id, so that the client can look up the outcome. */
export function failureResponse(failed: Failure, transaction?: TransactionRef): ResponseParts {
  const { code, message, outcome, revision } = failed
  const headers: Record<string, string> = {}
  if (code === 'overloaded') {
    // Retry-After is in whole seconds, and 0 would cause immediate retries.
    const seconds = Math.ceil((failed.retryAfterMs ?? RETRY_AFTER_MS_DEFAULT) / 1_000)
    headers['retry-after'] = String(Math.max(1, seconds))
  }
  if (code === 'unauthenticated') headers['www-authenticate'] = 'Bearer'
  if (revision !== undefined && revision > 0) Object.assign(headers, revisionHeaders(revision))
  const id = transaction === undefined ? {} : { id: formatTransactionId(transaction) }
  // Strict JSON parsers refuse the lone surrogates of a binary key.
  const key = failed.key && { key: losslessText(failed.key).toWellFormed() }
  const details = { ...failed.holder, ...key, ...failed.counter, ...id }
  const error = { code, message, outcome, retryable: isRetryable(failed), ...details }
  return { status: CODES[code].status, code, headers, body: { error } }
}

/** `no-cache` lets a cache store the response but makes it revalidate before each use. */
export function revisionHeaders(revision: number): Record<string, string> {
  const etag = `"${revision}"`
  return { etag, 'keymesh-revision': String(revision), 'cache-control': 'no-cache' }
}

export function conflict(key: Uint8Array, revision: number): Failure {
  const current = revision === 0 ? 'the key does not exist' : `the key is at revision ${revision}`
  const message = `not written: the condition failed because ${current}. Read the key and retry`
  return { code: 'conflict', message, outcome: 'not_applied', revision, key }
}

export function probeResponse(name: 'live' | 'ready', reasons: readonly string[]): ResponseParts {
  const body = reasons.length === 0 ? { [name]: true } : { [name]: false, reasons }
  return { status: reasons.length === 0 ? 200 : 503, code: undefined, headers: {}, body }
}
