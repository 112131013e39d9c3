import { assert, unreachable } from '../platform/assert.ts'
import { sometimes } from '../platform/code-probe.ts'
import { equalBytes } from '../protocol/bytes.ts'
import type { Keyed } from '../protocol/idempotency.ts'
import type { GroupId } from '../protocol/ids.ts'
import type { DataOperation } from '../protocol/key-operation.ts'
import type { LockName } from '../protocol/lock.ts'
import type { AbortReason, KeyResult, KnownResult, Result, Vote } from '../protocol/result.ts'
import type { KeySpan } from '../protocol/scan.ts'
import type {
  AnchoredTransaction,
  Check,
  KeyCheck,
  LockCheck,
  TransactionId,
  Work
} from '../protocol/transaction.ts'
import type { OnceName, Repeats } from './idempotency-keys.ts'
import { type HeldKey, type Hold, type Intent, Prepared, type PreparedPart } from './intents.ts'
import { alive, change, type KeyRecord, type Keys, type Running, type Use } from './keys.ts'
import type { Guarded, Locks } from './locks.ts'
import { Multiset } from './multiset-hash.ts'
import { keyText, lockText, nameOf } from './row-keys.ts'
import type { Row, Table } from './rows.ts'
import type { Sessions } from './sessions.ts'
import { Records, type TransactionRecord } from './transaction-records.ts'

/** What work would do here: nothing of it is done yet. */
interface Done {
  readonly results: readonly KeyResult[]
  readonly holds: readonly Hold[]
}

/** What a transaction does here; `keyed`: under an idempotency key, whose group this is. */
interface KeyedWork {
  readonly work: Work
  readonly keyed?: Keyed
}

/** What is in the way of a command, for the time being. */
export type Blocker = AnchoredTransaction | Guarded

/** Another transaction holds a key of it, or somebody its guard. */
export interface Blocked {
  readonly by: Blocker
}

/** What a decision leaves to say to those who hear it for the second time, or come late. */
const COMMITTED: Result = { type: 'ended', committed: true }
const ABORTED: Result = { type: 'ended', committed: false }
const GONE: Result = { type: 'gone' }
const PENDING: Result = { type: 'pending' }
/** Part of what a command means: the same on all replicas of a group, for ever. */
const RECORDS_MAX = 10_000
const PARTS_MAX = 10_000
const BLOCKED: Result = { type: 'aborted', why: 'blocked' }
const CROWDED: Result = { type: 'aborted', why: 'overloaded' }
const NO_ROOM: Result = { type: 'refused', reason: 'overloaded: the table of sessions is full' }

/**
 * What transactions over several groups leave in one of them (docs/transactions.md). All of it is
 * replicated state. The memos of what became of them are results in the session table.
 */
export class Transactions {
  readonly #group: GroupId
  readonly #keys: Keys
  readonly #sessions: Sessions
  readonly #locks: Locks
  readonly #prepared: Prepared
  readonly #records: Records
  readonly #keyed: KeyedTransactions

