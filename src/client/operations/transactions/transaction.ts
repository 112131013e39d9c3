import type { Cancel } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import { type Coroutine, inParallel, within } from '../../../base/platform/coroutine.ts'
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
import type { Check, TransactionRef, Work } from '../../../base/protocol/commit/transaction.ts'
import { CODES, type Failure, failure, failureAt } from '../../../base/protocol/errors.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { type DataOperation, valueBytesOf, WRITES } from '../../../base/protocol/keys/operation.ts'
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
  Stored,
  Transacted
} from '../../routing/calls/types.ts'
import type { CallContext } from '../call-context.ts'
import { anchorToClaim } from './busy-keys.ts'
import { groupsOf, type ValidReads, validateReads } from './consistent-get.ts'
import { withFailedKey } from './failed-key.ts'
import { hasSameRevisions } from './read-checks.ts'
import { readAll } from './read-keys.ts'
import {
  encodeStoredReads,
  type Rejection,
  STORED_READS,
  type StoredReads
} from './stored-reads.ts'
import { TransactionRetries } from './transaction-retries.ts'
import {
  checkRequestSize,
  checkResultSize,
  distinct,
  holds,
  keyModesOf,
  nameOfKey,
  type ReadKey,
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

const LEASE_FULL = failure(
  'too_large',
  `the lock has its maximum of ${LEASED_KEYS_MAX} leased keys; delete one, or use another lock`
)

const NO_READS: ReadSet = new Map()
/** Fixed, because the outcome is already known and must not wait for a slow partition. */
const OBSERVE_TIMEOUT_MS = 1_000

/** The retry delay when a partition cannot store more idempotency keys until old ones expire. */
const FULL_RETRY_MS = 10_000

/** An attempt ends the transaction, unless it is aborted. */
type Ending = TransactionOutcome | { readonly why: AbortCause }

interface Committed extends Pick<Transacted, 'groups' | 'id'> {
  readonly decision: { readonly results: readonly KeyResult[] }
}

/** The steps that the conditions have chosen, and the reads on which that choice rests. */
interface Branch extends StoredReads {
  readonly steps: readonly TransactionStep[]
}

/**
 * Runs a transaction, retrying aborted attempts until the deadline. `done` is called exactly once,
 * possibly synchronously, and also after cancellation.
 */
export function runTransaction(
  context: CallContext,
  request: TransactionRequest,
  options: RequestOptions,
  done: (outcome: TransactionOutcome) => void
): Cancel {
  const tooLarge = checkRequestSize(request)
  if (tooLarge !== undefined) {
    done(failedOutcome(tooLarge))
    return () => {}
  }
  const loop = new TransactionRetries(context, options)
  return loop.run(new TransactionRunner(loop, request).run(), done)
}

/** Retries aborted attempts, which have no effect, but never an attempt of unknown outcome. */
class TransactionRunner {
  readonly #loop: TransactionRetries
  readonly #request: TransactionRequest
  /** The keys of the conditions and of the gets in both branches. */
  readonly #keys: readonly Uint8Array[]
  /** The writes of both branches. */
  readonly #writes: readonly DataOperation[]
  /** True once the idempotency key has been claimed and no stored result was found for it. */
  #isClaimed = false
  /** The group that has the result, if a claim has named another than that of the key. */
  #anchor: GroupId | undefined
  /** True once a fenced write is known to have lost its lock. */
  #isFenced = false
  /** The steps of the last commit. Undefined if none was sent, as when a result is replayed. */
  #sentSteps: readonly TransactionStep[] | undefined

  constructor(loop: TransactionRetries, request: TransactionRequest) {
    this.#loop = loop
    this.#request = request
    const { if: conditions, steps, otherwise } = request
    this.#keys = distinct([...keysOf(conditions), ...readsOf(steps), ...readsOf(otherwise)])
    this.#writes = [...writesOf(steps), ...writesOf(otherwise)]
  }

  *run(): Coroutine<TransactionOutcome> {
    const outcome = yield* this.#runAttempts()
    if (outcome.ok) return outcome
    const { if: checks, steps, otherwise } = this.#request
    const writes = writesOf(this.#sentSteps ?? (writesOf(otherwise).length === 0 ? steps : []))
    const fences = checks.filter((check) => check.type === 'lock')
    const failed = yield* withFailedKey(this.#loop, outcome.failure, { writes, fences })
    return { ...outcome, failure: failed }
  }

  *#runAttempts(): Coroutine<TransactionOutcome> {
    const loop = this.#loop
    const { if: checks, steps, isFencedWrite, idempotency } = this.#request
    const anchor = idempotency && anchorToClaim(loop.context, idempotency.key, writesOf(steps))
    const known = idempotency && anchor ? yield* this.#claim(idempotency, anchor) : undefined
    if (known !== undefined) return known
    const writtenKeys = this.#writes.map(({ key }) => key)
    const modes = sharedModes([...this.#keys, ...writtenKeys])
    // The first attempt queues only if another transaction of this client needs a key exclusively.
    let failed =
      !isFencedWrite && loop.mustQueue(modes) ? yield* loop.acquireKeys(modes) : undefined
    // A blind attempt commits without reading first; the groups evaluate the conditions.
    let isBlind = writesOf(steps).length > 0 && readsOf(steps).length === 0
    while (failed === undefined) {
      let ending = isBlind
        ? yield* this.#commit({ failed: [], steps, reads: NO_READS }, checks)
        : yield* this.#readAndCommit()
      // An earlier request with the same idempotency key may have named another anchor.
      if (idempotency && 'why' in ending && ending.why === 'ended' && this.#anchor === undefined)
        ending = (yield* this.#claim(idempotency)) ?? ending
      if ('ok' in ending) return ending
      const rejection = rejectionOf(ending.why)
      // These abort reasons may mean that a condition failed. That includes rejections, because
      // only one group's reason is reported, and the condition may be in another group.
      const mayBeCondition = ending.why === 'moved' || ending.why === 'fenced' || rejection
      if (isBlind && mayBeCondition && checks.length > 0) {
        // Release the keys before reading them. A condition probably failed, so other transactions
        // need not wait for this one.
        loop.releaseKeys()
        isBlind = false
        continue
      }
      if (rejection !== undefined) {
        ending = yield* this.#reject(rejection)
        if ('ok' in ending) return ending
        isBlind = false
      }
      if (ending.why === 'lease_full') return this.#failed(LEASE_FULL)
      failed = yield* loop.retry(ending.why, keyModesOf(this.#keys, writtenKeys))
    }
    return this.#failed(failed)
  }

  *#readAndCommit(): Coroutine<Ending> {
    const { idempotency, isFencedWrite } = this.#request
    const held = new Set<Check>()
    let ending: Ending | undefined
    while (idempotency && !this.#isClaimed && !ending) ending = yield* this.#claim(idempotency)
    // A lock that was lost before the reads is also lost at their time. A fenced write relies on
    // the converse instead; see `#decide`.
    if (!isFencedWrite) ending ??= yield* this.#checkLocks(held)
    if (ending !== undefined) return ending
    const all = yield* readAll(this.#loop, { keys: this.#keys, consistency: 'strong' })
    if (!all.ok) return this.#failed(all.failure)
    if (isFencedWrite) ending = yield* this.#checkLocks(held)
    return ending ?? (yield* this.#decide(all.reads, held))
  }

  /**
   * Claims the idempotency key, or replays its stored result. This precedes the reads, so that a
   * retry succeeds even if the transaction's keys are unavailable. If the key has an anchor, the
   * first call only learns that. A new key gets `anchor`.
   */
  *#claim(
    idempotency: IdempotentRequest,
    anchor?: GroupId
  ): Coroutine<TransactionOutcome | undefined> {
    const operation = { type: 'claim', idempotency, ...(anchor && { anchor }) } as const
    const outcome = yield* this.#loop.call({ kind: 'claim', operation, group: this.#anchor })
    // That node has not learnt of the upgrade yet.
    if (anchor && !outcome.ok && outcome.failure.code === 'too_few_nodes') return undefined
    if (!outcome.ok) return this.#failed(asUnstored(outcome.failure))
    if (outcome.kind === 'stored') return replayOutcome(this.#request, outcome)
    if (outcome.result.type === 'not-run') return this.#failed(notRunFailure(outcome.result.why))
    if (this.#anchor === undefined && outcome.anchor !== undefined) this.#anchor = outcome.anchor
    else this.#isClaimed = true
    return undefined
  }

  /**
   * Checks each lock condition in a separate transaction, and adds those that hold to `held`. A
   * failed one is not checked again at commit, because an invalid token never becomes valid again.
   */
  *#checkLocks(held: Set<Check>): Coroutine<Ending | undefined> {
    for (const lock of this.#request.if.filter(({ type }) => type === 'lock')) {
      const sent = this.#settle(yield* this.#loop.transact({ checks: [lock], writes: [] }))
      if ('decision' in sent) held.add(lock)
      else if ('ok' in sent || sent.why !== 'fenced') return sent
    }
    return undefined
  }

  /**
   * Chooses between `steps` and `otherwise`. The keys were read at different times, so the commit
   * checks that their revisions are unchanged.
   */
  *#decide(firstReads: ReadSet, held: ReadonlySet<Check>): Coroutine<Ending> {
    let branch = this.#chooseBranch(firstReads, held)
    // The lock of a fenced write was checked after its key was read, so it was held at that time.
    if (writesOf(branch.steps).length === 0 && (held.size === 0 || this.#request.isFencedWrite)) {
      const tooLarge = checkResultSize(branch.steps, firstReads)
      if (tooLarge !== undefined) return this.#failed(tooLarge)
      const validation = yield* validateReads(this.#loop, firstReads)
      if (!validation.ok) return this.#failed(validation.failure)
      // The keys may have changed meanwhile.
      branch = this.#chooseBranch(validation.reads, held)
      if (writesOf(branch.steps).length === 0)
        return yield* this.#finishReadOnly(branch, validation)
    }
    const { steps, reads } = branch
    const keys = distinct([...keysOf(this.#request.if), ...readsOf(steps)])
    const used = keys.map((key) => reads.get(nameOfKey(key)) as ReadKey)
    const ending = yield* this.#commit(branch, [...held, ...revisionChecks(used)])
    if ('ok' in ending || rejectionOf(ending.why) === undefined || keys.length === 0) return ending
    // An abort gives the reason of only one group. A rejected write is the outcome only if the
    // reads that chose its branch were still current, and those may be in other groups.
    const current = yield* readAll(this.#loop, { keys, consistency: 'strong' })
    if (!current.ok) return this.#failed(current.failure)
    return hasSameRevisions(current.reads, reads) ? ending : { why: 'moved' }
  }

  #chooseBranch(reads: ReadSet, held: ReadonlySet<Check>): Branch {
    const { if: conditions, steps, otherwise } = this.#request
    const failed = conditions.flatMap((check, index) => {
      const isMet =
        check.type === 'lock'
          ? held.has(check)
          : holds(check, reads.get(nameOfKey(check.key))?.record)
      return isMet ? [] : [index]
    })
    return { failed, steps: failed.length === 0 ? steps : otherwise, reads }
  }

  *#commit(branch: Branch, checks: readonly Check[]): Coroutine<Ending> {
    const { failed, steps, reads } = branch
    const tooLarge = checkResultSize(steps, reads)
    if (tooLarge !== undefined) return this.#failed(tooLarge)
    this.#sentSteps = steps
    const sent = this.#settle(yield* this.#transact({ checks, writes: writesOf(steps) }, branch))
    if (!('decision' in sent)) return sent
    if (failed.length > 0) probe('operations: a transaction writes in its else branch')
    const results = resultsOfSteps(steps, sent.decision.results, reads)
    const groups = groupsOf(reads, sent.groups)
    return { ok: true, id: sent.id, committed: failed.length === 0, failed, results, groups }
  }

  *#finishReadOnly(branch: Branch, { groups, id: validatedBy }: ValidReads): Coroutine<Ending> {
    const { failed, steps, reads } = branch
    const tooLarge = checkResultSize(steps, reads)
    const ending = tooLarge ? this.#failed(tooLarge) : yield* this.#store(branch)
    // Omit the transaction id if the request has an idempotency key. A retry gets the stored
    // result, which has no id, and both replies should match.
    const id = this.#request.idempotency === undefined ? validatedBy : undefined
    const results = resultsOfSteps(steps, [], reads)
    return ending ?? { ok: true, id, committed: failed.length === 0, failed, results, groups }
  }

  /**
   * Reports a rejected write together with the groups' applied indexes, so that later session reads
   * see the state that caused it.
   */
  *#reject(rejection: Rejection): Coroutine<Ending> {
    const { steps } = this.#request
    const ending = yield* this.#store({ rejection, failed: [], steps, reads: NO_READS })
    if (ending !== undefined) return ending
    const updates = this.#writes.filter(({ type }) => WRITES[type].canFail)
    const groups = yield* observeGroups(this.#loop, distinct(updates.map(({ key }) => key)))
    return { ok: false, failure: rejectionFailure(rejection), id: undefined, groups }
  }

  /**
   * With an idempotency key, stores the result of a transaction that writes nothing, so that
   * concurrent duplicates get the same. Returns undefined if that result stands.
   */
  *#store(branch: Branch): Coroutine<Ending | undefined> {
    if (this.#request.idempotency === undefined) return undefined
    const outcome = yield* this.#transact({ checks: [], writes: [] }, branch)
    if (!outcome.ok) return this.#failed(asUnstored(outcome.failure), outcome.id)
    const sent = this.#settle(outcome)
    return 'decision' in sent ? undefined : sent
  }

  *#transact(work: Work, branch: Branch): Coroutine<CallOutcome<'transact'>> {
    const { idempotency, allowsLowDisk } = this.#request
    if (idempotency === undefined)
      return yield* this.#loop.transact(allowsLowDisk ? { ...work, allowsLowDisk } : work)
    const idempotent = idempotencyOf(idempotency, branch.steps, branch)
    const tooLarge = checkIdempotentSize(work, idempotent)
    if (tooLarge !== undefined) return { ok: false, failure: tooLarge }
    return yield* this.#loop.transact({ ...work, idempotent, anchor: this.#anchor })
  }

  /** Passes a commit on, and turns every other outcome into the ending of the attempt. */
  #settle(outcome: CallOutcome<'transact'>): Committed | Ending {
    if (!outcome.ok) return this.#failed(outcome.failure, outcome.id)
    if (outcome.kind === 'stored') return replayOutcome(this.#request, outcome)
    const { decision, groups, id } = outcome
    if (decision.type === 'committed') return { decision, groups, id }
    if (this.#request.isFencedWrite && decision.why === 'fenced') this.#isFenced = true
    return { why: decision.why }
  }

  #failed(failed: Failure, id?: TransactionRef): TransactionOutcome {
    // Writes report `timeout` as `unavailable`, which tells the caller that nothing was written.
    const isTimeout = failed.code === 'timeout' && this.#writes.length > 0
    const reported = isTimeout ? failure('unavailable', failed.message) : failed
    // Report `fenced` even if the key's revision cannot be read.
    const isFenced = this.#isFenced && failed.outcome === 'not_applied'
    return { ok: false, failure: isFenced ? failureAt(undefined, 'fenced') : reported, id }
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

/** A call that only stores something under the idempotency key changes no data. */
function asUnstored(failed: Failure): Failure {
  if (failed.outcome !== 'unknown') return failed
  const message = 'the partition that stores the Idempotency-Key did not confirm the request'
  return failure('unavailable', `${message}. Nothing was written; retry with the same key`)
}

function keysOf(checks: readonly Check[]): readonly Uint8Array[] {
  return checks.flatMap(({ type, key }) => (type === 'lock' ? [] : [key]))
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
function* observeGroups(loop: TransactionRetries, keys: readonly Uint8Array[]) {
  const groups: ObservedGroup[] = []
  const get = (key: Uint8Array) => loop.call({ kind: 'get', key, consistency: 'strong' })
  const reads = inParallel(keys, Infinity, get, (outcome) => {
    if (outcome.ok) groups.push({ group: outcome.group, applied: outcome.applied })
  })
  yield* within(loop.context.timers, OBSERVE_TIMEOUT_MS, reads)
  return groups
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
