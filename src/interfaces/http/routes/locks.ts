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
import { BadRequest, quoteValue } from '../bad-request.ts'
import type { EndpointCall } from '../endpoint-call.ts'
import { afterProbe, probeOnHalfClose, sendInterim } from '../half-close.ts'
import { idempotentRequestOf } from '../idempotency.ts'
import { advanceSession, readSession, runCancellable, sendError } from '../response.ts'
import {
  type Change,
  type ChangeOutcome,
  onceOf,
  runChange,
  type StoredResponse,
  serveChange
} from '../stored-responses.ts'

type OnDone = (outcome: ChangeOutcome) => void

const LOST = failure('lock_lost', CODES.lock_lost.advice)
const UNEXPECTED_RESULT = failure(
  'internal',
  'the partition returned an unexpected result for a lock request',
  'unknown'
)

export const LOCK_ROUTES = { lock, keepLock, unlock, lockState }

function lock(call: EndpointCall<'lock'>): void {
  const { backend, key, options } = call
  const json = call.json()
  const { ttl = LOCK_TTL_MS_DEFAULT, wait = LOCK_WAIT_MS_DEFAULT, limit } = json
  const { shared = limit !== undefined } = json
  if (!shared && limit !== undefined)
    throw new BadRequest('a lock with a limit is shared; omit shared')
  const owner = ownerOf(json.owner)
  const spec = { key, isInternal: false, shared, limit, ttlMs: Math.ceil(ttl), waitMs: wait, owner }
  const idempotency = idempotentRequestOf(call, key, { ttl, shared, owner, limit })
  const run: Change['run'] = (finish) =>
    idempotency === undefined
      ? acquireWhileConnected(call, spec, finish)
      : runInterruptible(acquireIdempotent(backend, idempotency, spec, options), finish)
  serveChange(call, { run })
}

function keepLock(call: EndpointCall<'keepLock'>): void {
  const { backend, key } = call
  const { token, ttl } = call.json()
  const renewal = { key, isInternal: false, number: token, ttlMs: ttl && Math.ceil(ttl) }
  const idempotency = idempotentRequestOf(call, key, { token, ttl })
  const options = { ...call.options, ...onceOf(backend, idempotency) }
  serveChange(call, { idempotency, run: (finish) => renewLock(backend, renewal, options, finish) })
}

function unlock(call: EndpointCall<'unlock'>): void {
  const { backend, key } = call
  const { token } = call.query
  if (token === undefined)
    throw new BadRequest('token is missing; add ?token= with the token of the lock')
  const idempotency = idempotentRequestOf(call, key, { token })
  const options = { ...call.options, ...onceOf(backend, idempotency) }
  const operation = { type: 'release', isInternal: false, key, token } as const
  const run: Change['run'] = (finish) =>
    backend.call({ kind: 'mutate-lock', operation }, options, (outcome) => {
      if (!outcome.ok) return finish(outcome)
      const [{ type }, groups] = [outcome.result, [outcome]]
      if (type === 'released') return finish({ ok: true, groups, body: { released: true } })
      finish({ ok: false, groups, failure: type === 'lost' ? LOST : UNEXPECTED_RESULT })
    })
  serveChange(call, { idempotency, run })
}

function lockState({ reply, backend, key, options }: EndpointCall<'lockState'>): void {
  const session = readSession(reply, backend)
  const operation = { kind: 'lock-view', key, isInternal: false } as const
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
  { reply, backend, options }: EndpointCall<'lock'>,
  spec: LockSpec,
  finish: OnDone
): Cancel {
  const { raw } = reply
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
