import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { Malformed } from '../../../base/protocol/bytes.ts'
import type {
  IdempotentRequest,
  IdempotentTransaction
} from '../../../base/protocol/commands/idempotency.ts'
import type {
  KeyResult,
  NotRunReason,
  StoredTransactionResult
} from '../../../base/protocol/commands/result.ts'
import type {
  Check,
  LockCheck,
  TransactionRef,
  Work
} from '../../../base/protocol/commit/transaction.ts'
import { CODES, type Failure, failure } from '../../../base/protocol/errors.ts'
import { valueBytesOf, WRITES } from '../../../base/protocol/keys/operation.ts'
import { outOfBounds } from '../../../base/protocol/keys/out-of-bounds.ts'
import {
  IDEMPOTENT_REQUEST_TTL_MS,
  LEASED_KEYS_MAX,
  TRANSACTION_BYTES_MAX
} from '../../../base/protocol/limits.ts'
import { groupOf } from '../../routing/calls/transaction-plan.ts'
import type {
  AbortCause,
  CallOutcome,
  ObservedGroup,
  RequestOptions,
  Stored
} from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import {
  groupsOf,
  hasSameRevisions,
  type ReadAllOutcome,
  readAll,
  readTogether,
  toReadSet,
  validateReads
} from './consistent-get.ts'
import {
  encodeStoredReads,
  type Rejection,
  STORED_READS,
  type StoredReads
} from './stored-reads.ts'
import { type OnReady, TransactionRetries } from './transaction-retries.ts'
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

export const FENCED = failure('fenced', CODES.fenced.advice)

const LEASE_FULL = failure(
  'too_large',
  `the lock has its maximum of ${LEASED_KEYS_MAX} leased keys; delete one, or use another lock`
)

const NO_READS: ReadSet = new Map()
/** Fixed, because the outcome is already known and must not wait for a slow partition. */
const OBSERVE_TIMEOUT_MS = 1_000

/** The retry delay when a partition cannot store more idempotency keys until old ones expire. */
const FULL_RETRY_MS = 10_000

type Done = (outcome: TransactionOutcome) => void

interface CommitResult {
  readonly results: readonly KeyResult[]
  readonly groups: readonly ObservedGroup[]
  readonly id: TransactionRef
}
/** The lock conditions that are satisfied. */
type HeldLocks = ReadonlySet<Check>

/**
 * Runs a transaction, retrying aborted attempts until the deadline. `done` is called exactly once,
 * possibly synchronously, and also after cancellation.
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
  const loop = new TransactionRetries(context, options)
  const end: Done = (outcome) => {
    loop.end()
    done(outcome)
  }
  new TransactionRunner(loop, request, end).start()
  return () => loop.cancel()
}

/** Retries aborted attempts, which have no effect, but never an attempt of unknown outcome. */
class TransactionRunner {
  readonly #loop: TransactionRetries
  readonly #request: TransactionRequest
  readonly #done: Done
  /** The keys of the conditions and of the gets in both branches. */
  readonly #keys: readonly Uint8Array[]
  /** True once the idempotency key has been claimed and no stored result was found for it. */
  #isClaimed = false
  /** True once a fenced write is known to have lost its lock. */
  #isFenced = false

  constructor(loop: TransactionRetries, request: TransactionRequest, done: Done) {
    this.#loop = loop
    this.#request = request
    this.#done = done
    const { if: conditions, steps, otherwise } = request
    this.#keys = distinct([...keysOf(conditions), ...readsOf(steps), ...readsOf(otherwise)])
  }

