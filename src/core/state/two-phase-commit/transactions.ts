import { assert } from '../../../base/platform/assert.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { IdempotentTransaction } from '../../../base/protocol/commands/idempotency.ts'
import type { LockName } from '../../../base/protocol/commands/lock.ts'
import type { AbortReason, Decision, Result, Vote } from '../../../base/protocol/commands/result.ts'
import type { PessimisticLock } from '../../../base/protocol/commit/pessimistic-lock.ts'
import { roundOf } from '../../../base/protocol/commit/round.ts'
import {
  type AnchoredTransaction,
  isRangeCheck,
  isRangeOfLog,
  type KeyCheck,
  type LockCheck,
  type TransactionId,
  type Work,
  type WorkCheck
} from '../../../base/protocol/commit/transaction.ts'
import type { Stamp } from '../../../base/protocol/history/stamp.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import { isSatisfied } from '../../../base/protocol/keys/checks.ts'
import type { KeyRecord } from '../../../base/protocol/keys/record.ts'
import type { KeySpan } from '../../../base/protocol/reads/scan.ts'
import type { Hold, Writes } from '../keys/holds.ts'
import { type CommandContext, type CommandPosition, type Keys, partNeededBy } from '../keys/keys.ts'
import type { Leases } from '../locks/leases.ts'
import type { LockedKey, Locks } from '../locks/locks.ts'
import type { PartitionStamps } from '../log/stamps.ts'
import { MultisetHash } from '../rows/multiset-hash.ts'
import { keyText, lockText } from '../rows/row-keys.ts'
import type { RecordPart, Row, Table } from '../rows/rows.ts'
import type { IdempotencyKeys } from '../sessions/idempotency-keys.ts'
import type { Sessions } from '../sessions/sessions.ts'
import {
  type Aborted,
  aborted,
  dryRun,
  type Evaluation,
  revisionIn,
  UNDECIDABLE,
  visibleRecord
} from './dry-run.ts'
import {
  type HeldKey,
  type Intent,
  type LogRanges,
  type PartFilter,
  type PreparedMember,
  type PreparedPart,
  PreparedParts
} from './intents.ts'
import {
  IdempotentTransactions,
  type RecordedChain,
  type TransactionRecord,
  TransactionRecords
} from './transaction-records.ts'

/**
 * This group's part of a transaction. `idempotent` is set only in the group that stores the
 * idempotency key.
 */
interface LocalWork {
  readonly work: Work
  readonly idempotent?: IdempotentTransaction | undefined
}

export type Blocker = AnchoredTransaction | LockedKey

export interface Blocked {
  readonly by: Blocker
}

export const COMMITTED = { type: 'ended', committed: true } as const
const ABORTED = { type: 'ended', committed: false } as const
const GONE: Result = { type: 'gone' }
const PENDING: Result = { type: 'pending' }
/** Per-group limits on records and prepared parts. All replicas and versions must agree on them. */
const RECORDS_MAX = 10_000
const PARTS_MAX = 10_000
const LEASE_FULL = { type: 'aborted', why: 'lease_full' } as const
const SESSIONS_FULL: Result = {
  type: 'refused',
  reason: 'overloaded: the table of sessions is full'
}

const NONE: readonly never[] = []

/**
 * One group's side of two-phase commit, as anchor and as participant
 * (docs/contributing/internals.md). The outcomes of finished transactions are stored in the session
 * table.
 */
export class Transactions {
  /**
   * Whether a round has reached this partition. Its members leave no result here, so a late PREPARE
   * under a member's own id could apply its part a second time. All such PREPAREs are refused.
   */
  hasRounds = false
  readonly #group: GroupId
  readonly #keys: Keys
  readonly #sessions: Sessions
  readonly #locks: Locks
  readonly #leases: Leases
  readonly #stamps: PartitionStamps
  readonly #prepared: PreparedParts
  readonly #records: TransactionRecords
  readonly #idempotent: IdempotentTransactions
  readonly #beginMember: (id: TransactionId) => CommandContext

