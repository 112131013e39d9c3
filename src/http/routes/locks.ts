import type { ServerResponse } from 'node:http'
import type { FastifyReply, FastifyRequest } from 'fastify'
import { LOCK_TTL_MS_DEFAULT, LOCK_WAIT_MS_DEFAULT } from '../../client/locks.ts'
import { releaseGrant } from '../../operations/lock-acquire.ts'
import type { Grant, LockOutcome, LockSpec } from '../../operations/lock-renewal.ts'
import type { Cancel } from '../../platform/clock.ts'
import { realClock } from '../../platform/system.ts'
import { utf8 } from '../../protocol/bytes.ts'
import { CODES, type Failure, failure } from '../../protocol/errors.ts'
import type { IdempotentRequest } from '../../protocol/idempotency.ts'
import { LOCK_OWNER_BYTES_MAX } from '../../protocol/limits.ts'
import type { LockResult, LockView, Renewal } from '../../protocol/lock.ts'
import type { CallOutcome, RequestOptions } from '../../routing/types.ts'
import { API } from '../api/table.ts'
import type { Calls } from '../backend.ts'
import type { Bodies } from '../body.ts'
import { afterReset, probeAtOnce, sendInterim } from '../connections.ts'
import { onceOf, repeatableBy } from '../idempotency.ts'
import { jsonReader } from '../json-body.ts'
import { keyReader } from '../request.ts'
import { beginSession, fail, runFor } from '../response.ts'
import { momentHeaders } from '../session-token.ts'
import {
  type Answer,
  type AnswerOutcome,
  answerChange,
  type Change,
  type ChangeShell,
  makeChange
} from '../stored-responses.ts'
import { traceOf } from '../tracing.ts'
import { BadRequest } from '../url-keys.ts'

const READ = {
  lock: keyReader(API.lock),
  keepLock: keyReader(API.keepLock),
  unlock: keyReader(API.unlock),
  lockState: keyReader(API.lockState)
} as const

const readLock = jsonReader(API.lock.body.schema)
const readKeep = jsonReader(API.keepLock.body.schema)

const BODY_BYTES_MAX = 64 * 1024

/** `/v1/locks/{key}`. */
export class LockRoutes {
  readonly #calls: () => Calls
  readonly #bodies: Bodies

  constructor(calls: () => Calls, bodies: Bodies) {
    this.#calls = calls
    this.#bodies = bodies
  }

  lock(request: FastifyRequest, reply: FastifyReply): void {
    const { key, headers, timeoutMs } = READ.lock(request)
    const repeatable = repeatableBy(request, headers, () => this.#calls().time())
    const limits = { bytesMax: BODY_BYTES_MAX, timeoutMs }
    this.#bodies.read(request, reply, limits, (body, leftMs) => {
      const json = readLock(body)
      const { ttl = LOCK_TTL_MS_DEFAULT, wait = LOCK_WAIT_MS_DEFAULT, shared = false } = json
      const owner = ownerOf(json.owner)
      const wanted = { key, guard: false, shared, ttlMs: ttl, waitMs: wait, owner }
      const calls = this.#calls()
      const call = { timeoutMs: leftMs, trace: traceOf(request) }
      const idempotency = onceOf(repeatable, 'lock', key, { ttl, shared, owner })
      const make: Change['make'] = (end) =>
        idempotency === undefined
          ? lockFor(reply, calls, { wanted, call }, end)
          : lockOnce({ calls, clock: realClock }, { idempotency, wanted }, call, end)
      answerChange(reply, calls, { idempotency: undefined, make }, call)
    })
  }

  keep(request: FastifyRequest, reply: FastifyReply): void {
    const { key, headers, timeoutMs } = READ.keepLock(request)
    const repeatable = repeatableBy(request, headers, () => this.#calls().time())
    const limits = { bytesMax: BODY_BYTES_MAX, timeoutMs }
    this.#bodies.read(request, reply, limits, (body, leftMs) => {
      const { token, ttl } = readKeep(body)
      const place = {
        key,
        guard: false,
        number: token,
        ...(ttl === undefined ? {} : { ttlMs: ttl })
      }
      const calls = this.#calls()
      const call = { timeoutMs: leftMs, trace: traceOf(request) }
      const idempotency = onceOf(repeatable, 'keepLock', key, { token, ttl })
      const make: Change['make'] = (end) => keepLock(calls, place, call, end)
      answerChange(reply, calls, { idempotency, make }, call)
    })
  }

  unlock(request: FastifyRequest, reply: FastifyReply): void {
    const { key, query, headers, timeoutMs } = READ.unlock(request)
    const { token } = query
    if (token === undefined) throw new BadRequest('token is missing: that of the lock')
    const calls = this.#calls()
    const call = { timeoutMs, trace: traceOf(request) }
    const repeatable = repeatableBy(request, headers, () => calls.time())
    const idempotency = onceOf(repeatable, 'unlock', key, { token })
    const make: Change['make'] = (end) => releaseLock(calls, { key, token }, call, end)
    answerChange(reply, calls, { idempotency, make }, call)
  }

  state(request: FastifyRequest, reply: FastifyReply): void {
    const { key, timeoutMs } = READ.lockState(request)
    const calls = this.#calls()
    const seen = beginSession(reply, calls)
    const operation = { kind: 'lock-view', key, guard: false } as const
    const call = { timeoutMs, trace: traceOf(request) }
    runFor<CallOutcome>(
      reply,
      (end) => calls.call(operation, call, end),
      (outcome) => {
        reply.headers(momentHeaders(operation, outcome, seen))
        if (!outcome.ok) fail(reply, outcome.failure)
        else if (outcome.kind === 'lock-view') reply.send(jsonView(outcome.view))
        else fail(reply, STRANGE)
      }
    )
  }
}

