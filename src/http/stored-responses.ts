import type { FastifyReply } from 'fastify'
import { releaseGrant } from '../operations/lock-acquire.ts'
import type { Grant, LockSpec } from '../operations/lock-renewal.ts'
import { notRunFailure } from '../operations/transaction.ts'
import type { Cancel, Clock } from '../platform/clock.ts'
import { realClock } from '../platform/system.ts'
import { ByteReader, ByteWriter, concatBytes, utf8, utf8Text } from '../protocol/bytes.ts'
import { type Failure, failure } from '../protocol/errors.ts'
import type { IdempotentRequest } from '../protocol/idempotency.ts'
import { IDEMPOTENT_REQUEST_TTL_MS } from '../protocol/limits.ts'
import type { CallOutcome, ObservedGroup, RequestOptions } from '../routing/types.ts'
import type { Backend } from './backend.ts'
import { claimFailure, markRepeatable } from './idempotency.ts'
import { advanceSession, readSession, runCancellable, sendError } from './response.ts'

/** What a change came to, as its caller is told. */
export interface StoredResponse {
  readonly ok: true
  /** As JSON. */
  readonly body: object
  /** Whose word that is. */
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
  /** Of its idempotency key, if it has one. */
  readonly idempotency: IdempotentRequest | undefined
  /** The result gives it up. */
  readonly run: (finish: (outcome: ChangeOutcome) => void) => Cancel
}

/** What has happened is not left without an answer for the sake of a moment. */
const STORE_TIMEOUT_MS_MIN = 1_000
/** For so long others wait for one who died in the middle of it. */
const LOCK_TTL_MS = 10_000
const [LOCK_PREFIX, LOCK_SUFFIX] = [utf8('idempotency key {'), utf8('}')]

/**
 * Makes a change that is more than one command. Under an idempotency key it is answered as the
 * first one was (decision 0121). `done` is called once; the result gives the change up, but not the
 * keeping of what it came to.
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
 * Waits for its turn, takes the key, makes the change, and keeps the answer in the partition of the
 * key before it is told. What failed is not kept: a repeat tries again.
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

  /** Of the step under way. */
  cancel(): void {
    this.#cancel()
  }

  #claim(): void {
    const claim = { type: 'claim', idempotency: this.#change.idempotency } as const
    this.#step(() =>
      this.#deps.backend.call({ kind: 'mutate', operation: claim }, this.#options, (outcome) => {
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

  /** Nobody gives it up any more: whoever comes back is told. */
  #store(response: StoredResponse): void {
    const { backend, clock } = this.#deps
    const { timeoutMs, trace = '' } = this.#options
    const remainingMs = Math.floor(timeoutMs - (clock.monotonic() - this.#startedAt))
    // One who waited in line may be past the time in which others have to run.
    const idempotency = {
      ...this.#change.idempotency,
      notAfter: backend.time() + IDEMPOTENT_REQUEST_TTL_MS
    }
    const idempotent = { idempotency, responseData: encodeResponse(response) }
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

  /** What it begins may be over at once, and the next step under way. */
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
 * Repeats that come while the first is under way wait for its answer. It is a guard, as those of
 * transactions, that nobody sees among the locks, in the partition of the idempotency key.
 */
function lockSpecOf({ key }: IdempotentRequest, waitMs: number): LockSpec {
  const name = concatBytes([LOCK_PREFIX, key, LOCK_SUFFIX])
  return { key: name, guard: true, shared: false, ttlMs: LOCK_TTL_MS, waitMs, owner: '' }
}

const BUSY = failure(
  'unavailable',
  'the same request is still under way: send it again for its answer'
)

const NOT_STORED: ChangeOutcome = {
  ok: false,
  failure: markRepeatable(failure('unknown_outcome', '', 'unknown'))
}

/** What the idempotency key says in the place of what was asked for, if it does. */
function storedOutcomeOf(outcome: CallOutcome): ChangeOutcome | undefined {
  if (!outcome.ok || (outcome.kind !== 'mutate' && outcome.kind !== 'told')) return undefined
  const { result } = outcome
  if (result.type === 'not-run') return { ok: false, failure: notRunFailure(result.why) }
  return result.type === 'known' ? decodeResponse(result.responseData) : undefined
}

/** Layout: count, then group and index of each, varints · JSON to the end. */
function encodeResponse({ body, groups }: StoredResponse): Uint8Array {
  const writer = new ByteWriter(256).varint(groups.length)
  for (const { group, applied } of groups) writer.varint(group).varint(applied)
  return writer.raw(utf8(JSON.stringify(body))).finish()
}

/** Only what `encodeAnswer` made comes here: digests tell other requests apart. */
function decodeResponse(bytes: Uint8Array): StoredResponse {
  const reader = new ByteReader(bytes)
  const groups = Array.from({ length: reader.varint() }, () => {
    return { group: reader.varint(), applied: reader.varint() }
  })
  const body = JSON.parse(utf8Text(reader.raw(reader.remaining)) ?? '')
  return { ok: true, body, groups }
}

/** Answers with what the change comes to, and shows it to the caller's session. */
export function serveChange(
  reply: FastifyReply,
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