  /** Throws Malformed unless `rows`, all those of transactions, fit together. */
  constructor(
    group: GroupId,
    rows: readonly Row[],
    beside: {
      readonly keys: Keys
      readonly sessions: Sessions
      readonly locks: Locks
      readonly repeats: Repeats
    }
  ) {
    this.#group = group
    this.#keys = beside.keys
    this.#sessions = beside.sessions
    this.#locks = beside.locks
    const { records, others } = Records.split(rows)
    this.#records = new Records(records)
    this.#prepared = new Prepared(others)
    this.#keyed = new KeyedTransactions(beside.repeats, this.#records.all())
    for (const { id } of this.#records.all()) this.#sessions.hold(id.session)
    for (const { ref } of this.#prepared.all()) this.#sessions.hold(ref.session)
  }

  /** Parts that are prepared and not decided, and records that are not forgotten. */
  get counts(): { readonly parts: number; readonly records: number } {
    return { parts: this.#prepared.count, records: this.#records.count }
  }

  /** Whether any key is held or guarded: else nobody is in anybody's way. */
  get holdsAny(): boolean {
    return this.#prepared.count > 0 || this.#locks.hasGuards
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

  /** The key at `time`; while a part holds it, at the time of that. */
  read(key: Uint8Array, time: number): KeyRecord | undefined {
    return this.#keys.read(key, this.#prepared.holderOf(key)?.time ?? time)
  }

  /** See Prepared. */
  heldIn(span: KeySpan): readonly HeldKey[] {
    return this.#prepared.heldIn(span)
  }

  /** The transaction that must be decided before `key` may expire. */
  holderOf(key: Uint8Array): AnchoredTransaction | undefined {
    return this.#prepared.holderOf(key)?.ref
  }

  intentOn(key: Uint8Array): Intent | undefined {
    return this.#prepared.intentOn(key)
  }

  /** What must be over before `key` may be changed. */
  blockerOf(key: Uint8Array): Blocker | undefined {
    return this.#prepared.blockerOf(key, 'write')?.ref ?? this.#locks.guardOf(key)
  }

  /** The same for all of `work`, but for guards: they refuse a transaction, which may take them. */
  blockerOfWork({ checks, writes }: Work): AnchoredTransaction | undefined {
    const relied = checks.filter(isOfKey)
    return (this.#blocker(relied, 'read') ?? this.#blocker(writes, 'write'))?.ref
  }

  /** The transaction that must be decided before this lock may go to somebody else. */
  keeperOfLock(lock: LockName): AnchoredTransaction | undefined {
    return this.#prepared.keeperOf(lock)?.ref
  }

  /** All of a transaction in one step; undefined results in nothing: another one is in the way. */
  transact(id: TransactionId, { work, keyed }: KeyedWork, use: Running): Result | Blocked {
    const before = keyed === undefined ? undefined : this.#enter(keyed, use)
    if (before !== undefined) return before
    const done = this.#try(work, use)
    if (typeof done === 'string') return { type: 'aborted', why: done }
    if ('by' in done) return done
    const vote = this.#vote(done, use)
    this.#settle({ ...done, time: use.time, vote }, use)
    const votes = [vote]
    if (keyed !== undefined) this.#keyed.settle({ session: id.session, seq: id.seq }, keyed, votes)
    return { type: 'transacted', votes }
  }

  /** The part at the anchor, with the record of a coordinator of `term`. */
  create(
    id: TransactionId,
    { work, others, keyed }: KeyedWork & { readonly others: readonly GroupId[] },
    at: { readonly term: number; readonly basis: number; readonly use: Running }
  ): Result {
    const known = this.#records.get(id)
    if (known !== undefined) {
      const mine = known.state === 'pending' && known.term === at.term
      const part = this.#prepared.get(id)
      sometimes('state: a transaction is created twice')
      return mine && part !== undefined ? { type: 'prepared', vote: part.vote } : this.#decision(id)
    }
    if (this.#records.count >= RECORDS_MAX) return CROWDED
    const before = keyed === undefined ? undefined : this.#enter(keyed, at.use)
    if (before !== undefined) return 'by' in before ? BLOCKED : before
    const { session, seq } = id
    const ref = { session, seq, anchor: this.#group, basis: at.basis }
    const result = this.#place(ref, work, at.use)
    if (result.type !== 'prepared') return result
    const { term, use } = at
    this.#sessions.hold(id.session)
    const record = { id: { session, seq }, name: nameOf(id), term, others, time: use.time } as const
    const once = keyed === undefined ? {} : { keyed: this.#keyed.begin(record.id, keyed) }
    this.#records.set({ ...record, ...once, state: 'pending' })
    return result
  }

  /** The part of another participant than the anchor. */
  prepare(ref: AnchoredTransaction, work: Work, use: Running): Result {
    const part = this.#prepared.get(ref)
    if (part === undefined) return this.#place(ref, work, use)
    sometimes('state: a part is prepared twice')
    return { type: 'prepared', vote: part.vote }
  }

  /** See the command of that name. What it returns is kept for the client, too. */
  commit(
    id: TransactionId,
    { term, votes }: { readonly term: number; readonly votes: readonly Vote[] },
    use: Use
  ): Result {
    const record = this.#records.get(id)
    const part = this.#prepared.get(id)
    if (record?.state !== 'pending' || record.term !== term || part === undefined) {
      sometimes('state: a commit comes after the decision')
      return this.#decision(id)
    }
    this.#records.set({ ...record, state: 'committed' })
    this.#end(part, true, use)
    const result = { type: 'transacted', votes: [part.vote, ...votes] } as const
    this.#keyed.commit(record, result.votes)
    this.#sessions.remember(id, result, use)
    return result
  }

  /** Aborts what is pending, or was never heard of; says what became of it. */
  abort(
    id: TransactionId,
    { why, basis }: { readonly why: AbortReason; readonly basis: number },
    use: Use
  ): Result {
    const record = this.#records.get(id)
    if (record?.state === 'pending') {
      this.#records.set({ ...record, state: 'aborted' })
      this.#keyed.abort(record)
      const part = this.#prepared.get(id)
      if (part !== undefined) this.#end(part, false, use)
      this.#sessions.remember(id, { type: 'aborted', why }, use)
      return ABORTED
    }
    const decision = this.#decision(id)
    if (decision !== GONE || this.#sessions.isAcknowledged(id)) return decision
    // It may have been here, and committed, in a session that had to go since.
    if (this.#sessions.isForgotten(id, { basis, index: use.index })) return decision
    // A tombstone: its CREATE may still come.
    sometimes('state: a transaction is aborted before it is known')
    return this.#sessions.remember(id, { type: 'aborted', why }, use) ? ABORTED : NO_ROOM
  }

  /** The decision reaches a participant, for the first time or again. */
  resolve(id: TransactionId, committed: boolean, use: Use): Result {
    const part = this.#prepared.get(id)
    if (part !== undefined) this.#end(part, committed, use)
    else sometimes('state: a decision finds nothing prepared')
    const decision = committed ? COMMITTED : ABORTED
    // Without room nobody can prepare under an unknown session either.
    this.#sessions.remember(id, decision, use)
    return decision
  }

  /** Drops records that are decided and resolved everywhere. */
  forget(transactions: readonly TransactionId[]): Result {
    for (const id of transactions) {
      const record = this.#records.get(id)
      if (record === undefined || record.state === 'pending') continue
      this.#records.remove(record)
      this.#sessions.release(id.session)
    }
    return { type: 'done' }
  }

  /** Drops all records. Requires: none is pending, and no part is prepared. */
  clear(): void {
    assert(this.#prepared.count === 0, 'a part of a transaction is not resolved')
    for (const record of [...this.#records.all()]) {
      assert(record.state !== 'pending', 'a transaction is not decided')
      this.#records.remove(record)
      this.#sessions.release(record.id.session)
    }
  }

  /** Brings the table up to date. */
  flush(table: Table): void {
    this.#prepared.flush(table)
    this.#records.flush(table)
  }

  /** The sum over all rows of transactions. */
  hash(): Multiset {
    const hash = new Multiset()
    this.#prepared.addTo(hash)
    this.#records.addTo(hash)
    return hash
  }

  /** What became of it, as far as is known here; only of its anchor. */
  outcome(id: TransactionId): Result {
    const decision = this.#decision(id)
    if (decision.type === 'transacted') return COMMITTED
    return decision.type === 'aborted' || decision.type === 'not-run' ? ABORTED : decision
  }

  /** Takes the idempotency key, or tells what there is to answer, or to wait for. */
  #enter(keyed: Keyed, { time }: Use): Result | Blocked | undefined {
    const told = this.#keyed.enter(keyed, time)
    if (told === undefined || 'type' in told) return told
    const part = this.#prepared.get(told)
    assert(part !== undefined, 'a record is pending without its own part')
    return { by: part.ref }
  }

  /** With all that is kept of it. */
  #decision(id: TransactionId): Result {
    const kept = this.#sessions.find(id.session)?.results.get(id.seq)
    if (kept !== undefined) return kept
    const record = this.#records.get(id)
    return record === undefined ? GONE : told(record)
  }

  #place(ref: AnchoredTransaction, work: Work, use: Running): Result {
    const done = this.#try(work, use)
    if (typeof done === 'string') return { type: 'aborted', why: done }
    if ('by' in done) return BLOCKED
    if (this.#prepared.count >= PARTS_MAX) return CROWDED
    const vote = this.#vote(done, use)
    this.#sessions.hold(ref.session)
    this.#prepared.add({ ref, time: use.time, vote, holds: done.holds })
    return { type: 'prepared', vote }
  }

  #end(part: PreparedPart, committed: boolean, use: Use): void {
    this.#prepared.remove(part)
    this.#sessions.release(part.ref.session)
    if (committed) this.#settle(part, use)
  }

  #settle({ holds, time, vote }: Pick<PreparedPart, 'holds' | 'time' | 'vote'>, use: Use): void {
    const prepared = { time, revision: revisionIn(vote) ?? use.number }
    for (const hold of holds) {
      if (hold.type === 'write') this.#keys.settle(hold.key, hold.next, prepared, use)
      else if (hold.type === 'lock' && hold.guard) this.#locks.spend(hold, use)
    }
  }

  #vote({ results }: Done, { index }: Use): Vote {
    return { group: this.#group, applied: index, results }
  }

  /** Checks, then writes on paper. */
  #try({ checks, writes }: Work, use: Running): Done | Blocked | AbortReason {
    const required = checks.filter(isOfLock).filter(({ guard }) => !guard)
    const relied = checks.filter(isOfKey)
    // Whoever waits for keys meanwhile may have lost them: he is told that first, and for good.
    if (!required.every((check) => this.#locks.isHeld(check, check.token))) return 'fenced'
    const guards = guardsOf(this.#locks, { checks, writes })
    if (isGuarded(this.#locks, { checks, writes }, guards)) return 'guarded'
    const by = this.blockerOfWork({ checks, writes }) ?? this.#keeperOf(relied, use.time)
    if (by !== undefined) return { by }
    for (const check of relied) {
      if (!holds(check, this.read(check.key, use.time))) return 'moved'
    }
    const isOver = writes.some(({ key }) => this.#keys.isOver(key, use.time))
    // As with a single write over an expired key: the expiry has the number below.
    const own = isOver ? { ...use, number: use.draw() } : use
    const paper = onPaper(writes, (key) => this.read(key, use.time), own)
    if (typeof paper === 'string') return paper
    const { results, written } = paper
    const reads = new Map<string, Hold>()
    for (const { key } of relied) {
      const name = keyText(key)
      if (!written.has(name)) reads.set(name, { type: 'read', key })
    }
    for (const { guard, key } of [...required, ...guards]) {
      reads.set(lockText({ guard, key }), { type: 'lock', guard, key })
    }
    return { results, holds: [...reads.values(), ...written.values()] }
  }

  /**
   * Who keeps a key from expiring that `checks` are about, and whose time is over: a part that
   * relied on it now would begin to hold it too late.
   */
  #keeperOf(checks: readonly KeyCheck[], time: number): AnchoredTransaction | undefined {
    for (const { key } of checks) {
      const holder = this.holderOf(key)
      if (holder === undefined || this.#keys.read(key, time) !== undefined) continue
      if (this.read(key, time) !== undefined) return holder
    }
    return undefined
  }

  #blocker(
    of: readonly { readonly key: Uint8Array }[],
    use: 'read' | 'write'
  ): PreparedPart | undefined {
    for (const { key } of of) {
      const blocker = this.#prepared.blockerOf(key, use)
      if (blocker !== undefined) return blocker
    }
    return undefined
  }
}

/** All that a part writes has one. Undefined: it changes nothing. */
function revisionIn({ results }: Vote): number | undefined {
  for (const result of results) if ('revision' in result) return result.revision
  return undefined
}

function told({ state }: TransactionRecord): Result {
  if (state === 'pending') return PENDING
  return state === 'committed' ? COMMITTED : ABORTED
}

/**
 * Transactions under idempotency keys, in the group of the key, which is their anchor (decision
 * 0092). What came of them is kept in `Repeats`, in the same entry that decides; here is who of
 * them is under way.
 *
 * Invariant: of one key at most one record is PENDING.
 */
export class KeyedTransactions {
  readonly #repeats: Repeats
  /** By the text of the key. Derived from the records. */
  readonly #pending = new Map<string, TransactionId>()

  constructor(repeats: Repeats, records: Iterable<TransactionRecord>) {
    this.#repeats = repeats
    for (const { id, state, keyed } of records) {
      if (state === 'pending' && keyed !== undefined) this.#pending.set(keyText(keyed.key), id)
    }
  }

  /**
   * Takes the key. Undefined: it may run now; a transaction: that one is under way with this key,
   * and what comes of it will be the answer.
   */
  enter(keyed: Keyed, time: number): KeyResult | KnownResult | TransactionId | undefined {
    const told = this.#repeats.take(keyed, time)
    if (told !== undefined) return told
    const other = this.#pending.get(keyText(keyed.once.key))
    if (other !== undefined) sometimes('state: a transaction is asked for again while it runs')
    return other
  }

  /** It is PENDING from now on. Requires: `enter` let it, in this entry. */
  begin(id: TransactionId, keyed: Keyed): OnceName {
    const { key, digest } = keyed.once
    this.#pending.set(keyText(key), id)
    this.#repeats.begin(keyed)
    return { key: key.slice(), digest: digest.slice() }
  }

  /** It is COMMITTED, in this entry. */
  commit({ id, keyed }: TransactionRecord, votes: readonly Vote[]): void {
    if (keyed === undefined) return
    this.#pending.delete(keyText(keyed.key))
    this.#repeats.keep(keyed, { ...id, votes })
  }

  /** It is ABORTED, in this entry. */
  abort({ keyed }: TransactionRecord): void {
    if (keyed === undefined) return
    this.#pending.delete(keyText(keyed.key))
    this.#repeats.free(keyed)
  }

  /** It ran in one step. Requires: `enter` let it, in this entry. */
  settle(id: TransactionId, keyed: Keyed, votes: readonly Vote[]): void {
    this.#repeats.begin(keyed)
    this.#repeats.keep(keyed.once, { ...id, votes })
  }
}

/** What writes would leave, by the text of their keys, and answer. */
export interface Paper {
  readonly results: readonly KeyResult[]
  readonly written: ReadonlyMap<string, Hold & { readonly type: 'write' }>
}

/** Each write sees what those before it left. Nothing of it is done. */
export function onPaper(
  writes: readonly DataOperation[],
  read: (key: Uint8Array) => KeyRecord | undefined,
  use: Running
): Paper | AbortReason {
  const written = new Map<string, Hold & { readonly type: 'write' }>()
  const results: KeyResult[] = []
  for (const operation of writes) {
    const { key } = operation
    const name = keyText(key)
    const before = written.get(name)
    const current = before === undefined ? read(key) : left(before.next, use.time)
    const { result, next } = change(operation, current, use)
    if (result.type === 'not-a-number') return 'not_a_number'
    if (next === 'same') return 'absent'
    results.push(result)
    written.set(name, { type: 'write', key, next })
  }
  return { results, written }
}

/** What an earlier write left: nothing, if its ttl was over at once. */
function left(next: KeyRecord | undefined, time: number): KeyRecord | undefined {
  return next === undefined ? undefined : alive(next, time)
}

const NONE: readonly LockCheck[] = []

export const isOfKey = (check: Check): check is KeyCheck => check.type !== 'lock'
export const isOfLock = (check: Check): check is LockCheck => check.type === 'lock'

/** Whether it holds where its key has `record`. */
export function holds(check: KeyCheck, record: KeyRecord | undefined): boolean {
  switch (check.type) {
    case 'revision':
      return (record?.revision ?? 0) === check.revision
    case 'exists':
      return (record !== undefined) === check.exists
    case 'value':
      return record !== undefined && equalBytes(record.value, check.value)
    default:
      return unreachable(check)
  }
}

/**
 * The guards that `work` shows and has. One that was lost meanwhile is no condition: it lets nobody
 * pass any more.
 */
export function guardsOf(locks: Locks, { checks }: Work): readonly LockCheck[] {
  if (!locks.hasGuards) return NONE
  return checks.filter(isOfLock).filter((one) => one.guard && locks.isHeld(one, one.token))
}

/** Whether somebody else guards a key of `work`; `own`: the guards it has. */
export function isGuarded(
  locks: Locks,
  { checks, writes }: Work,
  own: readonly LockCheck[]
): boolean {
  if (!locks.hasGuards) return false
  const shown = new Set(own.map(({ key }) => keyText(key)))
  return [...checks.filter(isOfKey), ...writes].some(({ key }) => {
    return locks.guardOf(key) !== undefined && !shown.has(keyText(key))
  })
}