/** Who hangs up while it waits leaves the line, and gives back what it was granted meanwhile. */
function lockFor(
  { raw }: FastifyReply,
  calls: Calls,
  { wanted, call }: { readonly wanted: LockSpec; readonly call: RequestOptions },
  end: Parameters<Change['make']>[0]
): Cancel {
  probeAtOnce(raw, () => {
    // HTTP/1.0 has no interim answers: nobody can tell whether somebody is there.
    if (raw.req.httpVersion === '1.0') raw.destroy()
    else sendInterim(raw)
  })
  return calls.lock(wanted, call, (outcome) => {
    if (!outcome.ok) {
      end(outcome)
      return
    }
    const answer = (): void => {
      end(answerOfGrant(outcome))
      onceGone(raw, () => releaseGrant(calls, outcome.grant, call))
    }
    afterNetwork(() => afterReset(raw, answer))
  })
}

/**
 * Runs `then` when all has been read that stood in the kernel: whoever hung up before is known to
 * have. The first turn may have looked at the network already, the second has not.
 */
function afterNetwork(then: () => void): void {
  setImmediate(() => setImmediate(then))
}

/** Runs `then` if the caller is gone before all of the answer left for him. */
function onceGone(response: ServerResponse, then: () => void): void {
  if (response.destroyed) then()
  else {
    response.on('close', () => {
      if (!response.writableFinished) then()
    })
  }
}

function ownerOf(owner = ''): string {
  if (owner.isWellFormed() && utf8(owner).length <= LOCK_OWNER_BYTES_MAX) return owner
  throw new BadRequest(`owner must be text of at most ${LOCK_OWNER_BYTES_MAX} bytes`)
}

function jsonView({ token, waiters, holders, held }: LockView): object {
  if (held === undefined) return { held: false, token }
  const { owner, expiresInMs: expiresIn, shared } = held
  return { held: true, token: held.token, owner, expiresIn, waiters, shared, holders }
}

type End = (outcome: AnswerOutcome) => void

const LOST = failure('lock_lost', CODES.lock_lost.advice)
/** Only a node of another kind than ours would say that. */
export const STRANGE = failure('internal', 'a partition answered what no lock gives', 'unknown')

/** What a command of a lock answers: the body, or why not. */
type Told = { readonly body: object } | Failure

export function answerOfGrant({ grant, groups }: LockOutcome & { readonly ok: true }): Answer {
  return { ok: true, body: { token: grant.token, ttl: grant.ttlMs }, groups }
}

/**
 * Takes a lock under an idempotency key. Whoever sends one comes back for the answer: what was
 * granted stays his until its ttl is over, also if he hung up, and a repeat renews it.
 */
export function lockOnce(
  shell: ChangeShell & { readonly calls: Calls },
  { idempotency, wanted }: { readonly idempotency: IdempotentRequest; readonly wanted: LockSpec },
  call: RequestOptions,
  done: End
): Cancel {
  const { calls } = shell
  let own: Grant | undefined
  const make = (end: End): Cancel =>
    calls.lock(wanted, call, (outcome) => {
      if (outcome.ok) own = outcome.grant
      end(outcome.ok ? answerOfGrant(outcome) : outcome)
    })
  return makeChange(shell, { idempotency, make }, call, (outcome) => {
    const token = outcome.ok && 'token' in outcome.body ? Number(outcome.body.token) : undefined
    const isOwn = token === own?.token
    const isOver = outcome.ok || outcome.failure.outcome === 'not_applied'
    if (own !== undefined && !isOwn && isOver) releaseGrant(calls, own, call)
    if (token === undefined || isOwn) {
      done(outcome)
      return
    }
    const { key, guard, ttlMs } = wanted
    keepLock(calls, { key, guard, number: token, ttlMs }, call, (kept) => {
      done(kept.ok ? outcome : kept)
    })
  })
}

export function keepLock(calls: Calls, place: Renewal, call: RequestOptions, end: End): Cancel {
  const { number: token, ttlMs } = place
  const body = ttlMs === undefined ? { token } : { token, ttl: ttlMs }
  const operation = { type: 'renew', entries: [place] } as const
  return calls.call({ kind: 'lock', operation }, call, (outcome) => {
    answer(outcome, end, (result) => {
      if (result.type !== 'renewed') return STRANGE
      return result.statuses[0]?.type === 'held' ? { body } : LOST
    })
  })
}

export function releaseLock(
  calls: Calls,
  lock: { readonly key: Uint8Array; readonly token: number },
  call: RequestOptions,
  end: End
): Cancel {
  const operation = { type: 'release', guard: false, ...lock } as const
  return calls.call({ kind: 'lock', operation }, call, (outcome) => {
    answer(outcome, end, ({ type }) => {
      if (type === 'released') return { body: { released: true } }
      return type === 'lost' ? LOST : STRANGE
    })
  })
}

function answer(outcome: CallOutcome, end: End, tell: (result: LockResult) => Told): void {
  if (!outcome.ok || outcome.kind !== 'lock') {
    end(outcome.ok ? { ok: false, failure: STRANGE } : outcome)
    return
  }
  const groups = [outcome]
  const told = tell(outcome.result)
  if ('body' in told) end({ ok: true, groups, ...told })
  else end({ ok: false, groups, failure: told })
}
