import type { Cancel } from '../platform/clock.ts'
import { probe } from '../platform/code-probe.ts'
import { encodeAttributes, readAttributes } from '../protocol/attributes.ts'
import { ByteReader, ByteWriter, Malformed } from '../protocol/bytes.ts'
import { CODES, type Failure, failure } from '../protocol/errors.ts'
import type { IdempotentRequest, IdempotentTransaction } from '../protocol/idempotency.ts'
import {
  IDEMPOTENT_REQUEST_TTL_MS,
  TRANSACTION_BYTES_MAX,
  TRANSACTION_GROUPS_MAX,
  TRANSACTION_OPERATIONS_MAX,
  VALUE_BYTES_MAX
} from '../protocol/limits.ts'
import type { ReadRecord } from '../protocol/read.ts'
import type {
  AbortReason,
  KeyResult,
  NotRunReason,
  StoredTransactionResult
} from '../protocol/result.ts'
import type { Check, LockCheck, TransactionRef, Work } from '../protocol/transaction.ts'
import { groupOf } from '../routing/transaction-plan.ts'
import type { CallOutcome, ObservedGroup, RequestOptions } from '../routing/types.ts'
import type { KeyModes } from './key-queues.ts'
import { type CallContext, type OnReady, RetryLoop } from './retry-loop.ts'
import { groupsOf, readAll, toReadSet, validateReads } from './snapshot-read.ts'
import {
  checkRequestSize,
  checkResultSize,
  distinct,
  holds,
  keyModesOf,
  nameOfKey,
  type ReadSet,
  readsOf,
  resultsOfSteps,
  revisionChecks,
  sharedModes,
  type TransactionOutcome,
  type TransactionRequest,
  type TransactionStep,
  writesOf
} from './transaction-steps.ts'

type Done = (outcome: TransactionOutcome) => void

interface CommitResult {
  readonly results: readonly KeyResult[]
  readonly groups: readonly ObservedGroup[]
  readonly id: TransactionRef
}

const NO_READS: ReadSet = new Map()
/** Conditions on locks that hold. */
type HeldLocks = ReadonlySet<Check>
const NONE_HELD: HeldLocks = new Set()

/**
 * Runs a transaction to its end: attempts until one is committed, the conditions are seen not to
 * hold, or no time is left. `done` is called once, possibly before this returns; the result gives
 * it up, and `done` then hears what is certain about it.
 */
export function runTransaction(
  context: CallContext,
  request: TransactionRequest,
  options: RequestOptions,
  done: Done
): Cancel {
  const tooLarge = checkRequestSize(request)
  if (tooLarge !== undefined) {
    done({ ok: false, failure: tooLarge, id: undefined })
    return () => {}
  }
  const loop = new RetryLoop(context, options)
  const end: Done = (outcome) => {
    loop.end()
    done(outcome)
  }
  new TransactionRunner(loop, request, end).start()
  return () => loop.cancel()
}

/**
 * An attempt that was aborted changed nothing and never will, so that another may follow. One whose
 * outcome is unknown is the last.
 */
class TransactionRunner {
  readonly #loop: RetryLoop
  readonly #request: TransactionRequest
  readonly #done: Done
  /** What it may have to know before it writes. */
  readonly #keys: readonly Uint8Array[]
  /** Its idempotency key was seen to have no answer yet. */
  #isClaimed = false

  constructor(loop: RetryLoop, request: TransactionRequest, done: Done) {
    this.#loop = loop
    this.#request = request
    this.#done = done
    const { if: conditions, steps, otherwise } = request
    this.#keys = distinct([...keysOf(conditions), ...readsOf(steps), ...readsOf(otherwise)])
  }

