import { assert, panic } from '../../base/platform/assert.ts'
import { probe } from '../../base/platform/code-probe.ts'
import { NO_BYTES } from '../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { ClearStep } from '../../base/protocol/commands/clear.ts'
import { type Command, decodeCommand } from '../../base/protocol/commands/command.ts'
import type { BatchedResult, KeyResult, Result } from '../../base/protocol/commands/result.ts'
import { type BatchedWrite, workOf } from '../../base/protocol/commands/write-batch.ts'
import { isRoundStep } from '../../base/protocol/commit/round-steps.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { type GroupId, type SessionId, SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { isDataOperation } from '../../base/protocol/keys/operation.ts'
import type { KeyRecord } from '../../base/protocol/keys/record.ts'
import { type EvaluationOperation, isEvaluation } from '../../base/protocol/redis/operations.ts'
import type { Index, Term } from '../raft/types.ts'
import { Backups } from './backup/backups.ts'
import { Barriers } from './backup/barriers.ts'
import { Restores } from './backup/restores.ts'
import { BackupRows } from './backup/rows.ts'
import { ClusterMapState } from './cluster-map/cluster.ts'
import { ChunkedWrite, runsBesideChunks } from './commands/chunked-write.ts'
import { NOT_A_PARTITION, NOT_SYSTEM } from './commands/misplaced-commands.ts'
import { isDecision, type SessionEnd, type SessionOperation } from './commands/operation-kinds.ts'
import {
  isExpiry,
  type Parts,
  runBackup,
  runExpiry,
  runLock
} from './commands/partition-commands.ts'
import { runEvaluation } from './commands/redis-batches.ts'
import { runDecision, runTransaction } from './commands/transaction-commands.ts'
import { PartitionHistory } from './history/partition-history.ts'
import type { ExpiryIndex } from './keys/expiry-index.ts'
import { type ChangeListener, type CommandContext, Keys } from './keys/keys.ts'
import { Leases } from './locks/leases.ts'
import { Locks } from './locks/locks.ts'
import type { EntryBody } from './log/log-entry.ts'
import { decodeBody } from './log/log-entry.ts'
import type { LayoutCopy, LogPosition, LogRole } from './log/log-layout.ts'
import type { RecentWrites } from './log/recent-writes.ts'
import { entryStamp, PartitionStamps } from './log/stamps.ts'
import type { RedisDatabases } from './redis/databases.ts'
import type { Pages } from './redis/pages.ts'
import type { MultisetHash } from './rows/multiset-hash.ts'
import { META_KEY } from './rows/row-keys.ts'
import type { Table } from './rows/rows.ts'
import { encodeMeta, type SavedState } from './saved-state/meta.ts'
import { IdempotencyKeys } from './sessions/idempotency-keys.ts'
import { isOutOfOrder } from './sessions/predecessors.ts'
import {
  type Rejection,
  type Session,
  Sessions,
  type SessionsView,
  storedResult
} from './sessions/sessions.ts'
import { type StateLimits, VersionedLimits } from './state-limits.ts'
import { BLOCKED } from './two-phase-commit/dry-run.ts'
import { type Blocked, type Blocker, Transactions } from './two-phase-commit/transactions.ts'

/** Except with `result`, the command did not run and no result is stored. */
export type ApplyResult =
  | { readonly type: 'result'; readonly result: Result }
  | { readonly type: 'rejected'; readonly code: Rejection; readonly applied: Index }
  /** A transaction or pessimistic lock blocks the command. Retry when the blocker has ended. */
  | { readonly type: 'blocked'; readonly by: Blocker }
  /**
   * The log no longer writes the partition, chunks are pending, a barrier is in the way, or two
   * phases are needed. A postponed command needs only another entry.
   */
  | { readonly type: 'skipped'; readonly isPostponed?: true }

export interface StateMachineOptions {
  readonly group: GroupId
  readonly table: Table
  /** Overrides the limits of all versions, for tests. */
  readonly limits?: Partial<StateLimits> | undefined
}

export type FinalResult = Exclude<ApplyResult, { readonly type: 'blocked' | 'skipped' }>

/** A command that may run, and whose result belongs in `session`. */
export interface Admission {
  readonly session: Session
  readonly context: CommandContext
}

