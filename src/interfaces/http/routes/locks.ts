import type { ServerResponse } from 'node:http'
import type { Cancel } from '../../../base/platform/clock.ts'
import { type Coroutine, runInterruptible, suspend } from '../../../base/platform/coroutine.ts'
import { utf8 } from '../../../base/protocol/bytes.ts'
import type { IdempotentRequest } from '../../../base/protocol/commands/idempotency.ts'
import type { Renewal } from '../../../base/protocol/commands/lock.ts'
import { CODES, failure } from '../../../base/protocol/errors.ts'
import { LOCK_OWNER_BYTES_MAX } from '../../../base/protocol/limits.ts'
import {
  LOCK_TTL_MS_DEFAULT,
  LOCK_WAIT_MS_DEFAULT,
  lockStatusOf
} from '../../../client/locks/locks.ts'
import { releaseGrant } from '../../../client/operations/locks/lock-acquire.ts'
import type { Grant, LockOutcome, LockSpec } from '../../../client/operations/locks/lock-renewal.ts'
import type { CallOutcome, RequestOptions } from '../../../client/routing/calls/types.ts'
import type { Backend } from '../../backend/backend.ts'
import { API } from '../api/table.ts'
import { BadRequest, quoteValue } from '../bad-request.ts'
import { readBody } from '../body.ts'
import type { HttpReply, HttpRequest } from '../exchange.ts'
import { afterProbe, probeOnHalfClose, sendInterim } from '../half-close.ts'
import { idempotentRequestOf, readIdempotencyKey } from '../idempotency.ts'
import { JSON_BYTES_MAX, jsonReader } from '../json-body.ts'
import { keyRequestReader } from '../request.ts'
import { advanceSession, readSession, runCancellable, sendError } from '../response.ts'
import {
  type Change,
  type ChangeOutcome,
  onceOf,
  runChange,
  type StoredResponse,
  serveChange
} from '../stored-responses.ts'
import { traceOf } from '../tracing.ts'

const READERS = {
  lock: keyRequestReader(API.lock),
  keepLock: keyRequestReader(API.keepLock),
  unlock: keyRequestReader(API.unlock),
  lockState: keyRequestReader(API.lockState)
} as const

const readLock = jsonReader(API.lock.body.schema)
const readRenewal = jsonReader(API.keepLock.body.schema)

type OnDone = (outcome: ChangeOutcome) => void

const LOST = failure('lock_lost', CODES.lock_lost.advice)
const UNEXPECTED_RESULT = failure(
  'internal',
  'the partition returned an unexpected result for a lock request',
  'unknown'
)

export const LOCK_HANDLERS = { lock, keepLock, unlock, lockState }

function lock(request: HttpRequest, reply: HttpReply): void {
  const { key, headers, timeoutMs } = READERS.lock(request)
  const idempotencyKey = readIdempotencyKey(request, headers)
  const limits = { bytesMax: JSON_BYTES_MAX, timeoutMs }
  readBody(reply, limits, (body, remainingMs) => {
    const json = readLock(body)
    const { ttl = LOCK_TTL_MS_DEFAULT, wait = LOCK_WAIT_MS_DEFAULT, limit } = json
    const { shared = limit !== undefined } = json
    if (!shared && limit !== undefined)
      throw new BadRequest('a lock with a limit is shared; omit shared')
    const owner = ownerOf(json.owner)
    const spec = { key, isInternal: false, shared, limit, ttlMs: ttl, waitMs: wait, owner }
    const backend = request.backend()
    const options = { timeoutMs: remainingMs, trace: traceOf(request) }
    const parameters = { ttl, shared, owner, limit }
    const idempotency = idempotentRequestOf(idempotencyKey, 'lock', key, parameters)
    const run: Change['run'] = (finish) =>
      idempotency === undefined
        ? acquireWhileConnected(reply, backend, { spec, options }, finish)
        : runInterruptible(acquireIdempotent(backend, idempotency, spec, options), finish)
    serveChange(reply, { idempotency: undefined, run }, options)
  })
}

function keepLock(request: HttpRequest, reply: HttpReply): void {
  const { key, headers, timeoutMs } = READERS.keepLock(request)
  const idempotencyKey = readIdempotencyKey(request, headers)
  const limits = { bytesMax: JSON_BYTES_MAX, timeoutMs }
  readBody(reply, limits, (body, remainingMs) => {
    const { token, ttl } = readRenewal(body)
    const renewal = { key, isInternal: false, number: token, ttlMs: ttl }
    const backend = request.backend()
    const idempotency = idempotentRequestOf(idempotencyKey, 'keepLock', key, { token, ttl })
    const once = onceOf(backend, idempotency)
    const options = { timeoutMs: remainingMs, trace: traceOf(request), ...once }
    const run: Change['run'] = (finish) => renewLock(backend, renewal, options, finish)
    serveChange(reply, { idempotency, run }, options)
  })
}

function unlock(request: HttpRequest, reply: HttpReply): void {
  const { key, query, headers, timeoutMs } = READERS.unlock(request)
  const { token } = query
  if (token === undefined)
    throw new BadRequest('token is missing; add ?token= with the token of the lock')
  const backend = request.backend()
  const idempotencyKey = readIdempotencyKey(request, headers)
  const idempotency = idempotentRequestOf(idempotencyKey, 'unlock', key, { token })
  const options = { timeoutMs, trace: traceOf(request), ...onceOf(backend, idempotency) }
  const run: Change['run'] = (finish) => releaseLock(backend, { key, token }, options, finish)
  serveChange(reply, { idempotency, run }, options)
}

