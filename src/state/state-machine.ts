import { assert, unreachable } from '../platform/assert.ts'
import { probe } from '../platform/code-probe.ts'
import type { ClusterMap } from '../protocol/cluster-map.ts'
import {
  type Command,
  type DecisionType,
  decodeCommand,
  isDecisionType,
  type Operation
} from '../protocol/command.ts'
import { type GroupId, type SessionId, SYSTEM_GROUP } from '../protocol/ids.ts'
import type { LockOperation } from '../protocol/lock.ts'
import type { KeyResult, Result } from '../protocol/result.ts'
import type { TransactionOperation } from '../protocol/transaction.ts'
import type { Index, Term } from '../raft/types.ts'
import { ClusterMapState } from './cluster.ts'
import { IDEMPOTENCY_LIMITS, IdempotencyKeys, type IdempotencyLimits } from './idempotency-keys.ts'
import {
  type ChangeListener,
  type CommandContext,
  type CommandPosition,
  type ExpiryIndex,
  type KeyRecord,
  Keys
} from './keys.ts'
import { LOCK_LIMITS, type LockLimits, Locks } from './locks.ts'
import { decodeBody } from './log-entry.ts'
import { encodeMeta, type SavedState } from './meta.ts'
import type { MultisetHash } from './multiset-hash.ts'
import { META_KEY } from './row-keys.ts'
import type { Table } from './rows.ts'
import {
  type Rejection,
  SESSION_LIMITS,
  type Session,
  type SessionLimits,
  Sessions,
  storedResult
} from './sessions.ts'
import { type Blocked, type Blocker, Transactions } from './transactions.ts'

/**
 * What became of one command. `rejected`, `blocked`: this copy did not run and nothing of it is
 * kept.
 */
export type ApplyResult =
  | { readonly type: 'result'; readonly result: Result }
  | { readonly type: 'rejected'; readonly code: Rejection; readonly applied: Index }
  /** What it is about is held by somebody: the same again once it is not. */
  | { readonly type: 'blocked'; readonly by: Blocker }

export interface StateMachineOptions {
  readonly group: GroupId
  readonly table: Table
  /** Where they are others than the usual ones. */
  readonly limits?: Partial<StateLimits> | undefined
}

/** The answer of a command that ran, or never will. */
export type FinalResult = Exclude<ApplyResult, { readonly type: 'blocked' }>

type DecisionOperation = Extract<TransactionOperation, { readonly type: DecisionType }>

/** Those that are a client's, and happen once by the session table. */
type SessionOperation = Exclude<Operation, DecisionOperation | ExpiryOperation>

function isDecision(operation: Operation): operation is DecisionOperation {
  return isDecisionType(operation.type)
}

/** Where the log stands that a state is the sum of. */
export interface AppliedEntry {
  readonly index: Index
  readonly term: Term
}

/** Where a group begins that takes over the state of another one. */
export interface GroupStart {
  readonly applied: AppliedEntry
  readonly counter: number
  /** As the driver encodes it. */
  readonly configuration: Uint8Array
  /** Of the system group. */
  readonly map?: ClusterMap
}

const wrongGroup = (why: string): Result => ({ type: 'refused', reason: `wrong_group: ${why}` })
const NOT_A_PARTITION = wrongGroup('the system group holds no keys')
const NOT_SYSTEM = wrongGroup('only the system group knows the nodes')
const NOT_SINGLE_GROUP = wrongGroup('a transaction of other groups, or of several')
const DONE: Result = { type: 'done' }
/** Under this number nothing was run, and nothing will be: a copy asks again under another. */
const ANSWERED_BY_IDEMPOTENCY_KEY: Result = { type: 'aborted', why: 'ended' }
const NO_BYTES = new Uint8Array(0)

/**
 * One replica's state: what the entries of its group mean. It depends on nothing but them, in their
 * order: replicas that applied the same entries hold the same state, whatever flushes, restarts
 * and snapshots came between.
 *
 * Every command takes the next number of the counter, whatever becomes of it; that number is the
 * revision of the key it writes. Each grant of a lock draws another one, its token.
 */
export class StateMachine {
  readonly #system: boolean
  readonly #table: Table
  readonly #hash: MultisetHash
  readonly #keys: Keys
  readonly #sessions: Sessions
  readonly #idempotencyKeys: IdempotencyKeys
  readonly #cluster: ClusterMapState | undefined
  readonly #group: GroupId
  readonly transactions: Transactions
  readonly locks: Locks
  #applied: AppliedEntry
  #counter: number
  #time: number
  #configuration: Uint8Array
  #configurationIndex: Index
  #flushed = true
  /** Of the entry that is being applied. */
  #flagsCounters = false
  readonly #nextNumber = (): number => ++this.#counter

