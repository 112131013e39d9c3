import type { FastifyReply } from 'fastify'
import type { Cancel } from '../platform/clock.ts'
import type { ClusterMap } from '../protocol/cluster-map.ts'
import { CODES, type Failure, failure, isRetryable } from '../protocol/errors.ts'
import { formatTransactionId, type TransactionRef } from '../protocol/transaction.ts'
import type { Backend } from './backend.ts'
import { recordErrorCode } from './metrics.ts'
import {
  decodeToken,
  encodeToken,
  isToken,
  type SessionState,
  stateAfter,
  type TokenCluster
} from './session-token.ts'
import { BadRequest } from './url-keys.ts'

/** `about`: see problemOf. */
export function sendError(
  reply: FastifyReply,
  failed: Failure,
  transaction?: TransactionRef
): void {
  recordErrorCode(reply.raw, failed.code)
  const { status, headers, body } = errorResponseOf(failed, transaction)
  reply.code(status).headers(headers).send(body)
}

/** What `run` throws at its caller becomes the answer. */
export function catchBadRequest(reply: FastifyReply, run: () => void): void {
  try {
    run()
  } catch (error) {
    if (!(error instanceof BadRequest)) throw error
    sendBadRequest(reply, error)
  }
}

/** The answer to a request that makes no sense. */
export function sendBadRequest(reply: FastifyReply, error: BadRequest): void {
  if (!error.isBadSessionToken) echoSessionToken(reply)
  sendError(reply, failure(error.code, error.message))
}

/** Whoever keeps the token of the last answer keeps it over failures, too. */
export function echoSessionToken(reply: FastifyReply): void {
  const token = reply.request.headers['keymesh-session']?.toString()
  if (token !== undefined && isToken(token)) reply.header('keymesh-session', token)
}

/** What a caller had seen when it asked. */
export interface HttpSession {
  readonly state: SessionState
  readonly cluster: TokenCluster
}

/** Throws BadRequest. */
export function readSession(reply: FastifyReply, backend: Backend): HttpSession {
  const token = reply.request.headers['keymesh-session']?.toString()
  const cluster = clusterOf(backend)
  const state = decodeToken(token, cluster.id)
  echoSessionToken(reply)
  return { state, cluster }
}

/** As tokens depend on it. */
export function clusterOf(backend: Backend): TokenCluster {
  const map = (): ClusterMap | undefined => (backend.map ? backend.map() : backend.view()?.map)
  return { id: backend.clusterId(), map }
}

/** Its caller is told of `groups` now, too. `isEventual`: see stateAfter. */
export function advanceSession(
  reply: FastifyReply,
  { state, cluster }: HttpSession,
  groups: Parameters<typeof stateAfter>[1] = [],
  isEventual = false
): void {
  const token = encodeToken(stateAfter(state, groups, isEventual), cluster)
  if (token !== undefined) reply.header('keymesh-session', token)
}

/** Has `start` do the work. A caller who hangs up gives it up, and hears nothing of its end. */
export function runCancellable<O>(
  reply: FastifyReply,
  start: (finish: (outcome: O) => void) => Cancel,
  done: (outcome: O) => void
): void {
  let isDone = false
  const cancel = start((outcome) => {
    isDone = true
    if (reply.raw.destroyed) reply.hijack()
    else done(outcome)
  })
  if (isDone) return
  reply.raw.on('close', () => {
    if (!isDone) cancel()
  })
}

/** An HTTP answer to a request that did not do what it was asked. */
export interface ErrorResponse {
  readonly status: number
  readonly headers: Readonly<Record<string, string>>
  readonly body: {
    readonly error: {
      readonly code: string
      readonly message: string
      readonly outcome: string
      readonly retryable: boolean
      readonly id?: string
      readonly owner?: string
      readonly since?: number
    }
  }
}

const RETRY_AFTER_MS_DEFAULT = 1_000

/** `about`: the transaction that failed; who does not know its outcome can ask for it. */
export function errorResponseOf(failed: Failure, transaction?: TransactionRef): ErrorResponse {
  const { code, message, outcome, revision } = failed
  const headers: Record<string, string> = {}
  if (code === 'overloaded') {
    // The header counts whole seconds, and 0 would make callers come back at once.
    const seconds = Math.ceil((failed.retryAfterMs ?? RETRY_AFTER_MS_DEFAULT) / 1_000)
    headers['retry-after'] = String(Math.max(1, seconds))
  }
  if (code === 'unauthenticated') headers['www-authenticate'] = 'Bearer'
  if (revision !== undefined && revision > 0) Object.assign(headers, revisionHeaders(revision))
  const id = transaction === undefined ? {} : { id: formatTransactionId(transaction) }
  const error = { code, message, outcome, retryable: isRetryable(failed), ...failed.holder, ...id }
  return { status: CODES[code].status, headers, body: { error } }
}

/**
 * How every answer about a key names the revision it is about. A cache may keep it, and has to ask
 * whether the key is still there.
 */
export function revisionHeaders(revision: number): Record<string, string> {
  const etag = `"${revision}"`
  return { etag, 'keymesh-revision': String(revision), 'cache-control': 'no-cache' }
}

/** What a write says whose condition did not hold. */
export function conflict(revision: number): Failure {
  const current = revision === 0 ? 'there is no such key' : `the key is at revision ${revision}`
  const message = `the condition does not hold: ${current}`
  return { code: 'conflict', message, outcome: 'not_applied', revision }
}