function lockState(request: HttpRequest, reply: HttpReply): void {
  const { key, timeoutMs } = READERS.lockState(request)
  const backend = request.backend()
  const session = readSession(reply, backend)
  const operation = { kind: 'lock-view', key, isInternal: false } as const
  const options = { timeoutMs, trace: traceOf(request) }
  runCancellable<CallOutcome<'lock-view'>>(
    reply,
    (finish) => backend.call(operation, options, finish),
    (outcome) => {
      if (!outcome.ok) return sendError(reply, outcome.failure)
      advanceSession(reply, session, [outcome])
      reply.send(lockStatusOf(outcome.view))
    }
  )
}

/**
 * Acquires a lock. If the client disconnects before the response, cancels the wait, or releases the
 * lock if it was already granted.
 */
function acquireWhileConnected(
  { raw }: HttpReply,
  backend: Backend,
  { spec, options }: { readonly spec: LockSpec; readonly options: RequestOptions },
  finish: Parameters<Change['run']>[0]
): Cancel {
  probeOnHalfClose(raw, () => {
    // Send a 1xx response to test whether the client is still connected. HTTP/1.0 has no 1xx
    // responses, so treat such a client as disconnected.
    if (raw.req.httpVersion === '1.0') raw.destroy()
    else sendInterim(raw)
  })
  return backend.lock(spec, options, (outcome) => {
    if (!outcome.ok) return finish(outcome)
    const respond = (): void => {
      finish(grantResponse(outcome))
      onUndelivered(raw, () => releaseGrant(backend, outcome.grant, options))
    }
    afterPoll(() => afterProbe(raw, respond))
  })
}

/**
 * Runs `callback` after the event loop has polled for I/O, and so has noticed closed connections. A
 * single `setImmediate` could fire before that poll.
 */
function afterPoll(callback: () => void): void {
  setImmediate(() => setImmediate(callback))
}

/** Runs `callback` if the client disconnects before the whole response is sent. */
function onUndelivered(response: ServerResponse, callback: () => void): void {
  if (response.destroyed) callback()
  else {
    response.on('close', () => {
      if (!response.writableFinished) callback()
    })
  }
}

function ownerOf(owner = ''): string {
  if (owner.isWellFormed() && utf8(owner).length <= LOCK_OWNER_BYTES_MAX) return owner
  throw new BadRequest(
    `owner must be valid Unicode text of at most ${LOCK_OWNER_BYTES_MAX} bytes; ` +
      `${quoteValue(owner)} has ${utf8(owner).length} bytes`
  )
}

function grantResponse({ grant, groups }: LockOutcome & { readonly ok: true }): StoredResponse {
  return { ok: true, body: { token: grant.token, ttl: grant.ttlMs }, groups }
}

/**
 * Acquires a lock under an idempotency key. The grant survives a disconnect, because the client
 * will retry. A retry renews the lock before it returns the stored response, so that an expired
 * lock is never reported as held.
 */
function* acquireIdempotent(
  backend: Backend,
  idempotency: IdempotentRequest,
  spec: LockSpec,
  options: RequestOptions
): Coroutine<ChangeOutcome> {
  let ownGrant: Grant | undefined
  const run = (finish: OnDone): Cancel =>
    backend.lock({ ...spec, ...onceOf(backend, idempotency) }, options, (outcome) => {
      if (outcome.ok) ownGrant = outcome.grant
      finish(outcome.ok ? grantResponse(outcome) : outcome)
    })
  const outcome = yield* runChange(backend, { idempotency, run }, options)
  if (!outcome.ok) return outcome
  const { token } = outcome.body as Pick<Grant, 'token'>
  if (token === ownGrant?.token) return outcome
  if (ownGrant !== undefined) releaseGrant(backend, ownGrant, options)
  const renewal = { key: spec.key, isInternal: false, number: token, ttlMs: spec.ttlMs }
  const renewed = yield* suspend<ChangeOutcome>((done) =>
    renewLock(backend, renewal, options, done)
  )
  return renewed.ok ? { ...outcome, body: renewed.body } : renewed
}

function renewLock(
  backend: Backend,
  renewal: Renewal,
  options: RequestOptions,
  finish: OnDone
): Cancel {
  const { number: token } = renewal
  const operation = { type: 'renew', entries: [renewal] } as const
  return backend.call({ kind: 'mutate-lock', operation }, options, (outcome) => {
    if (!outcome.ok) return finish(outcome)
    const [{ result }, groups] = [outcome, [outcome]]
    if (result.type !== 'renewed') return finish({ ok: false, groups, failure: UNEXPECTED_RESULT })
    const [status] = result.statuses
    if (status?.type !== 'held') return finish({ ok: false, groups, failure: LOST })
    finish({ ok: true, groups, body: { token, ttl: status.ttlMs ?? renewal.ttlMs } })
  })
}

function releaseLock(
  backend: Backend,
  lock: { readonly key: Uint8Array; readonly token: number },
  options: RequestOptions,
  finish: OnDone
): Cancel {
  const operation = { type: 'release', isInternal: false, ...lock } as const
  return backend.call({ kind: 'mutate-lock', operation }, options, (outcome) => {
    if (!outcome.ok) return finish(outcome)
    const [{ type }, groups] = [outcome.result, [outcome]]
    if (type === 'released') return finish({ ok: true, groups, body: { released: true } })
    finish({ ok: false, groups, failure: type === 'lost' ? LOST : UNEXPECTED_RESULT })
  })
}