  /** Throws Malformed when the table's cluster map cannot be read. */
  constructor(options: StateMachineOptions, saved: SavedState) {
    const { meta } = saved
    this.#group = options.group
    this.#system = options.group === SYSTEM_GROUP
    this.#table = options.table
    this.#hash = saved.dataHash
    this.#keys = new Keys(options.table, this.#hash, {
      count: meta?.keys ?? 0,
      appliedIndex: meta?.index ?? 0
    })
    const limits = { ...STATE_LIMITS, ...options.limits }
    this.#sessions = new Sessions(limits, saved.sessions, meta?.minKnownApplied ?? 0)
    this.#idempotencyKeys = new IdempotencyKeys(options.table, this.#hash, limits)
    this.#cluster = this.#system ? new ClusterMapState(options.table, this.#hash) : undefined
    this.locks = new Locks(limits, saved.locks, this.#nextNumber)
    const tables = {
      keys: this.#keys,
      sessions: this.#sessions,
      idempotencyKeys: this.#idempotencyKeys
    }
    const deps = { ...tables, locks: this.locks }
    this.transactions = new Transactions(options.group, saved.transactions, deps)
    this.#applied = { index: meta?.index ?? 0, term: meta?.term ?? 0 }
    this.#counter = meta?.counter ?? 0
    this.#time = meta?.time ?? 0
    this.#configuration = meta?.configuration ?? NO_BYTES
    this.#configurationIndex = meta?.configurationIndex ?? 0
  }

  get applied(): AppliedEntry {
    return this.#applied
  }

  /** Tells each change of a key from now on; undefined: to nobody. */
  set listener(listener: ChangeListener | undefined) {
    this.#keys.listener = listener
  }

  /** The number that was taken last; no position of a change is above it. */
  get counter(): number {
    return this.#counter
  }

  /** The latest entry time; never goes back. */
  get time(): number {
    return this.#time
  }

  /** The configuration in force at `applied`, as the driver encoded it; empty before the first. */
  get configuration(): Uint8Array {
    return this.#configuration
  }

  get configurationIndex(): Index {
    return this.#configurationIndex
  }

  /** Key records held, expired ones not yet swept included. */
  get keyCount(): number {
    return this.#keys.count
  }

  /** Keys that have a ttl. */
  get expiries(): ExpiryIndex {
    return this.#keys.expiries
  }

  /** Only to ask. */
  get sessions(): Pick<Sessions, 'isNearlyFull' | 'count' | 'admitsClient' | 'activeCount'> {
    return this.#sessions
  }

  /** Idempotency keys held. */
  get idempotencyKeyCount(): number {
    return this.#idempotencyKeys.count
  }

  /** Starts an empty state at the initial mark of its group. Requires: nothing applied yet. */
  begin(applied: AppliedEntry, configuration: Uint8Array): void {
    assert(this.#applied.index === 0 && this.#counter === 0, 'the state has begun already')
    this.#applied = applied
    this.setConfiguration(configuration, applied.index)
  }

  /**
   * Makes this state the first one of a new group, which has its keys and idempotency keys. Locks,
   * sessions and transactions of the old one end. Requires: all its transactions are resolved, and
   * the numbers of `start` are above all that the old group can have given out.
   */
  restart({ applied, counter, configuration, map }: GroupStart): void {
    assert(
      applied.index > this.#applied.index && counter >= this.#counter,
      'a start that goes back'
    )
    this.transactions.clear()
    this.locks.clear()
    this.#sessions.clear(applied.index)
    if (map !== undefined) this.#cluster?.put(map)
    this.#applied = applied
    this.#counter = counter
    this.setConfiguration(configuration, applied.index)
  }

  /** The configuration entry at `index` is being applied; `skip` follows. Keeps `bytes`. */
  setConfiguration(bytes: Uint8Array, index: Index): void {
    this.#configuration = bytes
    this.#configurationIndex = index
    this.#flushed = false
  }

  /** An entry without commands of its own: empty, or a configuration. */
  skip(index: Index, term: Term): void {
    this.#advance(index, term)
  }

  /**
   * Applies a command entry; one answer per command, in order. Throws Malformed at an entry this
   * version cannot read: the replica must stop then, for going on would make it differ. So whoever
   * proposes reads each command first, and new kinds wait for `clusterVersion`.
   */
  apply(index: Index, term: Term, body: Uint8Array): readonly ApplyResult[] {
    const { time, commands, flagsCounters } = decodeBody(body)
    this.#flagsCounters = flagsCounters
    const decoded = commands.map(decodeCommand)
    this.#advance(index, term)
    if (time > this.#time) this.#time = time
    this.#sessions.evict(index, this.#time)
    this.#idempotencyKeys.evict(this.#time)
    return this.locks.duringEntry(this.#counter, () => decoded.map((command) => this.#run(command)))
  }

  /** The answer this command has already, if any: ask before proposing it. */
  lookup(id: SessionId, seq: number): FinalResult | undefined {
    return this.#storedResult(this.#sessions.find(id), seq)
  }

  /**
   * The key at `time`, the state's own: one that expires later than that is still there, and so is
   * one that a transaction holds.
   */
  read(key: Uint8Array): KeyRecord | undefined {
    return this.transactions.read(key, this.#time)
  }

  /** See Keys. */
  absentSince(key: Uint8Array): Index {
    return this.#keys.absentSince(key)
  }

  /** System group only; the same object until the map changes. Undefined before the first. */
  clusterMap(): ClusterMap | undefined {
    return this.#cluster?.map
  }

  /** Requires: the system group, before any entry; the same map on all initial members. */
  seedClusterMap(map: ClusterMap): void {
    assert(this.#cluster !== undefined, 'only the system group has a cluster map')
    assert(this.#cluster.map === undefined && this.#counter === 0, 'the map is seeded already')
    this.#cluster.put(map)
    this.#flushed = false
  }

  /** Puts into the table whatever is not there yet: all of the state at `applied` is then in it. */
  prepareFlush(): void {
    if (this.#flushed) return
    this.#sessions.flush(this.#table)
    this.transactions.flush(this.#table)
    this.locks.flush(this.#table)
    const meta = encodeMeta({
      index: this.#applied.index,
      term: this.#applied.term,
      counter: this.#counter,
      time: this.#time,
      configurationIndex: this.#configurationIndex,
      configuration: this.#configuration,
      keys: this.#keys.count,
      sessions: this.#sessions.count,
      minKnownApplied: this.#sessions.minKnownApplied,
      dataHash: this.#hash.plus(this.transactions.hash()).plus(this.locks.hash()),
      sessionHash: this.#sessions.hash()
    })
    this.#table.set(META_KEY, meta)
    this.#flushed = true
  }

  /**
   * Equal on all replicas at the same applied index; different, almost surely, if a bit differs.
   */
  digest(): string {
    const sessions = `${this.#sessions.hash()}-${this.#sessions.minKnownApplied}`
    const data = this.#hash.plus(this.locks.hash())
    return `${data}-${sessions}-${this.#counter}-${this.#keys.count}`
  }

  #advance(index: Index, term: Term): void {
    assert(index === this.#applied.index + 1, `entry ${index} after ${this.#applied.index}`)
    assert(term >= this.#applied.term, `term ${term} after ${this.#applied.term}`)
    this.#applied = { index, term }
    this.#flushed = false
  }

  #run(command: Command): ApplyResult {
    const { index } = this.#applied
    const context = {
      index,
      time: this.#time,
      number: ++this.#counter,
      flagsCounters: this.#flagsCounters,
      nextNumber: this.#nextNumber
    }
    const { operation } = command
    if (isDecision(operation)) {
      return { type: 'result', result: this.#decide(command, operation, context) }
    }
    if (isExpiry(operation)) {
      const { locks, transactions } = this
      const parts = { keys: this.#keys, locks, transactions }
      return { type: 'result', result: runExpiry(parts, operation, context) }
    }
    const session = this.#sessions.find(command.session)
    const before = this.#storedResult(session, command.seq)
    if (before !== undefined) {
      probe('state: a command stands in the log twice')
      if (session !== undefined && before.type === 'result') this.#sessions.touch(session, context)
      return before
    }
    const admitted = this.#sessions.admit(session, command, context)
    if (typeof admitted === 'string') return this.#rejected(admitted)
    const result = this.#execute(command, operation, context)
    if ('by' in result) return { type: 'blocked', by: result.by }
    // Of a transaction that is not decided there is nothing to keep: its part is there.
    if (result.type !== 'prepared' && result.type !== 'pending') {
      this.#sessions.storeResult(
        admitted,
        command.seq,
        result.type === 'known' ? ANSWERED_BY_IDEMPOTENCY_KEY : result
      )
    }
    return { type: 'result', result }
  }

  #storedResult(session: Session | undefined, seq: number): FinalResult | undefined {
    const before = session === undefined ? undefined : storedResult(session, seq)
    if (before === undefined) return undefined
    return before === 'stale_request' ? this.#rejected(before) : { type: 'result', result: before }
  }

  /** These name a transaction, and are the same whoever sends them: no session is asked. */
  #decide(id: Command, operation: DecisionOperation, context: CommandContext): Result {
    if (this.#system) return NOT_A_PARTITION
    switch (operation.type) {
      case 'commit':
        return this.transactions.commit(id, operation, context)
      case 'abort':
        return this.transactions.abort(id, operation, context)
      case 'resolve':
        return this.transactions.resolve(id, operation.committed, context)
      case 'forget':
        return this.transactions.forget(operation.transactions)
      default:
        return unreachable(operation)
    }
  }

  #execute(
    { session, seq, knownApplied }: Command,
    operation: SessionOperation,
    context: CommandContext
  ): Result | Blocked {
    switch (operation.type) {
      case 'put':
      case 'delete':
      case 'increment':
      case 'touch':
        return this.#writeUnlessBlocked(operation.key, () => this.#keys.apply(operation, context))
      case 'claim':
        return this.#system
          ? NOT_A_PARTITION
          : this.#idempotencyKeys.claim(operation.idempotency, context.time)
      case 'once': {
        const run = (): KeyResult => this.#keys.apply(operation.operation, context)
        const { idempotency } = operation
        return this.#writeUnlessBlocked(operation.operation.key, () => {
          return this.#idempotencyKeys.runOnce(idempotency, context.time, run)
        })
      }
      case 'tick':
        return DONE
      case 'register-node':
      case 'change-cluster':
        return this.#cluster?.run(operation) ?? NOT_SYSTEM
      case 'transact': {
        const [part, ...others] = operation.parts
        if (part?.group !== this.#group || others.length > 0) return NOT_SINGLE_GROUP
        const { idempotent } = operation
        const work = { work: part, ...(idempotent === undefined ? {} : { idempotent }) }
        return this.transactions.transact({ session, seq }, work, context)
      }
      case 'create': {
        const at = { term: this.#applied.term, knownApplied, context }
        return this.#system
          ? NOT_A_PARTITION
          : this.transactions.create({ session, seq }, operation, at)
      }
      case 'prepare': {
        const { anchor, anchorKnownApplied, work } = operation
        if (this.#system) return NOT_A_PARTITION
        return this.transactions.prepare(
          { session, seq, anchor, knownApplied: anchorKnownApplied },
          work,
          context
        )
      }
      case 'acquire':
      case 'renew':
      case 'release':
      case 'leave':
        return this.#system ? NOT_A_PARTITION : runLock(this, operation, context)
      default:
        return unreachable(operation)
    }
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

/** Part of what commands mean: equal on all replicas of a group, for ever. */
export type StateLimits = SessionLimits & IdempotencyLimits & LockLimits

export const STATE_LIMITS: StateLimits = {
  ...SESSION_LIMITS,
  ...IDEMPOTENCY_LIMITS,
  ...LOCK_LIMITS
}

/** What a leader proposes by itself: without a session, as doing it again changes nothing. */
export type ExpiryOperation = Extract<Operation, { readonly type: 'expire' | 'sweep' }>

export function isExpiry(operation: Operation): operation is ExpiryOperation {
  return operation.type === 'expire' || operation.type === 'sweep'
}

interface Parts {
  readonly keys: Keys
  readonly locks: Locks
  readonly transactions: Transactions
}

export function runExpiry(
  parts: Parts,
  operation: ExpiryOperation,
  context: CommandPosition
): Result {
  if (operation.type === 'expire') return expireLocks(parts, operation, context)
  sweepKeys(parts, operation.keys, context)
  return DONE
}

/**
 * Ends the keys whose ttl is over at the time of the entry, and no others. What a prepared
 * transaction holds is what it was when it was prepared: that is looked at again later.
 */
function sweepKeys(
  { keys, transactions }: Parts,
  swept: readonly Uint8Array[],
  context: CommandPosition
): void {
  for (const key of swept) {
    if (transactions.holderOf(key) === undefined) keys.expire(key, context)
    else {
      probe('state: a key cannot expire while a transaction holds it')
      keys.expiries.schedule(context.time)
    }
  }
}

/** Those that somebody asks for: they happen once, by the session table. */
export type ClientLockOperation = Exclude<LockOperation, { readonly type: 'expire' }>

/** A lock that a prepared transaction relies on stays with its holder: who releases it waits. */
export function runLock(
  { locks, transactions }: { readonly locks: Locks; readonly transactions: Transactions },
  operation: ClientLockOperation,
  context: CommandPosition
): Result | Blocked {
  switch (operation.type) {
    case 'acquire':
      return locks.acquire(operation, context)
    case 'renew':
      return locks.renew(operation.entries)
    case 'release': {
      const by = transactions.blockerOfLock(operation)
      return by === undefined ? locks.release(operation, operation.token, context) : { by }
    }
    case 'leave':
      return locks.leave(operation, operation.ticket, context)
    default:
      return unreachable(operation)
  }
}

/** The same for what the leader found to be over: the lock is looked at again later. */
export function expireLocks(
  { locks, transactions }: { readonly locks: Locks; readonly transactions: Transactions },
  operation: Extract<LockOperation, { readonly type: 'expire' }>,
  context: CommandPosition
): Result {
  for (const entry of operation.entries) {
    if (transactions.blockerOfLock(entry) === undefined) locks.expire(entry, context)
    else probe('state: a lock cannot expire while a transaction relies on it')
  }
  return DONE
}
