import type { Cancel, Clock } from '../../base/platform/clock.ts'
import { realClock } from '../../base/platform/system.ts'
import { utf8, utf8Text } from '../../base/protocol/bytes.ts'
import { type Failure, failure } from '../../base/protocol/errors.ts'
import { type IdempotentRequest, idempotencyLockName } from '../../base/protocol/idempotency.ts'
import { constant, converted, list, rest, varint } from '../../base/protocol/layout/layout.ts'
import { struct } from '../../base/protocol/layout/struct.ts'
import { IDEMPOTENT_REQUEST_TTL_MS } from '../../base/protocol/limits.ts'
import { releaseGrant } from '../../client/operations/locks/lock-acquire.ts'
import type { Grant, LockSpec } from '../../client/operations/locks/lock-renewal.ts'
import { notRunFailure } from '../../client/operations/transactions/transaction.ts'
import type {
  CallOutcome,
  ObservedGroup,
  RequestOptions
} from '../../client/routing/calls/types.ts'
import type { Backend } from '../backend/backend.ts'
import type { HttpReply } from './exchange.ts'
import { claimFailure, markRepeatable } from './idempotency.ts'
import { advanceSession, readSession, runCancellable, sendError } from './response.ts'

export interface StoredResponse {
  readonly ok: true
  readonly body: object
  /** The applied indexes to add to the client's session. */
  readonly groups: readonly ObservedGroup[]
}

export type ChangeOutcome =
  | StoredResponse
  | { readonly ok: false; readonly failure: Failure; readonly groups?: readonly ObservedGroup[] }

export interface ChangeDeps {
  readonly backend: Pick<Backend, 'call' | 'lock' | 'time'>
  readonly clock: Clock
}

export interface Change {
  readonly idempotency: IdempotentRequest | undefined
  readonly run: (finish: (outcome: ChangeOutcome) => void) => Cancel
}

/**
 * The minimum time allowed for storing a response, even if the request's timeout has passed. Fixed,
 * because the caller is already waiting longer than it asked for.
 */
const STORE_TIMEOUT_MS_MIN = 1_000
/** If a node crashes while it has locked an idempotency key, retries wait at most this long. */
const LOCK_TTL_MS = 10_000

const BUSY = failure(
  'unavailable',
  'a request with this Idempotency-Key is still in progress; retry to get its response'
)

const NOT_STORED: ChangeOutcome = {
  ok: false,
  failure: markRepeatable(failure('unknown_outcome', '', 'unknown'))
}

/**
 * Runs a change that takes several commands. With an idempotency key, a retry gets the response of
 * the first request. Cancelling has no effect once the response is being stored.
 */
export function runChange(
  deps: ChangeDeps,
  { idempotency, run }: Change,
  { timeoutMs, trace = '' }: RequestOptions,
  done: (outcome: ChangeOutcome) => void
): Cancel {
  if (idempotency === undefined) return run(done)
  const change = new IdempotentChange(deps, { idempotency, run }, { timeoutMs, trace }, done)
  change.start()
  return () => change.cancel()
}

/**
 * Runs a change under an idempotency key: locks the key, looks for a stored response, runs the
 * change, stores its response, and only then responds. Failures are not stored. If the node crashes
 * before it stores the response, or the change outlasts the lock, a retry runs the change again, so
 * every change must tolerate that.
 */
class IdempotentChange {
  readonly #deps: ChangeDeps
  readonly #change: Change & { readonly idempotency: IdempotentRequest }
  readonly #options: RequestOptions
  readonly #onDone: (outcome: ChangeOutcome) => void
  readonly #startedAt: number
  #grant: Grant | undefined
  #steps = 0
  #cancel: Cancel = () => {}

  constructor(
    deps: ChangeDeps,
    change: Change & { readonly idempotency: IdempotentRequest },
    options: RequestOptions,
    done: (outcome: ChangeOutcome) => void
  ) {
    this.#deps = deps
    this.#change = change
    this.#options = options
    this.#onDone = done
    this.#startedAt = deps.clock.monotonic()
  }