  /** Its first attempt is in nobody's way before it is known to be. */
  start(): void {
    const { steps } = this.#request
    const isBlind = writesOf(steps).length > 0 && readsOf(steps).length === 0
    const run = (): void => (isBlind ? this.#commitBlind() : this.#readKeys())
    const firstModes = (): KeyModes => sharedModes([...this.#keys, ...this.#writtenKeys])
    if (this.#loop.mustQueue(firstModes)) this.#loop.acquireKeys(firstModes(), this.#orFail(run))
    else run()
  }

  get #writtenKeys(): readonly Uint8Array[] {
    const { steps, otherwise } = this.#request
    return [...writesOf(steps), ...writesOf(otherwise)].map(({ key }) => key)
  }

  #orFail(run: () => void): OnReady {
    return (error) => {
      if (error === undefined) run()
      else this.#fail(error)
    }
  }

  /** Nothing needs to be read first: the groups check the conditions themselves. */
  #commitBlind(): void {
    const { if: checks, steps } = this.#request
    if (this.#failIfTooLarge(steps, NO_READS)) return
    const stored = { failed: [], reads: NO_READS }
    this.#transact({ checks, writes: writesOf(steps) }, stored, (outcome) => {
      const aborted = this.#handleOutcome(outcome, (committed) =>
        this.#onCommitted(steps, NO_READS, committed)
      )
      if (aborted === undefined) return
      // The groups are asked side by side: an increment may have been refused where another group
      // would have told that a condition does not hold.
      const mayBeCondition =
        aborted === 'moved' || aborted === 'fenced' || aborted === 'not_a_number'
      if (mayBeCondition && checks.length > 0) {
        // Most likely one does not hold: then nothing is written, and nobody has to wait for it.
        this.#loop.releaseKeys()
        this.#readKeys()
      } else this.#retry(aborted, () => this.#commitBlind())
    })
  }

  /** One attempt. `shown`: what repeats of it are to see beside the results of its writes. */
  #transact(work: Work, stored: StoredReads, done: (outcome: CallOutcome) => void): void {
    const { idempotency } = this.#request
    if (idempotency === undefined) {
      this.#loop.transact(work, done)
      return
    }
    const idempotent = idempotencyOf(idempotency, this.#stepsOf(stored.failed), stored)
    const tooLarge = checkIdempotentSize(work, idempotent)
    if (tooLarge === undefined) this.#loop.transact({ ...work, idempotent }, done)
    else this.#fail(tooLarge)
  }

  /**
   * It ends without a write. Under an idempotency key that is kept before it is told: repeats may
   * be on their way, and all must hear the same.
   */
  #finishWithoutWrites(stored: StoredReads, end: () => void): void {
    if (this.#request.idempotency === undefined) {
      end()
      return
    }
    this.#transact({ checks: [], writes: [] }, stored, (outcome) => {
      const isUnknown = !outcome.ok && outcome.failure.outcome === 'unknown'
      const reported = isUnknown ? { ...outcome, failure: idempotencyUnavailable() } : outcome
      const aborted = this.#handleOutcome(reported, end)
      if (aborted !== undefined) this.#retry(aborted, () => this.#readKeys())
    })
  }

  /** A repeat is answered before anything is read, which may not even be possible any more. */
  #claim(idempotency: IdempotentRequest): void {
    this.#loop.call({ kind: 'mutate', operation: { type: 'claim', idempotency } }, (outcome) => {
      if (outcome.ok && outcome.kind === 'told') this.#done(replayOutcome(this.#request, outcome))
      else if (!outcome.ok) {
        this.#fail(
          outcome.failure.outcome === 'unknown' ? idempotencyUnavailable() : outcome.failure
        )
      } else if (outcome.kind === 'mutate' && outcome.result.type === 'not-run') {
        this.#fail(notRunFailure(outcome.result.why))
      } else {
        this.#isClaimed = true
        this.#readKeys()
      }
    })
  }

  /** Reads everything it depends on. */
  #readKeys(): void {
    const { idempotency } = this.#request
    if (idempotency !== undefined && !this.#isClaimed) {
      this.#claim(idempotency)
      return
    }
    readAll(this.#loop, { keys: this.#keys, consistency: 'strong' }, (all) => {
      if (!all.ok) this.#fail(all.failure)
      else
        this.#checkLocks(locksOf(this.#request.if), new Set(), (held) => {
          this.#decide(toReadSet(all.keysRead), held)
        })
    })
  }

  /**
   * Only its group knows whether a lock is held with a token. One that is not never will be: so it
   * need not stand still for what follows.
   */
  #checkLocks(
    [lock, ...others]: readonly LockCheck[],
    held: Set<Check>,
    done: (held: HeldLocks) => void
  ): void {
    if (lock === undefined) {
      done(held)
      return
    }
    this.#loop.transact({ checks: [lock], writes: [] }, (outcome) => {
      const aborted = this.#handleOutcome(outcome, () =>
        this.#checkLocks(others, held.add(lock), done)
      )
      if (aborted === 'fenced') this.#checkLocks(others, held, done)
      else if (aborted !== undefined) this.#retry(aborted, () => this.#readKeys())
    })
  }

  /** By reads of different moments; what they lead to holds only if nothing moved. */
  #decide(reads: ReadSet, held: HeldLocks): void {
    const { failed, steps } = this.#chooseBranch(reads, held)
    if (this.#failIfTooLarge(steps, reads)) return
    const writes = writesOf(steps)
    if (writes.length === 0 && held.size === 0) {
      this.#finishReadOnly(reads)
      return
    }
    const keys = [...keysOf(this.#request.if), ...readsOf(steps)]
    const checks = [...held, ...revisionChecks(keys, reads)]
    this.#transact({ checks, writes }, { failed, reads }, (outcome) => {
      const aborted = this.#handleOutcome(outcome, (committed) => {
        if (failed.length > 0) probe('client: a transaction writes what is otherwise')
        this.#onCommitted(steps, reads, committed, failed)
      })
      if (aborted !== undefined) this.#retry(aborted, () => this.#readKeys())
    })
  }

  /** Nothing is to be written if `found` stood at one moment. */
  #finishReadOnly(reads: ReadSet): void {
    validateReads(this.#loop, reads, (validation) => {
      if (!validation.ok) {
        this.#fail(validation.failure)
        return
      }
      const { failed, steps } = this.#chooseBranch(validation.reads, NONE_HELD)
      if (writesOf(steps).length > 0) {
        this.#decide(validation.reads, NONE_HELD)
        return
      }
      if (this.#failIfTooLarge(steps, validation.reads)) return
      const results = resultsOfSteps(steps, [], validation.reads)
      const { groups } = validation
      // What is kept for repeats has no name of its own.
      const id = this.#request.idempotency === undefined ? validation.id : undefined
      this.#finishWithoutWrites({ failed, reads: validation.reads }, () => {
        this.#done({ ok: true, id, committed: failed.length === 0, failed, results, groups })
      })
    })
  }

  /** Fails if `steps` would show too much: before anything is written. */
  #failIfTooLarge(steps: readonly TransactionStep[], reads: ReadSet): boolean {
    const tooLarge = checkResultSize(steps, reads)
    if (tooLarge !== undefined) this.#fail(tooLarge)
    return tooLarge !== undefined
  }

  /** Which conditions do not hold, and what is to be done then. */
  #chooseBranch(
    reads: ReadSet,
    held: HeldLocks
  ): { failed: readonly number[]; steps: readonly TransactionStep[] } {
    const failed = this.#request.if.flatMap((check, index) => {
      const isMet =
        check.type === 'lock'
          ? held.has(check)
          : holds(check, reads.get(nameOfKey(check.key))?.record)
      return isMet ? [] : [index]
    })
    return { failed, steps: this.#stepsOf(failed) }
  }

  /** What is to be done if these conditions do not hold. */
  #stepsOf(failed: readonly number[]): readonly TransactionStep[] {
    return failed.length === 0 ? this.#request.steps : this.#request.otherwise
  }

  /** Tells why the attempt was aborted, if it was; every other end is the end of all. */
  #handleOutcome(
    outcome: CallOutcome,
    commit: (commit: CommitResult) => void
  ): AbortReason | undefined {
    if (!outcome.ok) {
      this.#fail(outcome.failure, outcome.id)
      return undefined
    }
    if (outcome.kind === 'told') {
      this.#done(replayOutcome(this.#request, outcome))
      return undefined
    }
    if (outcome.kind !== 'transact') {
      this.#fail(failure('internal', `a transaction answered as ${outcome.kind}`, 'unknown'))
      return undefined
    }
    const { decision, groups, id } = outcome
    if (decision.type === 'aborted') return decision.why
    commit({ results: decision.results, groups, id })
    return undefined
  }

  #onCommitted(
    steps: readonly TransactionStep[],
    reads: ReadSet,
    { results: writeResults, groups: more, id }: CommitResult,
    failed: readonly number[] = []
  ): void {
    const results = resultsOfSteps(steps, writeResults, reads)
    const groups = groupsOf(reads, more)
    this.#done({ ok: true, id, committed: failed.length === 0, failed, results, groups })
  }

  #retry(why: AbortReason, run: () => void): void {
    const rejection = rejectionCodeOf(why)
    if (rejection !== undefined) {
      const stored = { rejection, failed: [], reads: NO_READS }
      this.#finishWithoutWrites(stored, () => this.#reject(rejectionFailure(rejection)))
      // Of a condition on a lock, the next attempt is told.
    } else this.#loop.retry(why, keyModesOf(this.#keys, this.#writtenKeys), this.#orFail(run))
  }

  /** Some key is not what it would have to be: later reads of its caller may show nothing older. */
  #reject(failed: Failure): void {
    const { steps, otherwise } = this.#request
    const updates = [...writesOf(steps), ...writesOf(otherwise)].filter(({ type }) => {
      return type === 'increment' || type === 'touch'
    })
    observeGroups(this.#loop, distinct(updates.map(({ key }) => key)), (groups) => {
      this.#done({ ok: false, failure: failed, id: undefined, groups })
    })
  }

  #fail(failed: Failure, id?: TransactionRef): void {
    const { steps, otherwise } = this.#request
    const isReadOnly = writesOf(steps).length + writesOf(otherwise).length === 0
    // `timeout` is for reads: of a write it would leave open what happened.
    const isTimeout = failed.code === 'timeout' && !isReadOnly
    const reported = isTimeout ? failure('unavailable', failed.message) : failed
    this.#done({ ok: false, failure: reported, id })
  }
}