  /**
   * Runs the first attempt. If another transaction of this client needs one of the keys
   * exclusively, the attempt queues first.
   */
  start(): void {
    const { steps, isFencedWrite } = this.#request
    const isBlind = writesOf(steps).length > 0 && readsOf(steps).length === 0
    const run = (): void => (isBlind ? this.#commitBlind() : this.#readKeys())
    const modes = sharedModes([...this.#keys, ...this.#writtenKeys])
    if (!isFencedWrite && this.#loop.mustQueue(modes))
      this.#loop.acquireKeys(modes, this.#orFail(run))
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

  /** Commits without reading first; the groups evaluate the conditions. */
  #commitBlind(): void {
    const { if: checks, steps } = this.#request
    if (this.#failIfTooLarge(steps, NO_READS)) return
    const stored = { failed: [], reads: NO_READS }
    this.#transact({ checks, writes: writesOf(steps) }, stored, (outcome) => {
      const aborted = this.#handleOutcome(outcome, (committed) =>
        this.#onCommitted(steps, NO_READS, committed)
      )
      if (aborted === undefined) return
      // These abort reasons may mean that a condition failed. That includes rejections, because
      // only one group's reason is reported, and the condition may be in another group.
      const mayBeCondition =
        aborted === 'moved' || aborted === 'fenced' || rejectionOf(aborted) !== undefined
      if (mayBeCondition && checks.length > 0) {
        // Release the keys before reading them. A condition probably failed, so other transactions
        // need not wait for this one.
        this.#loop.releaseKeys()
        this.#readKeys()
      } else this.#retry(aborted, () => this.#commitBlind())
    })
  }

  #transact(
    work: Work,
    stored: StoredReads,
    done: (outcome: CallOutcome<'transact'>) => void
  ): void {
    const { idempotency, allowsLowDisk } = this.#request
    if (idempotency === undefined) {
      this.#loop.transact(allowsLowDisk ? { ...work, allowsLowDisk } : work, done)
      return
    }
    const idempotent = idempotencyOf(idempotency, this.#stepsOf(stored.failed), stored)
    const tooLarge = checkIdempotentSize(work, idempotent)
    if (tooLarge === undefined) this.#loop.transact({ ...work, idempotent }, done)
    else this.#fail(tooLarge)
  }

  /**
   * Ends a transaction that writes nothing. If it has an idempotency key, the result is stored
   * first, so that concurrent duplicates get the same result.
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

  /**
   * Claims the idempotency key, or replays its stored result. This precedes the reads, so that a
   * retry succeeds even if the transaction's keys are unavailable.
   */
  #claim(idempotency: IdempotentRequest): void {
    this.#loop.call({ kind: 'claim', operation: { type: 'claim', idempotency } }, (outcome) => {
      if (outcome.ok && outcome.kind === 'stored') this.#done(replayOutcome(this.#request, outcome))
      else if (!outcome.ok) {
        this.#fail(
          outcome.failure.outcome === 'unknown' ? idempotencyUnavailable() : outcome.failure
        )
      } else if (outcome.result.type === 'not-run') {
        this.#fail(notRunFailure(outcome.result.why))
      } else {
        this.#isClaimed = true
        this.#readKeys()
      }
    })
  }

  #readKeys(): void {
    const { idempotency } = this.#request
    if (idempotency !== undefined && !this.#isClaimed) {
      this.#claim(idempotency)
      return
    }
    const checkLocks = (done: (held: HeldLocks) => void): void =>
      this.#checkLocks(locksOf(this.#request.if), new Set(), done)
    // A lock that was lost before the reads is also lost at their time. A fenced write relies on
    // the converse instead; see `#decide`.
    if (this.#request.isFencedWrite)
      this.#read((reads) => checkLocks((held) => this.#decide(reads, held)))
    else checkLocks((held) => this.#read((reads) => this.#decide(reads, held)))
  }

  #read(done: (reads: ReadSet) => void): void {
    const onRead = (all: ReadAllOutcome): void => {
      if (all.ok) done(toReadSet(all.keysRead))
      else this.#fail(all.failure)
    }
    // A commit checks the reads of a transaction that writes.
    if (this.#writtenKeys.length === 0 && !this.#loop.isPessimistic)
      readTogether(this.#loop, this.#keys, onRead)
    else readAll(this.#loop, { keys: this.#keys, consistency: 'strong' }, onRead)
  }

  /**
   * Checks each lock condition in a separate transaction. A failed condition is not checked again
   * at commit, because an invalid lock token never becomes valid again.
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

  /**
   * Chooses between `steps` and `otherwise`. The keys were read at different times, so the commit
   * checks that their revisions are unchanged.
   */
  #decide(reads: ReadSet, held: HeldLocks): void {
    const { failed, steps } = this.#chooseBranch(reads, held)
    if (this.#failIfTooLarge(steps, reads)) return
    const writes = writesOf(steps)
    // The lock of a fenced write was checked after its key was read, so it was held at that time.
    if (writes.length === 0 && (held.size === 0 || this.#request.isFencedWrite)) {
      this.#finishReadOnly(reads, held)
      return
    }
    const keys = [...keysOf(this.#request.if), ...readsOf(steps)]
    const checks = [...held, ...revisionChecks(keys, reads)]
    this.#transact({ checks, writes }, { failed, reads }, (outcome) => {
      const aborted = this.#handleOutcome(outcome, (committed) => {
        if (failed.length > 0) probe('operations: a transaction writes in its else branch')
        this.#onCommitted(steps, reads, committed, failed)
      })
      if (aborted === undefined) return
      const retry = (why: AbortCause): void => this.#retry(why, () => this.#readKeys())
      if (rejectionOf(aborted) === undefined || keys.length === 0) retry(aborted)
      else this.#checkUnchanged(keys, reads, (isSame) => retry(isSame ? aborted : 'moved'))
    })
  }

  /**
   * An abort gives the reason of only one group. A rejected write is the outcome only if the reads
   * that chose its branch were still current, and those may be in other groups.
   */
  #checkUnchanged(keys: readonly Uint8Array[], reads: ReadSet, done: (isSame: boolean) => void) {
    readAll(this.#loop, { keys: distinct(keys), consistency: 'strong' }, (all) => {
      if (all.ok) done(hasSameRevisions(toReadSet(all.keysRead), reads))
      else this.#fail(all.failure)
    })
  }

  /**
   * Finishes a transaction whose chosen branch has no writes. Validates the reads and chooses the
   * branch again, since the keys may have changed.
   */
  #finishReadOnly(reads: ReadSet, held: HeldLocks): void {
    validateReads(this.#loop, reads, (validation) => {
      if (!validation.ok) {
        this.#fail(validation.failure)
        return
      }
      const { failed, steps } = this.#chooseBranch(validation.reads, held)
      if (writesOf(steps).length > 0) {
        this.#decide(validation.reads, held)
        return
      }
      if (this.#failIfTooLarge(steps, validation.reads)) return
      const results = resultsOfSteps(steps, [], validation.reads)
      const { groups } = validation
      // Omit the transaction id if the request has an idempotency key. A retry gets the stored
      // result, which has no id, and both replies should match.
      const id = this.#request.idempotency === undefined ? validation.id : undefined
      this.#finishWithoutWrites({ failed, reads: validation.reads }, () => {
        this.#done({ ok: true, id, committed: failed.length === 0, failed, results, groups })
      })
    })
  }

  #failIfTooLarge(steps: readonly TransactionStep[], reads: ReadSet): boolean {
    const tooLarge = checkResultSize(steps, reads)
    if (tooLarge !== undefined) this.#fail(tooLarge)
    return tooLarge !== undefined
  }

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

  #stepsOf(failed: readonly number[]): readonly TransactionStep[] {
    return failed.length === 0 ? this.#request.steps : this.#request.otherwise
  }

  /** Returns the reason if the attempt was aborted; handles every other outcome itself. */
  #handleOutcome(
    outcome: CallOutcome<'transact'>,
    commit: (commit: CommitResult) => void
  ): AbortCause | undefined {
    if (!outcome.ok) {
      this.#fail(outcome.failure, outcome.id)
      return undefined
    }
    if (outcome.kind === 'stored') {
      this.#done(replayOutcome(this.#request, outcome))
      return undefined
    }
    const { decision, groups, id } = outcome
    if (this.#request.isFencedWrite && decision.type === 'aborted' && decision.why === 'fenced')
      this.#isFenced = true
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

  #retry(why: AbortCause, run: () => void): void {
    const rejection = rejectionOf(why)
    if (why === 'lease_full') this.#fail(LEASE_FULL)
    else if (rejection !== undefined) {
      const stored = { rejection, failed: [], reads: NO_READS }
      this.#finishWithoutWrites(stored, () => this.#reject(rejectionFailure(rejection)))
    } else this.#loop.retry(why, keyModesOf(this.#keys, this.#writtenKeys), this.#orFail(run))
  }

  /**
   * Reports the failure together with the groups' applied indexes, so that later session reads see
   * the state that caused it.
   */
  #reject(failed: Failure): void {
    const { steps, otherwise } = this.#request
    const updates = [...writesOf(steps), ...writesOf(otherwise)].filter(
      ({ type }) => WRITES[type].canFail
    )
    observeGroups(this.#loop, distinct(updates.map(({ key }) => key)), (groups) => {
      this.#done({ ok: false, failure: failed, id: undefined, groups })
    })
  }

  #fail(failed: Failure, id?: TransactionRef): void {
    const { steps, otherwise } = this.#request
    const isReadOnly = writesOf(steps).length + writesOf(otherwise).length === 0
    // Writes report `timeout` as `unavailable`, which tells the caller that nothing was written.
    const isTimeout = failed.code === 'timeout' && !isReadOnly
    const reported = isTimeout ? failure('unavailable', failed.message) : failed
    // Report `fenced` even if the key's revision cannot be read.
    const isFenced = this.#isFenced && failed.outcome === 'not_applied'
    this.#done({ ok: false, failure: isFenced ? FENCED : reported, id })
  }
}