/** The starting point of a new group that takes over an existing state. */
interface GroupStart {
  readonly applied: LogPosition
  readonly counter: number
  /** An encoded Raft configuration. */
  readonly configuration: Uint8Array
  /** Only for the system group. */
  readonly map?: ClusterMap
}

const DONE: Result = { type: 'done' }
/**
 * The placeholder that a session stores when the real result is stored under an idempotency key. It
 * looks like an abort, so the client retries with a new `seq` and then gets the real result.
 */
const ANSWERED_BY_IDEMPOTENCY_KEY: Result = { type: 'aborted', why: 'ended' }

/**
 * The replicated state machine of one group. It is deterministic: replicas that applied the same
 * entries have the same state, regardless of flushes, restarts and snapshots.
 *
 * Every command but a SessionEnd, even a rejected one, takes the next value of the group's
 * counter, which becomes the revision of the keys it writes. Each lock grant takes another value as
 * its token.
 */
export class StateMachine {
  readonly #system: boolean
  readonly #table: Table
  readonly #hash: MultisetHash
  readonly #keys: Keys
  readonly #sessions: Sessions
  readonly #idempotencyKeys: IdempotencyKeys
  readonly #cluster: ClusterMapState | undefined
  readonly group: GroupId
  readonly limits: VersionedLimits
  readonly stamps: PartitionStamps
  readonly history: PartitionHistory
  readonly transactions: Transactions
  readonly locks: Locks
  readonly leases: Leases
  readonly backups: Backups
  readonly restores: Restores
  readonly barriers: Barriers
  readonly chunks: ChunkedWrite
  #applied: LogPosition
  #counter: number
  #time: number
  #configuration: Uint8Array
  #configurationIndex: Index
  #role: LogRole
  #copy: LayoutCopy | undefined
  #flushed = true
  #flagsCounters = false
  #separatesReplies = false
  #flushesIntents = false
  readonly #nextNumber = (): number => ++this.#counter