  start(): void {
    const { backend } = this.#deps
    const spec = lockSpecOf(this.#change.idempotency, this.#options.timeoutMs)
    this.#step(() =>
      backend.lock(spec, this.#options, (outcome) => {
        if (outcome.ok) {
          this.#grant = outcome.grant
          this.#claim()
        } else if (outcome.failure.code === 'locked') this.#fail(BUSY)
        else this.#fail(claimFailure(outcome.failure))
      })
    )
  }

  cancel(): void {
    this.#cancel()
  }

  #claim(): void {
    const claim = { type: 'claim', idempotency: this.#change.idempotency } as const
    this.#step(() =>
      this.#deps.backend.call({ kind: 'claim', operation: claim }, this.#options, (outcome) => {
        const stored = storedOutcomeOf(outcome)
        if (!outcome.ok) this.#fail(claimFailure(outcome.failure))
        else if (stored === undefined) this.#run()
        else this.#finish(stored)
      })
    )
  }

  #run(): void {
    this.#step(() =>
      this.#change.run((outcome) => {
        if (outcome.ok) this.#store(outcome)
        else this.#finish({ ...outcome, failure: markRepeatable(outcome.failure) })
      })
    )
  }

  /** Stores the response for retries. This continues even if the client has disconnected. */
  #store(response: StoredResponse): void {
    const { backend, clock } = this.#deps
    const { timeoutMs, trace = '' } = this.#options
    const remainingMs = Math.floor(timeoutMs - (clock.monotonic() - this.#startedAt))
    // Set a new deadline, since the original may have passed while the request waited for a lock.
    const idempotency = {
      ...this.#change.idempotency,
      notAfter: backend.time() + IDEMPOTENT_REQUEST_TTL_MS
    }
    const idempotent = { idempotency, responseData: RESPONSE.encode(response) }
    const emptyTransaction = {
      kind: 'transact',
      checks: [],
      writes: [],
      inOrder: false,
      idempotent
    } as const
    this.#step(() => () => {})
    backend.call(
      emptyTransaction,
      { timeoutMs: Math.max(STORE_TIMEOUT_MS_MIN, remainingMs), trace },
      (outcome) => {
        const isDone = outcome.ok && outcome.kind === 'transact'
        if (isDone && outcome.decision.type === 'committed') this.#finish(response)
        else this.#finish(storedOutcomeOf(outcome) ?? NOT_STORED)
      }
    )
  }

  /**
   * Runs `begin` and saves the cancel function that it returns. If `begin` synchronously starts the
   * next step, that step's cancel function is kept instead.
   */
  #step(begin: () => Cancel): void {
    const step = ++this.#steps
    const cancel = begin()
    if (step === this.#steps) this.#cancel = cancel
  }

  #fail(failed: Failure): void {
    this.#finish({ ok: false, failure: failed })
  }

  #finish(outcome: ChangeOutcome): void {
    if (this.#grant !== undefined) releaseGrant(this.#deps.backend, this.#grant, this.#options)
    this.#onDone(outcome)
  }
}

/**
 * Describes the lock that makes concurrent retries wait for the first request. `isInternal` hides
 * it from the lock API.
 */
function lockSpecOf({ key }: IdempotentRequest, waitMs: number): LockSpec {
  const name = idempotencyLockName(key)
  return { key: name, isInternal: true, shared: false, ttlMs: LOCK_TTL_MS, waitMs, owner: '' }
}

/**
 * Returns the stored response of an earlier request with the same idempotency key, if any. Returns
 * a failure if the key was rejected.
 */
function storedOutcomeOf(outcome: CallOutcome<'claim' | 'transact'>): ChangeOutcome | undefined {
  if (!outcome.ok || outcome.kind === 'transact') return undefined
  const { result } = outcome
  if (result.type === 'not-run') return { ok: false, failure: notRunFailure(result.why) }
  return result.type === 'known' ? RESPONSE.decode(result.responseData) : undefined
}

const RESPONSE = struct({
  ok: constant(true),
  groups: list(varint, struct({ group: varint, applied: varint })),
  body: converted(
    rest,
    (json): StoredResponse['body'] => JSON.parse(utf8Text(json) ?? ''),
    (body) => utf8(JSON.stringify(body))
  )
})

export function serveChange(
  reply: HttpReply,
  backend: Backend,
  change: Change,
  options: RequestOptions
): void {
  const session = readSession(reply, backend)
  runCancellable<ChangeOutcome>(
    reply,
    (finish) => runChange({ backend, clock: realClock }, change, options, finish),
    (outcome) => {
      advanceSession(reply, session, outcome.groups)
      if (outcome.ok) reply.send(outcome.body)
      else sendError(reply, outcome.failure)
    }
  )
}
