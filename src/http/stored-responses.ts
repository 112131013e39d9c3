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
import type { Calls } from './backend.ts'
import { askable, unclaimed } from './idempotency.ts'
import { beginSession, fail, raiseSession, runFor } from './response.ts'

/** What a change came to, as its caller is told. */
export interface Answer {
  readonly ok: true
  /** As JSON. */
  readonly body: object
  /** Whose word that is. */
  readonly groups: readonly ObservedGroup[]
}

export type AnswerOutcome =
  | Answer
  | { readonly ok: false; readonly failure: Failure; readonly groups?: readonly ObservedGroup[] }

export interface ChangeShell {
  readonly calls: Pick<Calls, 'call' | 'lock' | 'time'>
  readonly clock: Clock
}

export interface Change {
  /** Of its idempotency key, if it has one. */
  readonly idempotency: IdempotentRequest | undefined
  /** The result gives it up. */
  readonly make: (end: (outcome: AnswerOutcome) => void) => Cancel
}

/** What has happened is not left without an answer for the sake of a moment. */
const KEEP_MS_MIN = 1_000
/** For so long others wait for one who died in the middle of it. */
const TURN_MS = 10_000
const [BEFORE, BEHIND] = [utf8('idempotency key {'), utf8('}')]

/**
 * Makes a change that is more than one command. Under an idempotency key it is answered as the
 * first one was (decision 0121). `done` is called once; the result gives the change up, but not the
 * keeping of what it came to.
 */
export function makeChange(
  shell: ChangeShell,
  { idempotency, make }: Change,
  { timeoutMs, trace = '' }: RequestOptions,
  done: (outcome: AnswerOutcome) => void
): Cancel {
  if (idempotency === undefined) return make(done)
  const change = new KeptChange(shell, { idempotency, make }, { timeoutMs, trace }, done)
  change.start()
  return () => change.cancel()
}

/**
 * Waits for its turn, takes the key, makes the change, and keeps the answer in the partition of the
 * key before it is told. What failed is not kept: a repeat tries again.
 */
class KeptChange {
  readonly #shell: ChangeShell
  readonly #change: Change & { readonly idempotency: IdempotentRequest }
  readonly #call: RequestOptions
  readonly #done: (outcome: AnswerOutcome) => void
  readonly #began: number
  #turn: Grant | undefined
  #steps = 0
  #cancel: Cancel = () => {}

  constructor(
    shell: ChangeShell,
    change: Change & { readonly idempotency: IdempotentRequest },
    call: RequestOptions,
    done: (outcome: AnswerOutcome) => void
  ) {
    this.#shell = shell
    this.#change = change
    this.#call = call
    this.#done = done
    this.#began = shell.clock.monotonic()
  }