  /** Throws Malformed if the rows under TRANSACTION_PREFIX are inconsistent. */
  constructor(
    group: GroupId,
    rows: readonly Row[],
    deps: {
      readonly keys: Keys
      readonly sessions: Sessions
      readonly locks: Locks
      readonly leases: Leases
      readonly stamps: PartitionStamps
      readonly idempotencyKeys: IdempotencyKeys
      /** Gives the following changes a position of their own, and `id` as their origin. */
      readonly beginMember: (id: TransactionId) => CommandContext
    }
  ) {
    this.#group = group
    this.#keys = deps.keys
    this.#sessions = deps.sessions
    this.#locks = deps.locks
    this.#leases = deps.leases
    this.#stamps = deps.stamps
    const { records, others } = TransactionRecords.split(rows)
    this.#records = new TransactionRecords(records)
    this.#prepared = new PreparedParts(others, group)
    this.#idempotent = new IdempotentTransactions(deps.idempotencyKeys, this.#records.all())
    for (const { id } of this.#records.all()) this.#sessions.pin(id.session)
    for (const { ref, members } of this.#prepared.all())
      if (members === undefined) this.#sessions.pin(ref.session)
    this.#beginMember = deps.beginMember
  }

  /** Only for core/state/retired. */
  get tables() {
    return { records: this.#records, idempotent: this.#idempotent, sessions: this.#sessions }
  }

  get counts(): { readonly parts: number; readonly records: number } {
    return { parts: this.#prepared.count, records: this.#records.count }
  }

  /** Whether there is any prepared transaction or logged lock that could block a write. */
  get holdsAny(): boolean {
    return !this.#prepared.isEmpty || this.#locks.hasLoggedLocks
  }

  joinLog(ranges: LogRanges): void {
    this.#prepared.joinLog(ranges)
  }

  /** Whether a range intent of the whole log blocks writes to `key`. */
  isScanned(key: Uint8Array): boolean {
    return this.#prepared.scannerOf(key) !== undefined
  }

  /** The lowest stamp of any prepared part, or Infinity. */
  get oldestStamp(): Stamp {
    return this.#prepared.oldestStamp
  }

  parts(): Iterable<PreparedPart> {
    return this.#prepared.all()
  }

  records(): Iterable<TransactionRecord> {
    return this.#records.all()
  }

  part(id: TransactionId): PreparedPart | undefined {
    return this.#prepared.get(id)
  }

  record(id: TransactionId): TransactionRecord | undefined {
    return this.#records.get(id)
  }

  /**
   * Reads `key`, checking its expiry at `time`, or at the expiry time of a prepared transaction
   * that holds the key, if that is earlier.
   */
  read(key: Uint8Array, time: number, part?: RecordPart): KeyRecord | undefined {
    const heldSince = this.#prepared.holderOf(key)?.expiryTime ?? time
    return this.#keys.read(key, Math.min(time, heldSince), part)
  }

  heldIn(span: KeySpan): readonly HeldKey[] {
    const held = this.#prepared.heldIn(span)
    if (this.#keys.databases.flushed.isEmpty) return held
    return held.map((one) => ({ ...one, intent: this.intentOn(one.key) }))
  }

  /** A prepared transaction that will write a key in one of the spans. */
  writerIn(spans: readonly KeySpan[]): AnchoredTransaction | undefined {
    return this.#prepared.writerIn(spans)?.ref
  }

  /** The transaction that must be decided before `key` may expire. */
  holderOf(key: Uint8Array): AnchoredTransaction | undefined {
    return this.#prepared.holderOf(key)?.ref
  }

  intentOn(key: Uint8Array): Intent | undefined {
    const intent = this.#prepared.intentOn(key)
    if (intent === undefined || this.#keys.databases.flushed.isEmpty) return intent
    return { part: intent.part, next: this.#keys.unlessFlushed(key, intent.next) }
  }

  /** The transaction or logged lock that blocks writes to `key`. */
  blockerOf(key: Uint8Array): Blocker | undefined {
    return this.#prepared.blockerOf(key, 'write')?.ref ?? this.#locks.loggedLockOn(key)
  }

  /** The prepared transaction that blocks this work. Pessimistic locks are checked separately. */
  blockerOfWork({ checks, writes }: Work, counts?: PartFilter): AnchoredTransaction | undefined {
    if (this.#prepared.isEmpty) return undefined
    let part: PreparedPart | undefined
    for (const check of checks)
      if (isKeyCheck(check)) part ??= this.#prepared.blockerOf(check.key, 'read', counts)
    if (checks.some(isRangeCheck))
      part ??= this.#prepared.writerIn(checks.filter(isRangeCheck), counts)
    for (const { key } of writes) part ??= this.#prepared.blockerOf(key, 'write', counts)
    return part?.ref
  }

  blockerOfPessimisticLock(
    { shared, exclusive, spans }: PessimisticLock,
    counts: PartFilter
  ): AnchoredTransaction | undefined {
    if (this.#prepared.isEmpty) return undefined
    let part = this.#prepared.writerIn(spans, counts)
    for (const key of shared) part ??= this.#prepared.blockerOf(key, 'read', counts)
    for (const key of exclusive) part ??= this.#prepared.blockerOf(key, 'write', counts)
    return part?.ref
  }

  /** The transaction that must be resolved before `lock` can be released or expire. */
  blockerOfLock(lock: LockName, counts?: PartFilter): AnchoredTransaction | undefined {
    return this.#prepared.partRelyingOn(lock, counts)?.ref
  }

  /** Commits a single-group transaction in one phase. */
  transact(
    id: TransactionId,
    { work, idempotent }: LocalWork,
    context: CommandContext
  ): Result | Blocked {
    const before = idempotent === undefined ? undefined : this.claim(idempotent, context)
    if (before !== undefined) return before
    const evaluation = this.evaluate(work, context)
    if (evaluation === UNDECIDABLE) this.loseWrites(work, context)
    if ('why' in evaluation) return evaluation
    if ('by' in evaluation) return evaluation
    const votes = [this.commitPart(evaluation, context)]
    if (idempotent !== undefined) this.storeVotes(id, idempotent, votes)
    return { type: 'transacted', votes }
  }

  /** Applies what `evaluate` has just returned, without preparing it. */
  commitPart(evaluation: Evaluation, context: CommandContext): Vote {
    const vote = this.#vote(evaluation, context)
    this.#applyWrites(evaluation, vote, context)
    return vote
  }

  /** Call for each part of a transaction that is UNDECIDABLE. */
  loseWrites({ writes }: Work, context: CommandPosition): void {
    for (const { key } of writes) this.#keys.lose(key, context)
  }

  /** Stores the result of a transaction that committed in one phase under its idempotency key. */
  storeVotes(id: TransactionId, idempotent: IdempotentTransaction, votes: readonly Vote[]): void {
    this.#idempotent.commitOnePhase({ session: id.session, seq: id.seq }, idempotent, votes)
  }

  /** Stores the record of a round, which lists those of its committed chains that have intents. */
  recordRound(id: TransactionId, chains: readonly RecordedChain[], time: number): void {
    this.#sessions.pin(id.session)
    const stamp = this.#stamps.applied
    this.#records.set({ id, term: 0, others: NONE, time, state: 'committed', stamp, chains })
  }

  /**
   * Aborts the transaction. If another coordinator has already created a record for it, returns the
   * transaction's status instead.
   */
  decline(
    id: TransactionId,
    { why, idempotent }: Pick<LocalWork, 'idempotent'> & { readonly why: AbortReason },
    context: CommandPosition
  ): Result {
    if (this.#records.get(id) !== undefined) return this.decision(id)
    const before = idempotent && this.claim(idempotent, context)
    return before === undefined || 'by' in before ? { type: 'aborted', why } : before
  }

  /** Whether the partition can store no further prepared part, or no further record. */
  isFull(what: 'parts' | 'records'): boolean {
    return what === 'parts' ? this.#prepared.count >= PARTS_MAX : this.#records.count >= RECORDS_MAX
  }

  /** Stores what `evaluate` has just returned as a prepared part. */
  hold(
    ref: AnchoredTransaction,
    { checks }: Pick<Work, 'checks'>,
    evaluation: Evaluation,
    context: CommandPosition
  ): Vote {
    const vote = this.#vote(evaluation, context)
    const ranges = checks
      .filter(isRangeCheck)
      .map((it) => ({ start: it.start, end: it.end, isOfLog: isRangeOfLog(it) }))
    const stamp = this.#stamps.applied
    const { holds, expiryTime, members } = evaluation
    this.#prepared.add({ ref, time: context.time, stamp, expiryTime, vote, holds, ranges, members })
    return vote
  }

  /** Aborts a pending or unknown transaction. Otherwise returns the existing decision. */
  abort(
    id: TransactionId,
    { why, knownApplied }: { readonly why: AbortReason; readonly knownApplied: number },
    context: CommandPosition
  ): Result {
    const record = this.#records.get(id)
    if (record?.state === 'pending') {
      this.#records.set({ ...record, state: 'aborted' })
      this.#idempotent.abort(record)
      const part = this.#prepared.get(id)
      if (part !== undefined) this.#resolvePart(part, ABORTED, context)
      this.#sessions.storeDecision(id, { type: 'aborted', why }, context)
      return ABORTED
    }
    // A participant that resolves its own part needs the stamp, which only the record has.
    if (record?.stamp) return { ...COMMITTED, stamp: record.stamp }
    const decision = this.decision(id)
    // Do not record the abort of a transaction that may have committed.
    if (decision !== GONE || this.mayHaveForgotten(id, { knownApplied, index: context.index }))
      return decision
    // Store the abort although the transaction is unknown, so that a delayed DECIDE does not commit it.
    probe('state: a transaction is aborted before it is known')
    return this.#sessions.storeDecision(id, { type: 'aborted', why }, context)
      ? ABORTED
      : SESSIONS_FULL
  }

  /** Applies the decision at a participant. Idempotent. */
  resolve(id: TransactionId, received: Decision, context: CommandPosition): Result {
    const decision = received.committed ? COMMITTED : ABORTED
    // Store the decision so that a delayed `prepare` does not run. Failing to store it is safe: the
    // session table is then full, so the `prepare` is rejected anyway. Without a part, the abort of
    // a chain may be presumed after its commit, and its anchor must not tell that to readers.
    if (this.#prepared.get(id) !== undefined || !this.hasRounds)
      this.#sessions.storeDecision(id, decision, context)
    this.resolveIfPrepared(id, received, context)
    return decision
  }

  resolveIfPrepared(id: TransactionId, decision: Decision, context: CommandPosition): void {
    const part = this.#prepared.get(id)
    if (part !== undefined) this.#resolvePart(part, decision, context)
    else probe('state: a decision finds nothing prepared')
  }

  forget(transactions: readonly TransactionId[]): Result {
    for (const id of transactions) {
      const record = this.#records.get(id)
      if (record === undefined || record.state === 'pending') continue
      this.#records.remove(record)
      this.#sessions.unpin(id.session)
    }
    return { type: 'done' }
  }

  /**
   * Removes all transaction records. Requires: no transaction is pending or prepared in this group.
   */
  clear(): void {
    this.hasRounds = false
    assert(this.#prepared.count === 0, 'a part of a transaction is not resolved')
    for (const record of [...this.#records.all()]) {
      assert(record.state !== 'pending', 'expected a decided transaction, but it is still pending')
      this.#records.remove(record)
      this.#sessions.unpin(record.id.session)
    }
  }

  flush(table: Table): void {
    this.#prepared.flush(table)
    this.#records.flush(table)
  }

  hash(): MultisetHash {
    const hash = new MultisetHash()
    this.#prepared.addTo(hash)
    this.#records.addTo(hash)
    return hash
  }

  /** The transaction's status. Meaningful only at its anchor. */
  outcome(id: TransactionId): Result {
    const decision = this.decision(id)
    if (decision.type === 'transacted') return COMMITTED
    return decision.type === 'aborted' || decision.type === 'not-run' ? ABORTED : decision
  }

  /** Whether the anchor may have decided the transaction and since discarded the outcome. */
  mayHaveForgotten(
    id: TransactionId,
    at: { readonly knownApplied: number; readonly index: number }
  ): boolean {
    // A decided chain has no result of its own, and its record is deleted soon.
    if (this.decision(roundOf(id)).type === 'voted') return true
    return this.#sessions.isAcknowledged(id) || this.#sessions.mayBeEvicted(id, at)
  }

  /** Claims the transaction's idempotency key. Returns undefined if the transaction may run. */
  claim(
    idempotent: IdempotentTransaction,
    { time }: CommandPosition
  ): Result | Blocked | undefined {
    const claimResult = this.#idempotent.claim(idempotent, time)
    if (claimResult === undefined || 'type' in claimResult) return claimResult
    const part = this.#prepared.get(claimResult)
    assert(part !== undefined, 'a pending transaction has no prepared part at its anchor')
    return { by: part.ref }
  }

  /**
   * Returns the transaction's status. Prefers the session's stored result to the transaction
   * record, because the result also has the votes or the abort reason.
   */
  decision(id: TransactionId): Result {
    const stored = this.#sessions.find(id.session)?.results.get(id.seq)
    // Every later attempt gets a stored refusal too, so the participants must learn it as an abort.
    if (stored !== undefined) return stored.type === 'refused' ? ABORTED : stored
    const record = this.#records.get(id)
    return record === undefined ? GONE : decisionOf(record)
  }

  #resolvePart(part: PreparedPart, decision: Decision, context: CommandPosition): void {
    const { committed, stamp = 0 } = decision
    this.#prepared.remove(part)
    if (part.members === undefined) this.#sessions.unpin(part.ref.session)
    if (committed) this.#stamps.applyAt(stamp, () => this.#applyWrites(part, part.vote, context))
    // A lease may have ended after the commit, so its keys expire with the stamp of this entry.
    if (this.#locks.wasUsed) this.#leases.onResolved(part.holds)
  }

  #applyWrites(
    { holds, expiryTime: time, members }: Omit<Evaluation, 'results'>,
    vote: Vote,
    ofCommand: CommandPosition
  ): void {
    if (members !== undefined && members.length > 1) return this.#applyMembers(members, time)
    const context = members ? this.#beginMember(members[0] as PreparedMember) : ofCommand
    const prepared = { time, revision: revisionIn(vote) ?? context.number }
    for (const hold of holds) {
      if (hold.type === 'write') this.#keys.applyIntent(hold.key, hold.next, prepared, context)
      else if (hold.type === 'lock' && hold.isInternal)
        this.#locks.releaseAfterCommit(hold, context)
    }
  }

  #applyMembers(members: readonly PreparedMember[], time: number): void {
    for (const member of members) {
      const { revision, writes } = member
      const context = this.#beginMember(member)
      // Leave a key that was already absent to the sweep. Its delete has no revision of its own.
      for (const { key, next } of writes)
        if (next || (revision > 0 && !this.#keys.isExpired(key, time)))
          this.#keys.applyIntent(key, next, { time, revision }, context)
        else this.#keys.recentWrites?.add(key)
    }
  }

  #vote({ results }: Evaluation, { index }: CommandPosition): Vote {
    return { group: this.#group, applied: index, results }
  }

  /** Runs the checks, and a dry run of the writes. Both see the `earlier` writes of a chain. */
  evaluate(work: Work, context: CommandContext, earlier?: Writes): Evaluation | Blocked | Aborted {
    const { checks, writes, expiryTime = context.time } = work
    const required = checks.filter(isLockCheck).filter(({ isInternal }) => !isInternal)
    const keyChecks = checks.every(isKeyCheck) ? checks : checks.filter(isKeyCheck)
    // Check fencing tokens first: if a lock is lost, waiting for other transactions is pointless.
    if (!required.every((check) => this.#locks.isHeld(check, check.token))) return aborted('fenced')
    const ownLoggedLocks = heldLoggedLocks(this.#locks, work)
    if (meetsLoggedLock(this.#locks, work, ownLoggedLocks)) return aborted('guarded')
    const by = this.blockerOfWork(work) ?? this.#holderOfExpiredKey(keyChecks, expiryTime)
    if (by !== undefined) return { by }
    let isUndecidable = false
    for (const check of keyChecks) {
      const verdict = this.#verdictOf(check, expiryTime, earlier)
      if (verdict === false) return aborted('moved')
      isUndecidable ||= verdict === undefined
    }
    const overwritesExpired = writes.some(({ key }) => this.#isExpired(key, expiryTime, earlier))
    // Overwriting an expired key takes two revisions: one for the expiry and one for the write.
    const own = overwritesExpired ? { ...context, number: context.nextNumber() } : context
    if (isUndecidable || this.#keys.anyDependsOnLoss(writes)) return UNDECIDABLE
    // No transaction holds a written key, or it would have blocked this one.
    const tentative = dryRun({ group: this.#group, writes, expiryTime }, this.#keys, own, earlier)
    if ('why' in tentative) return tentative
    const { results, written } = tentative
    const needsNoRead = (check: WorkCheck) => isKeyCheck(check) && written.has(keyText(check.key))
    if (checks.every(needsNoRead)) return { results, holds: [...written.values()], expiryTime }
    if (!this.#leases.bind(required, written, this.#prepared)) return LEASE_FULL
    const reads = new Map<string, Hold>()
    for (const { key } of keyChecks) {
      const name = keyText(key)
      if (!written.has(name)) reads.set(name, { type: 'read', key })
    }
    for (const { isInternal, key } of [...required, ...ownLoggedLocks]) {
      reads.set(lockText({ isInternal, key }), { type: 'lock', isInternal, key })
    }
    return { results, holds: [...reads.values(), ...written.values()], expiryTime }
  }

  /** Whether the check is satisfied. Undefined if that depends on a lost value. */
  #verdictOf(check: KeyCheck, time: number, earlier: Writes | undefined): boolean | undefined {
    const write = earlier?.get(keyText(check.key))
    if (write !== undefined) return isSatisfied(check, visibleRecord(write.next, time))
    if (!this.#keys.dependsOnLoss(check))
      return isSatisfied(check, this.read(check.key, time, partNeededBy(check)))
    const head = this.read(check.key, time, 'head')
    return head !== undefined && this.#keys.compareLost(check, head)
  }

  #isExpired(key: Uint8Array, time: number, earlier: Writes | undefined): boolean {
    const write = earlier?.get(keyText(key))
    return write ? visibleRecord(write.next, time) !== write.next : this.#keys.isExpired(key, time)
  }

  /**
   * Finds a prepared transaction that holds a checked key whose TTL or lease has ended. The check
   * must wait for that transaction, because the key may expire as soon as it is released.
   */
  #holderOfExpiredKey(checks: readonly KeyCheck[], time: number): AnchoredTransaction | undefined {
    for (const { key } of checks) {
      const holder = this.holderOf(key)
      if (holder !== undefined && this.#leases.hasEnded(this.read(key, time, 'head'))) return holder
      if (holder === undefined || this.#keys.read(key, time, 'head') !== undefined) continue
      if (this.read(key, time, 'head') !== undefined) return holder
    }
    return undefined
  }
}

function decisionOf({ state }: TransactionRecord): Result {
  if (state === 'pending') return PENDING
  return state === 'committed' ? COMMITTED : ABORTED
}

const isKeyCheck = (check: WorkCheck): check is KeyCheck =>
  check.type !== 'lock' && check.type !== 'range'
export const isLockCheck = (check: WorkCheck): check is LockCheck => check.type === 'lock'

/** The logged locks that the transaction still holds. Losing one does not cause an abort. */
function heldLoggedLocks(locks: Locks, { checks }: Work): readonly LockCheck[] {
  if (!locks.hasLoggedLocks) return NONE
  return checks.filter(isLockCheck).filter((one) => one.isInternal && locks.isHeld(one, one.token))
}

/**
 * Whether another transaction has a logged lock on the work's keys. Always false for work with
 * a priority, because the leader has already decided its turn.
 */
function meetsLoggedLock(
  locks: Locks,
  { checks, writes, priority }: Work,
  own: readonly LockCheck[]
): boolean {
  if (!locks.hasLoggedLocks || priority !== undefined) return false
  const ownKeys = new Set(own.map(({ key }) => keyText(key)))
  return [...checks.filter(isKeyCheck), ...writes].some(({ key }) => {
    return locks.loggedLockOn(key) !== undefined && !ownKeys.has(keyText(key))
  })
}