/** Returns the error for an abort that no retry can fix, otherwise undefined. */
export function permanentFailureOf(why: AbortCause): Failure | undefined {
  if (why === 'fenced') return failure(why, CODES[why].advice)
  const rejection = rejectionOf(why)
  return rejection && rejectionFailure(rejection)
}

/** The reason, if the state of a key made a write fail. */
export function rejectionOf(why: AbortCause): Rejection | undefined {
  if (typeof why === 'string' && why !== 'not_a_number' && why !== 'absent') return undefined
  return why === 'absent' ? 'not_found' : why
}

function idempotencyUnavailable(): Failure {
  const message = 'the partition that stores the Idempotency-Key did not confirm the request'
  return failure('unavailable', `${message}. Nothing was written; retry with the same key`)
}

function keysOf(checks: readonly Check[]): readonly Uint8Array[] {
  return checks.flatMap(({ type, key }) => (type === 'lock' ? [] : [key]))
}

function locksOf(checks: readonly Check[]): readonly LockCheck[] {
  return checks.filter((check) => check.type === 'lock')
}

export function idempotencyOf(
  idempotency: IdempotentRequest,
  steps: readonly TransactionStep[],
  stored: StoredReads
): IdempotentTransaction {
  return { idempotency, responseData: encodeStoredReads(steps, stored) }
}