  start(): void {
    const { calls } = this.#shell
    const turn = turnOf(this.#change.idempotency, this.#call.timeoutMs)
    this.#step(() =>
      calls.lock(turn, this.#call, (outcome) => {
        if (outcome.ok) {
          this.#turn = outcome.grant
          this.#claim()
        } else if (outcome.failure.code === 'locked') this.#fail(BUSY)
        else this.#fail(unclaimed(outcome.failure))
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
      this.#shell.calls.call({ kind: 'mutate', operation: claim }, this.#call, (outcome) => {
        const told = toldBy(outcome)
        if (!outcome.ok) this.#fail(unclaimed(outcome.failure))
        else if (told === undefined) this.#make()
        else this.#end(told)
      })
    )
  }

  #make(): void {
    this.#step(() =>
      this.#change.make((made) => {
        if (made.ok) this.#keep(made)
        else this.#end({ ...made, failure: askable(made.failure) })
      })
    )
  }

  /** Nobody gives it up any more: whoever comes back is told. */
  #keep(answer: Answer): void {
    const { calls, clock } = this.#shell
    const { timeoutMs, trace = '' } = this.#call
    const leftMs = Math.floor(timeoutMs - (clock.monotonic() - this.#began))
    // One who waited in line may be past the time in which others have to run.
    const idempotency = {
      ...this.#change.idempotency,
      notAfter: calls.time() + IDEMPOTENT_REQUEST_TTL_MS
    }
    const idempotent = { idempotency, responseData: encodeAnswer(answer) }
    const nothing = {
      kind: 'transact',
      checks: [],
      writes: [],
      inOrder: false,
      idempotent
    } as const
    this.#step(() => () => {})
    calls.call(nothing, { timeoutMs: Math.max(KEEP_MS_MIN, leftMs), trace }, (outcome) => {
      const isDone = outcome.ok && outcome.kind === 'transact'
      if (isDone && outcome.decision.type === 'committed') this.#end(answer)
      else this.#end(toldBy(outcome) ?? NOT_KEPT)
    })
  }

  /** What it begins may be over at once, and the next step under way. */
  #step(begin: () => Cancel): void {
    const number = ++this.#steps
    const cancel = begin()
    if (number === this.#steps) this.#cancel = cancel
  }

  #fail(failed: Failure): void {
    this.#end({ ok: false, failure: failed })
  }

  #end(outcome: AnswerOutcome): void {
    if (this.#turn !== undefined) releaseGrant(this.#shell.calls, this.#turn, this.#call)
    this.#done(outcome)
  }
}

/**
 * Repeats that come while the first is under way wait for its answer. It is a guard, as those of
 * transactions, that nobody sees among the locks, in the partition of the idempotency key.
 */
function turnOf({ key }: IdempotentRequest, waitMs: number): LockSpec {
  const name = concatBytes([BEFORE, key, BEHIND])
  return { key: name, guard: true, shared: false, ttlMs: TURN_MS, waitMs, owner: '' }
}

const BUSY = failure(
  'unavailable',
  'the same request is still under way: send it again for its answer'
)

const NOT_KEPT: AnswerOutcome = {
  ok: false,
  failure: askable(failure('unknown_outcome', '', 'unknown'))
}

/** What the idempotency key says in the place of what was asked for, if it does. */
function toldBy(outcome: CallOutcome): AnswerOutcome | undefined {
  if (!outcome.ok || (outcome.kind !== 'mutate' && outcome.kind !== 'told')) return undefined
  const { result } = outcome
  if (result.type === 'not-run') return { ok: false, failure: notRunFailure(result.why) }
  return result.type === 'known' ? decodeAnswer(result.responseData) : undefined
}

/** Layout: count, then group and index of each, varints · JSON to the end. */
function encodeAnswer({ body, groups }: Answer): Uint8Array {
  const writer = new ByteWriter(256).varint(groups.length)
  for (const { group, applied } of groups) writer.varint(group).varint(applied)
  return writer.raw(utf8(JSON.stringify(body))).finish()
}

/** Only what `encodeAnswer` made comes here: digests tell other requests apart. */
function decodeAnswer(bytes: Uint8Array): Answer {
  const reader = new ByteReader(bytes)
  const groups = Array.from({ length: reader.varint() }, () => {
    return { group: reader.varint(), applied: reader.varint() }
  })
  const body = JSON.parse(utf8Text(reader.raw(reader.remaining)) ?? '')
  return { ok: true, body, groups }
}

/** Answers with what the change comes to, and shows it to the caller's session. */
export function answerChange(
  reply: FastifyReply,
  calls: Calls,
  change: Change,
  call: RequestOptions
): void {
  const seen = beginSession(reply, calls)
  runFor<AnswerOutcome>(
    reply,
    (end) => makeChange({ calls, clock: realClock }, change, call, end),
    (outcome) => {
      raiseSession(reply, seen, outcome.groups)
      if (outcome.ok) reply.send(outcome.body)
      else fail(reply, outcome.failure)
    }
  )
}