/** How a transaction ends that was aborted for what no repetition helps. */
export function permanentFailureOf(why: AbortReason): Failure | undefined {
  const code = why === 'fenced' ? why : rejectionCodeOf(why)
  return code === undefined ? undefined : failure(code, CODES[code].advice)
}

function rejectionCodeOf(why: AbortReason): RejectionCode | undefined {
  if (why !== 'not_a_number' && why !== 'absent') return undefined
  return why === 'absent' ? 'not_found' : why
}

/** Of an idempotency key: nothing that anybody can see was tried. */
function idempotencyUnavailable(): Failure {
  const message = 'no sure answer came from the partition of the Idempotency-Key'
  return failure('unavailable', `${message}, so nothing was written`)
}

/** Of those that are about keys. */
function keysOf(checks: readonly Check[]): readonly Uint8Array[] {
  return checks.flatMap(({ type, key }) => (type === 'lock' ? [] : [key]))
}

function locksOf(checks: readonly Check[]): readonly LockCheck[] {
  return checks.filter((check) => check.type === 'lock')
}

/** What an answer under an idempotency key shows that no vote says. */
export interface StoredReads {
  /** It ended so, whatever the conditions. */
  readonly rejection?: RejectionCode | undefined
  /** Indexes of the conditions that did not hold. */
  readonly failed: readonly number[]
  /** What stood at the keys that the steps which ran read. */
  readonly reads: ReadSet
}

