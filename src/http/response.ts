import type { FastifyReply } from 'fastify'
import type { Cancel } from '../platform/clock.ts'
import type { ClusterMap } from '../protocol/cluster-map.ts'
import { CODES, type Failure, failure, isRetryable } from '../protocol/errors.ts'
import { formatTransactionId, type TransactionRef } from '../protocol/transaction.ts'
import type { Calls } from './backend.ts'
import { noteFailure } from './metrics.ts'
import {
  isToken,
  type SessionState,
  sessionOf,
  stateAfter,
  type TokenCluster,
  tokenOf
} from './session-token.ts'
import { BadRequest } from './url-keys.ts'

/** `about`: see problemOf. */
export function fail(reply: FastifyReply, failed: Failure, about?: TransactionRef): void {
  noteFailure(reply.raw, failed.code)
  const { status, headers, body } = problemOf(failed, about)
  reply.code(status).headers(headers).send(body)
}

/** What `run` throws at its caller becomes the answer. */
export function guarded(reply: FastifyReply, run: () => void): void {
  try {
    run()
  } catch (error) {
    if (!(error instanceof BadRequest)) throw error
    refuse(reply, error)
  }
}

/** The answer to a request that makes no sense. */
export function refuse(reply: FastifyReply, error: BadRequest): void {
  if (!error.ofToken) keepSession(reply)
  fail(reply, failure(error.code, error.message))
}

/** Whoever keeps the token of the last answer keeps it over failures, too. */
export function keepSession(reply: FastifyReply): void {
  const token = reply.request.headers['keymesh-session']?.toString()
  if (token !== undefined && isToken(token)) reply.header('keymesh-session', token)
}

/** What a caller had seen when it asked. */
export interface Seen {
  readonly state: SessionState
  readonly cluster: TokenCluster
}

/** Throws BadRequest. */
export function beginSession(reply: FastifyReply, calls: Calls): Seen {
  const token = reply.request.headers['keymesh-session']?.toString()
  const cluster = clusterOf(calls)
  const state = sessionOf(token, cluster.id)
  keepSession(reply)
  return { state, cluster }
}

/** As tokens depend on it. */
export function clusterOf(calls: Calls): TokenCluster {
  const map = (): ClusterMap | undefined => (calls.map ? calls.map() : calls.view()?.map)
  return { id: calls.clusterId(), map }
}

/** Its caller is told of `groups` now, too. `isEventual`: see stateAfter. */
export function raiseSession(
  reply: FastifyReply,
  { state, cluster }: Seen,
  groups: Parameters<typeof stateAfter>[1] = [],
  isEventual = false
): void {
  const token = tokenOf(stateAfter(state, groups, isEventual), cluster)
  if (token !== undefined) reply.header('keymesh-session', token)
}

/** Has `start` do the work. A caller who hangs up gives it up, and hears nothing of its end. */
export function runFor<O>(
  reply: FastifyReply,
  start: (end: (outcome: O) => void) => Cancel,
  done: (outcome: O) => void
): void {
  let answered = false
  const cancel = start((outcome) => {
    answered = true
    if (reply.raw.destroyed) reply.hijack()
    else done(outcome)
  })
  if (answered) return
  reply.raw.on('close', () => {
    if (!answered) cancel()
  })
}

/** An HTTP answer to a request that did not do what it was asked. */
export interface Problem {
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
export function problemOf(failed: Failure, about?: TransactionRef): Problem {
  const { code, message, outcome, revision } = failed
  const headers: Record<string, string> = {}
  if (code === 'overloaded') {
    // The header counts whole seconds, and 0 would make callers come back at once.
    const seconds = Math.ceil((failed.retryAfterMs ?? RETRY_AFTER_MS_DEFAULT) / 1_000)
    headers['retry-after'] = String(Math.max(1, seconds))
  }
  if (code === 'unauthenticated') headers['www-authenticate'] = 'Bearer'
  if (revision !== undefined && revision > 0) Object.assign(headers, revisionHeaders(revision))
  const id = about === undefined ? {} : { id: formatTransactionId(about) }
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
  const now = revision === 0 ? 'there is no such key' : `the key is at revision ${revision}`
  const message = `the condition does not hold: ${now}`
  return { code: 'conflict', message, outcome: 'not_applied', revision }
}