/** Checks the size limit, including the reads that are stored under the idempotency key. */
function checkIdempotentSize(
  { checks, writes }: Work,
  { responseData }: IdempotentTransaction
): Failure | undefined {
  let bytes = responseData.length
  for (const check of checks.filter((each) => each.type !== 'range')) {
    bytes += check.key.length + (check.type === 'value' ? check.value.length : 0)
  }
  for (const write of writes) bytes += write.key.length + valueBytesOf(write)
  if (bytes <= TRANSACTION_BYTES_MAX) return undefined
  const message = `the transaction reads and writes ${bytes} bytes`
  return failure(
    'too_large',
    `${message}; with an Idempotency-Key the maximum is ${TRANSACTION_BYTES_MAX}. Split it`
  )
}

/** Rebuilds the outcome from the result stored under the idempotency key. */
function replayOutcome(request: TransactionRequest, outcome: Stored): TransactionOutcome {
  const { result } = outcome
  if (result.type === 'not-run') return failedOutcome(notRunFailure(result.why))
  try {
    return decodeOutcome(request, outcome, result)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    return failedOutcome(
      failure('internal', `the stored result of the transaction is malformed: ${error.message}`)
    )
  }
}

/** Throws Malformed. */
function decodeOutcome(
  request: TransactionRequest,
  { group, applied, partitions }: Stored,
  { session, seq, votes, responseData: encoded }: StoredTransactionResult
): TransactionOutcome {
  const stored = STORED_READS.decode(encoded)
  if (stored.rejection !== undefined) return failedOutcome(rejectionFailure(stored.rejection))
  const steps = stored.failed.length === 0 ? request.steps : request.otherwise
  const keys = distinct(readsOf(steps))
  if (keys.length !== stored.records.length)
    throw new Malformed('the number of stored reads does not match the request')
  const reads = new Map(keys.map((key, i) => [nameOfKey(key), { record: stored.records[i] }]))
  const writes = writesOf(steps)
  const remaining = new Map(votes.map((vote) => [vote.group, vote.results.values()]))
  const writeResults = writes.map(({ key }): KeyResult => {
    const next = remaining.get(groupOf(key, partitions))?.next()
    if (next === undefined || next.done)
      throw new Malformed('the stored outcome lacks the result of a write')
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

export function rejectionFailure(rejection: Rejection): Failure {
  if (typeof rejection !== 'string') return outOfBounds(rejection)
  return failure(rejection, CODES[rejection].advice)
}

function failedOutcome(why: Failure): TransactionOutcome {
  return { ok: false, failure: why, id: undefined }
}

/**
 * Reads the applied index of each key's group. Best effort: omits groups that do not reply within
 * OBSERVE_TIMEOUT_MS.
 */
function observeGroups(
  loop: TransactionRetries,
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
      if (outcome.ok) {
        groups.push({ group: outcome.group, applied: outcome.applied })
      }
      if (--remaining === 0) end()
    })
  }
}

export function notRunFailure(why: NotRunReason): Failure {
  switch (why) {
    case 'reused':
      return failure('idempotency_reused', CODES.idempotency_reused.advice)
    case 'full':
      return {
        ...failure(
          'overloaded',
          'the partition cannot store more idempotency keys, so the request was not run. Retry ' +
            `in ${FULL_RETRY_MS / 1_000} s`
        ),
        retryAfterMs: FULL_RETRY_MS
      }
    case 'late':
      return failure(
        'unavailable',
        `the request could not be run within ${IDEMPOTENT_REQUEST_TTL_MS / 1_000} s; retry it`
      )
    case 'early':
      return failure(
        'unavailable',
        'the clocks of the nodes differ by minutes; synchronize them, then retry'
      )
  }
}