export type RejectionCode = (typeof REJECTION_CODES)[number]

export type StoredOutcome = CallOutcome & { readonly ok: true; readonly kind: 'told' }

const REJECTION_CODES = ['not_a_number', 'not_found'] as const
const VERSION = 1
const PRESENT = 1
const EXPIRING = 2
/** Stored only where records have some: in a cluster whose nodes can all read it. */
const HAS_ATTRIBUTES = 4

/** What the attempt bears whose answer would be of these steps, and show this. */
export function idempotencyOf(
  idempotency: IdempotentRequest,
  steps: readonly TransactionStep[],
  stored: StoredReads
): IdempotentTransaction {
  return { idempotency, responseData: encodeStoredReads(steps, stored) }
}

/** Why an attempt is too large to be remembered, if it is: command and answer travel together. */
export function checkIdempotentSize(
  { checks, writes }: Work,
  { responseData }: IdempotentTransaction
): Failure | undefined {
  let bytes = responseData.length
  for (const check of checks) {
    bytes += check.key.length + (check.type === 'value' ? check.value.length : 0)
  }
  for (const write of writes) {
    bytes += write.key.length + (write.type === 'put' ? write.value.length : 0)
  }
  if (bytes <= TRANSACTION_BYTES_MAX) return undefined
  const message = `${bytes} bytes to write and to show; ${TRANSACTION_BYTES_MAX} may be together`
  return failure('too_large', `${message} in one transaction with an Idempotency-Key`)
}