  /** Throws Malformed when the table's cluster map cannot be read. */
  constructor(options: StateMachineOptions, saved: SavedState) {
    const { meta } = saved
    this.group = options.group
    this.#system = options.group === SYSTEM_GROUP
    this.#table = options.table
    this.#hash = saved.dataHash
    this.limits = new VersionedLimits(options.limits)
    const limits = this.limits.ofEntry
    const stamps = new PartitionStamps(meta?.stamp ?? 0, () =>
      Math.min(this.transactions.oldestStamp, this.chunks.pending?.stamp ?? Infinity)
    )
    this.stamps = stamps
    const time = (): number => this.#time
    this.history = new PartitionHistory({ ...options, hash: this.#hash, stamps, time })
    const backupRows = new BackupRows(options.table, this.#hash)
    const entry = { time, copiedPart: () => this.history.copiedPart }
    this.backups = new Backups(options.table, backupRows, entry, limits)
    this.barriers = new Barriers(backupRows, time)
    this.#keys = new Keys(this.backups, this.#hash, this.history, {
      count: meta?.keys ?? 0,
      appliedIndex: meta?.index ?? 0,
      databases: meta?.databases
    })
    const chunkTables = { ...options, hash: this.#hash, keys: this.#keys, stamps }
    this.chunks = new ChunkedWrite(chunkTables, meta?.chunks)
    this.#sessions = new Sessions(limits, saved.sessions, meta?.minKnownApplied ?? 0)
    this.#idempotencyKeys = new IdempotencyKeys(options.table, this.#hash, limits)
    this.#cluster = this.#system ? new ClusterMapState(options.table, this.#hash) : undefined
    this.leases = new Leases({
      keys: this.#keys,
      isHeld: (key) => this.transactions.holderOf(key) !== undefined,
      nextPosition: () => this.nextContext()
    })
    this.locks = new Locks(limits, saved.locks, this.#nextNumber, this.leases)
    const { locks, leases } = this
    const tables = { keys: this.#keys, sessions: this.#sessions, locks, leases }
    const deps = { ...tables, stamps, idempotencyKeys: this.#idempotencyKeys }
    this.transactions = new Transactions(options.group, saved.transactions, {
      ...deps,
      beginMember: (id) => {
        this.history.beginMember(id)
        return this.nextContext()
      }
    })
    this.transactions.hasRounds = meta?.hasRounds ?? false
    this.restores = new Restores(backupRows, {
      ...deps,
      transactions: this.transactions,
      raiseCounter: (counter) => {
        this.#counter = Math.max(this.#counter, counter)
        return this.#counter
      }
    })
    this.#applied = { index: meta?.index ?? 0, term: meta?.term ?? 0 }
    this.#role = meta?.role
    this.#copy = meta?.copy
    this.#counter = meta?.counter ?? 0
    this.#time = meta?.time ?? 0
    this.#configuration = meta?.configuration ?? NO_BYTES
    this.#configurationIndex = meta?.configurationIndex ?? 0
  }

  get applied(): LogPosition {
    return this.#applied
  }

  set listener(listener: ChangeListener | undefined) {
    this.#keys.listener = listener
  }

  set recentWrites(writes: RecentWrites | undefined) {
    this.#keys.recentWrites = writes
  }

  /** The latest value of the group's revision counter. No watch position is higher. */
  get counter(): number {
    return this.#counter
  }

  /** The group time: the highest time of any applied entry. */
  get time(): number {
    return this.#time
  }

  /** The encoded Raft configuration at `applied`; empty until one is set. */
  get configuration(): Uint8Array {
    return this.#configuration
  }

  get configurationIndex(): Index {
    return this.#configurationIndex
  }

  /** As of the last flush, or the last change of log. */
  get role(): LogRole {
    return this.#role
  }

  set role(role: LogRole) {
    this.#role = role
    this.#flushed = false
  }

  /** Includes expired keys that have not been swept yet. */
  get keyCount(): number {
    return this.#keys.count
  }

  get lastCreation(): Index {
    return this.#keys.lastCreation
  }

  get quarantine(): Table['quarantine'] {
    return this.#table.quarantine
  }

  get expiries(): ExpiryIndex {
    return this.#keys.expiries
  }

  get databases(): RedisDatabases {
    return this.#keys.databases
  }

  get pages(): Pages {
    return this.#keys.pages
  }

  get sessions(): SessionsView {
    return this.#sessions
  }

  get idempotencyKeys(): Pick<
    IdempotencyKeys,
    'count' | 'bytes' | 'has' | 'hasAnswer' | 'hasExpired'
  > {
    return this.#idempotencyKeys
  }

  /** Initializes an empty state at the bootstrap snapshot of its group. */
  begin(applied: LogPosition, configuration: Uint8Array): void {
    assert(this.#applied.index === 0 && this.#counter === 0, 'the state is already initialized')
    this.#applied = applied
    this.setConfiguration(configuration, applied.index)
  }

  /**
   * Turns this state into the initial state of a new group. Keys and idempotency keys are kept;
   * locks, leased keys, sessions, transaction records and the history are dropped. All transactions
   * must be resolved, and `applied` and `counter` must exceed every value that the old group may
   * have used.
   */
  restart({ applied, counter, configuration, map }: GroupStart): void {
    assert(
      applied.index > this.#applied.index && counter >= this.#counter,
      'a restart must raise the applied index and must not lower the counter'
    )
    this.transactions.clear()
    this.locks.clear()
    this.history.reset(counter)
    this.#sessions.clear(applied.index)
    this.#role = undefined
    if (map !== undefined) this.#cluster?.put(map)
    this.#applied = applied
    this.#counter = counter
    this.setConfiguration(configuration, applied.index)
  }

  /** Applies the pending chunks without entries. Only for a recovery, before `restart`. */
  completeChunks(): void {
    while (this.chunks.pending) this.chunks.applyNext(this.nextContext())
  }

  /** Applies the configuration entry at `index`; call `skip` afterwards. `bytes` is not copied. */
  setConfiguration(bytes: Uint8Array, index: Index): void {
    this.#configuration = bytes
    this.#configurationIndex = index
    this.#flushed = false
  }

  /** Advances past an empty entry or a configuration entry. */
  skip(index: Index, term: Term): void {
    this.#advance(index, term)
  }

  /** Applies an entry that is not shared, and returns one result per command. Throws Malformed. */
  apply(index: Index, term: Term, bytes: Uint8Array): readonly ApplyResult[] {
    const body = decodeBody(bytes)
    const commands = body.commands.map(decodeCommand)
    this.beginEntry({ index, term }, body, entryStamp(this.stamps.applied, body.stamp))
    const results = commands.map((command) => this.run(command))
    this.endEntry()
    return results
  }

  /** Call before `run` or `admit`, for the commands of one entry. */
  beginEntry({ index, term }: LogPosition, body: EntryBody, stamp: Stamp): void {
    const { time, flagsCounters, separatesReplies, countsDatabases, hasLargeTables } = body
    this.history.beginEntry(body)
    this.limits.select(hasLargeTables)
    this.#separatesReplies = separatesReplies
    this.#flagsCounters = flagsCounters
    this.#flushesIntents = body.flushesIntents
    this.#advance(index, term)
    if (time > this.#time) this.#time = time
    this.stamps.beginEntry(stamp)
    if (countsDatabases && !this.#system) this.databases.begin(this.#counter, this.keyCount > 0)
    this.#sessions.evict(index, this.#time)
    this.#idempotencyKeys.evict(this.#time)
    this.locks.beginEntry(this.#counter)
  }

  endEntry(): void {
    this.locks.endEntry()
    this.stamps.endEntry()
  }

  /** The stored result of a command, if any. Check this before proposing the command. */
  lookup(id: SessionId, seq: number): FinalResult | undefined {
    return this.#storedResult(this.#sessions.find(id), seq)
  }

  /** The size of the session's stored Redis replies after `ackedUpTo`. */
  storedReplyBytes(id: SessionId, ackedUpTo: number): number {
    let bytes = 0
    for (const [seq, result] of this.#sessions.find(id)?.results ?? [])
      if (seq > ackedUpTo && result.type === 'evaluated') bytes += result.replies.length
    return bytes
  }

  /** Reads `key` at the group time. A key held by a prepared transaction does not expire. */
  read(key: Uint8Array): KeyRecord | undefined {
    return this.transactions.read(key, this.#time)
  }

  /** Defined only in the system group. Returns the same object until the map changes. */
  clusterMap(): ClusterMap | undefined {
    return this.#cluster?.map
  }

  /** Sets the bootstrap map, which must be equal on all members, before any entry is applied. */
  seedClusterMap(map: ClusterMap): void {
    assert(
      this.#cluster !== undefined,
      'a partition was asked for the cluster map, which only the system group has'
    )
    assert(
      this.#cluster.map === undefined && this.#counter === 0,
      'the bootstrap map can be set only on an empty state'
    )
    this.#cluster.put(map)
    this.#flushed = false
  }

  /** Writes all in-memory state to the table, which then holds the complete state at `applied`. */
  prepareFlush(copy?: LayoutCopy): void {
    if (this.#flushed && copy?.layout === this.#copy?.layout) return
    this.#copy = copy
    this.#sessions.flush(this.#table)
    this.transactions.flush(this.#table)
    this.locks.flush(this.#table)
    this.history.flush()
    const meta = encodeMeta({
      index: this.#applied.index,
      term: this.#applied.term,
      counter: this.#counter,
      time: this.#time,
      stamp: this.stamps.applied,
      configurationIndex: this.#configurationIndex,
      configuration: this.#configuration,
      keys: this.#keys.count,
      sessions: this.#sessions.count,
      minKnownApplied: this.#sessions.minKnownApplied,
      dataHash: this.#hash.plus(this.transactions.hash()).plus(this.locks.hash()),
      sessionHash: this.#sessions.hash(),
      role: this.#role,
      databases: this.databases.saved,
      chunks: this.chunks.pending,
      hasRounds: this.transactions.hasRounds,
      copy
    })
    this.#table.set(META_KEY, meta)
    this.#flushed = true
  }

  /** A fingerprint for comparing replicas at the same applied index. */
  digest(): string {
    const sessions = `${this.#sessions.hash()}-${this.#sessions.minKnownApplied}`
    const data = this.#hash.plus(this.locks.hash()).plus(this.history.unflushedHash())
    return `${data}-${sessions}-${this.#counter}-${this.#keys.count}`
  }

  get #parts(): Parts {
    const { backups, restores, barriers, history, stamps, locks, leases, transactions } = this
    const keys = this.#keys
    return { backups, restores, barriers, history, stamps, keys, locks, leases, transactions }
  }

  #advance(index: Index, term: Term): void {
    if (index !== this.#applied.index + 1)
      panic(`entry ${index} cannot follow ${this.#applied.index}`)
    if (term < this.#applied.term) panic(`term ${term} cannot follow term ${this.#applied.term}`)
    this.#applied = { index, term }
    this.#flushed = false
  }

  /** Takes the next value of the counter. */
  nextContext(): CommandContext {
    return {
      index: this.#applied.index,
      time: this.#time,
      number: ++this.#counter,
      flagsCounters: this.#flagsCounters,
      nextNumber: this.#nextNumber
    }
  }

  run(command: Command): ApplyResult {
    const { operation } = command
    if (this.chunks.pending && !runsBesideChunks(operation)) return { type: 'skipped' }
    assert(
      !isRoundStep(operation) && operation.type !== 'write-batch',
      'a command for several partitions needs the state of its log'
    )
    this.history.beginCommand(command)
    if (isDecision(operation))
      return { type: 'result', result: runDecision(this, command, operation, this.nextContext()) }
    if (isExpiry(operation))
      return { type: 'result', result: runExpiry(this.#parts, operation, this.nextContext()) }
    const barred = this.barriers.admit(command, this.transactions)
    if (barred === 'waits') return { type: 'skipped' }
    if (barred !== undefined && isEvaluation(operation)) return { type: 'result', result: barred }
    if (isEvaluation(operation)) return this.#runEvaluation(operation, this.nextContext())
    if (operation.type === 'change-log') return { type: 'skipped' }
    if (operation.type === 'history') {
      this.history.run(operation, this.#counter)
      return { type: 'result', result: DONE }
    }
    if (operation.type === 'close-session' || operation.type === 'evict-sessions')
      return this.#endSessions(command.session, operation)
    const admission = this.admit(command)
    if ('type' in admission) return admission
    const result = barred ?? this.#executeOnce(command, operation, admission)
    if ('by' in result) return { type: 'blocked', by: result.by }
    if (command.once && result.type === 'not-run') return this.#rejected('overloaded')
    // Store only final results. A retry of an undecided transaction is recognized by its prepared
    // state instead.
    if (result.type !== 'prepared' && result.type !== 'pending')
      this.storeResult(admission, command.seq, result)
    return { type: 'result', result }
  }

  rejectionOfBatch(command: Command, time: number): FinalResult | undefined {
    const code = this.#sessions.rejectionOfBatch(command, this.#applied.index, time)
    return code && this.#rejected(code)
  }

  /**
   * Lets `run` apply a batch that has this partition as its anchor, and stores the result. The
   * leader has admitted the batch, so neither pending chunks nor the table of sessions refuse it.
   */
  anchorBatch(command: Command, run: () => Result): FinalResult {
    const before = this.lookup(command.session, command.seq)
    if (before !== undefined) return before
    const session = this.#sessions.admitBatch(command, this.nextContext())
    const result = run()
    this.#sessions.storeResult(session, command.seq, result)
    return { type: 'result', result }
  }

  /** Runs one write of the batch `command`. Returns undefined if anything is in its way. */
  runBatched(command: Command, write: BatchedWrite): BatchedResult | undefined {
    const { barriers, transactions } = this
    const { operation } = write
    if (barriers.admit(command, transactions, workOf(write)) !== undefined) return undefined
    if (transactions.holdsAny && transactions.blockerOf(operation.key)) return undefined
    this.history.beginCommand(command)
    return { applied: this.#applied.index, result: this.#keys.apply(operation, this.nextContext()) }
  }

  /** Admits a command to its session, unless it is a duplicate or is rejected. */
  admit(command: Omit<Command, 'operation'>): Admission | FinalResult {
    const context = this.nextContext()
    const known = this.#sessions.find(command.session)
    const before = this.#storedResult(known, command.seq)
    if (before !== undefined) {
      probe('state: the log contains a duplicate command')
      if (known !== undefined && before.type === 'result') this.#sessions.touch(known, context)
      return before
    }
    const session = this.#sessions.admit(known, command, context, !this.#separatesReplies)
    return typeof session === 'string' ? this.#rejected(session) : { session, context }
  }

  storeResult({ session }: Admission, seq: number, result: Result): void {
    const stored = result.type === 'known' ? ANSWERED_BY_IDEMPOTENCY_KEY : result
    this.#sessions.storeResult(session, seq, stored)
  }

  /** Idempotent. It takes no revision, so that short-lived clients leave no gaps between them. */
  #endSessions(sender: SessionId, operation: SessionEnd): FinalResult {
    if (operation.type === 'close-session') this.#sessions.close(sender)
    else this.#sessions.evictListed(operation)
    return { type: 'result', result: DONE }
  }

  #runEvaluation(operation: EvaluationOperation, context: CommandContext): FinalResult {
    if (this.#system) return { type: 'result', result: NOT_A_PARTITION }
    const { transactions, chunks } = this
    const tables = { keys: this.#keys, sessions: this.#sessions, transactions, chunks }
    const separatesReplies = this.#separatesReplies
    const result = runEvaluation({ ...tables, separatesReplies }, operation, context)
    return typeof result === 'string' ? this.#rejected(result) : { type: 'result', result }
  }

  #storedResult(session: Session | undefined, seq: number): FinalResult | undefined {
    const before = session === undefined ? undefined : storedResult(session, seq)
    if (before === undefined) return undefined
    return before === 'stale_request' ? this.#rejected(before) : { type: 'result', result: before }
  }

  #executeOnce(command: Command, operation: SessionOperation, at: Admission): Result | Blocked {
    if (command.once === undefined) return this.#execute(command, operation, at)
    const run = (): Result | Blocked => this.#execute(command, operation, at)
    return this.#idempotencyKeys.runOnce(command.once, at.context.time, run, (earlier) =>
      operation.type === 'acquire'
        ? this.locks.takeOver(operation, earlier, at.context)
        : earlier.type !== 'refused'
    )
  }

  #execute(
    command: Command,
    operation: SessionOperation,
    { session, context }: Admission
  ): Result | Blocked {
    // A step that is repeated must not abort a transaction that has already passed this check.
    const isEarly = isOutOfOrder(command, this.group, session)
    if (isEarly && !(this.transactions.part(command) ?? this.transactions.record(command)))
      return BLOCKED
    if (isDataOperation(operation))
      return this.#writeUnlessBlocked(operation.key, () => this.#keys.apply(operation, context))
    switch (operation.type) {
      case 'claim':
        if (this.#system) return NOT_A_PARTITION
        return this.#idempotencyKeys.claim(operation.idempotency, context.time, operation.anchor)
      case 'once': {
        const run = (): KeyResult => this.#keys.apply(operation.operation, context)
        const apply = () => this.#idempotencyKeys.runOnce(operation.idempotency, context.time, run)
        return this.#writeUnlessBlocked(operation.operation.key, apply)
      }
      case 'clear':
        return this.#system ? NOT_A_PARTITION : this.#clear(operation)
      case 'flush-sections':
        this.#keys.recentWrites?.raiseFloor(this.stamps.applied)
        this.databases.flush(
          operation.sections,
          context.number,
          (span) => this.#flushesIntents && this.transactions.writerIn([span]) !== undefined
        )
        return DONE
      case 'barrier':
        return this.#system ? NOT_A_PARTITION : this.barriers.run(operation, this.transactions)
      case 'tick':
        return DONE
      case 'register-node':
      case 'change-cluster':
        return this.#cluster?.run(operation, context.time) ?? NOT_SYSTEM
      case 'transact':
      case 'create':
      case 'prepare':
      case 'decide':
      case 'decline':
        return runTransaction(this, command, operation, context)
      case 'acquire':
      case 'renew':
      case 'release':
      case 'leave':
        return this.#system ? NOT_A_PARTITION : runLock(this, operation, context)
      default:
        return this.#system ? NOT_A_PARTITION : runBackup(this.#parts, operation, context)
    }
  }

  /** Ends before a key that a transaction holds, or waits if that is the first. */
  #clear({ listed }: ClearStep): Result | Blocked {
    const { transactions } = this
    let deleted = 0
    let next = listed?.next
    for (const key of listed?.keys ?? []) {
      const by = transactions.holdsAny ? transactions.blockerOf(key) : undefined
      if (by !== undefined) {
        if (key === listed?.keys[0]) return { by }
        next = key
        break
      }
      if (this.#keys.apply({ type: 'delete', key }, this.nextContext()).type === 'deleted')
        deleted++
    }
    // The session keeps the result, which must not keep the whole entry in memory.
    return { type: 'cleared', deleted, next: next && new Uint8Array(next) }
  }

  #writeUnlessBlocked(key: Uint8Array, run: () => Result): Result | Blocked {
    if (this.#system) return NOT_A_PARTITION
    const by = this.transactions.holdsAny ? this.transactions.blockerOf(key) : undefined
    return by === undefined ? run() : { by }
  }

  #rejected(code: Rejection): FinalResult {
    return { type: 'rejected', code, applied: this.#applied.index }
  }
}