/** The answer that the idempotency key of `request` stands for. */
export function replayOutcome(
  request: TransactionRequest,
  outcome: StoredOutcome
): TransactionOutcome {
  const { result } = outcome
  if (result.type === 'not-run') return failedOutcome(notRunFailure(result.why))
  try {
    return decodeOutcome(request, outcome, result)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    return failedOutcome(failure('internal', `what is kept of it cannot be read: ${error.message}`))
  }
}

/** Throws Malformed. */
function decodeOutcome(
  request: TransactionRequest,
  { group, applied, partitions }: StoredOutcome,
  { session, seq, votes, responseData: encoded }: StoredTransactionResult
): TransactionOutcome {
  const stored = decodeStoredReads(encoded)
  if (stored.rejection !== undefined) return failedOutcome(rejectionFailure(stored.rejection))
  const steps = stored.failed.length === 0 ? request.steps : request.otherwise
  const keys = distinct(readsOf(steps))
  if (keys.length !== stored.records.length) throw new Malformed('reads of other keys')
  const reads = new Map(keys.map((key, i) => [nameOfKey(key), { record: stored.records[i] }]))
  const writes = writesOf(steps)
  const remaining = new Map(votes.map((vote) => [vote.group, vote.results.values()]))
  const writeResults = writes.map(({ key }): KeyResult => {
    const next = remaining.get(groupOf(key, partitions))?.next()
    if (next === undefined || next.done) throw new Malformed('votes of other writes')
    return next.value
  })
  return {
    ok: true,
    id: writes.length === 0 ? undefined : { session, seq, anchor: group },
    committed: stored.failed.length === 0,
    failed: stored.failed,
    results: resultsOfSteps(steps, writeResults, reads),
    groups: groupsOf(NO_READS, [...stored.groups, ...votes, { group, applied }])
  }
}

/** How a transaction ends that no repetition helps. */
export function rejectionFailure(code: RejectionCode): Failure {
  return failure(code, CODES[code].advice)
}

function failedOutcome(why: Failure): TransactionOutcome {
  return { ok: false, failure: why, id: undefined }
}

/**
 * Layout: version u8 · refusal u8, 0: none · count, indexes of conditions varints · count, groups
 * and their indexes varints · of each key read: 0 u8, or 1 or 2 u8, 4 more with attributes ·
 * revision · of 2: ms left, varints · attributes, if it has some · value with its length.
 */
function encodeStoredReads(
  steps: readonly TransactionStep[],
  { rejection, failed: indexes, reads }: StoredReads
): Uint8Array {
  const records = distinct(readsOf(steps)).map((key) => reads.get(nameOfKey(key))?.record)
  const writer = new ByteWriter(64)
  writer.u8(VERSION).u8(rejection === undefined ? 0 : 1 + REJECTION_CODES.indexOf(rejection))
  writer.varint(indexes.length)
  for (const index of indexes) writer.varint(index)
  const groups = groupsOf(reads, [])
  writer.varint(groups.length)
  for (const { group, applied } of groups) writer.varint(group).varint(applied)
  writer.varint(records.length)
  for (const record of records) writeRecord(writer, record)
  return writer.finish()
}

function writeRecord(writer: ByteWriter, record: ReadRecord | undefined): void {
  if (record === undefined) {
    writer.u8(0)
    return
  }
  const { value, revision, expiresInMs, attributes } = record
  const kind = expiresInMs === undefined ? PRESENT : EXPIRING
  writer.u8(attributes === undefined ? kind : kind | HAS_ATTRIBUTES).varint(revision)
  if (expiresInMs !== undefined) writer.varint(expiresInMs)
  if (attributes !== undefined) writer.raw(encodeAttributes(attributes))
  writer.bytes(value)
}

interface DecodedReads extends Pick<StoredReads, 'rejection' | 'failed'> {
  readonly groups: readonly ObservedGroup[]
  readonly records: readonly (ReadRecord | undefined)[]
}

/** Throws Malformed. */
function decodeStoredReads(bytes: Uint8Array): DecodedReads {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== VERSION) throw new Malformed('unknown version')
  const code = reader.u8()
  const rejection = code === 0 ? undefined : REJECTION_CODES[code - 1]
  if (code !== 0 && rejection === undefined) throw new Malformed('unknown refusal')
  const indexes = readList(reader, TRANSACTION_OPERATIONS_MAX, () => reader.varint())
  const groups = readList(reader, TRANSACTION_GROUPS_MAX, () => {
    return { group: reader.varint(), applied: reader.varint() }
  })
  const records = readList(reader, TRANSACTION_OPERATIONS_MAX, () => readRecord(reader))
  reader.end()
  return { rejection, failed: indexes, groups, records }
}

function readRecord(reader: ByteReader): ReadRecord | undefined {
  const kind = reader.u8()
  if (kind === 0) return undefined
  const expiry = kind & ~HAS_ATTRIBUTES
  if (expiry !== PRESENT && expiry !== EXPIRING) throw new Malformed('unknown kind of record')
  const revision = reader.varint()
  const remaining = expiry === EXPIRING ? { expiresInMs: reader.varint() } : {}
  const more = kind & HAS_ATTRIBUTES ? { attributes: readAttributes(reader) } : {}
  return { value: reader.bytes(VALUE_BYTES_MAX), revision, ...remaining, ...more }
}

function readList<T>(reader: ByteReader, max: number, read: () => T): readonly T[] {
  const count = reader.varint()
  if (count > max) throw new Malformed(`${count} of what may be ${max}`)
  return Array.from({ length: count }, read)
}

/** Nobody waits longer for what is only to tell how far a group was. */
const OBSERVE_TIMEOUT_MS = 1_000

/**
 * How far the groups of `keys` are, for the session of who was refused by what stands there. Groups
 * that do not answer in time are left out: a refusal is certain, and must not wait for them.
 */
export function observeGroups(
  loop: RetryLoop,
  keys: readonly Uint8Array[],
  done: (groups: readonly ObservedGroup[]) => void
): void {
  const groups: ObservedGroup[] = []
  let remaining = keys.length
  let stop: Cancel | undefined
  const end = (): void => {
    if (stop === undefined) return
    stop()
    stop = undefined
    done(groups)
  }
  stop = loop.context.timers.after(OBSERVE_TIMEOUT_MS, end)
  if (remaining === 0) end()
  for (const key of keys) {
    loop.call({ kind: 'get', key, consistency: 'strong' }, (outcome) => {
      if (outcome.ok && outcome.kind === 'get') {
        groups.push({ group: outcome.group, applied: outcome.applied })
      }
      if (--remaining === 0) end()
    })
  }
}

/** The memory is kept for minutes: to come back at once is of no use. */
const FULL_RETRY_MS = 10_000

/** What a caller hears of a request with an idempotency key that surely did not run. */
export function notRunFailure(why: NotRunReason): Failure {
  switch (why) {
    case 'reused':
      return failure('idempotency_reused', CODES.idempotency_reused.advice)
    case 'full':
      return {
        ...failure('overloaded', 'the memory for idempotency keys is full'),
        retryAfterMs: FULL_RETRY_MS
      }
    case 'late':
      return failure(
        'unavailable',
        `it could not be run within ${IDEMPOTENT_REQUEST_TTL_MS / 1_000} s`
      )
    case 'early':
      return failure('unavailable', 'the clocks of the nodes differ by minutes; set them right')
  }
}
