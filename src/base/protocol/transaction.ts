import { unreachable } from '../platform/assert.ts'
import { type ByteReader, type ByteWriter, equalBytes, Malformed } from './bytes.ts'
import { IDEMPOTENT_TRANSACTION, type IdempotentTransaction } from './idempotency.ts'
import { type GroupId, readSession, type SessionId, writeSession } from './ids.ts'
import { DATA_CODEC, type DataOperation, readKey } from './key-operation.ts'
import {
  FORGET_BATCH_MAX,
  LOG_NUMBER_MAX,
  LOGGED_LOCKS_MAX,
  PART_OPERATIONS_MAX,
  TRANSACTION_GROUPS_MAX,
  TRANSACTION_OPERATIONS_MAX,
  VALUE_BYTES_MAX
} from './limits.ts'
import { LOCK_ENTRY_ID, type LockName } from './lock.ts'
import type { Codecs } from './operation-codec.ts'
import { hashedPart } from './partitioning.ts'
import { type Priority, TRANSACTION_PRIORITY } from './pessimistic-lock.ts'
import {
  RANGE_CHECK,
  RANGE_CHECKS_MAX,
  type RangeCheck,
  rangeCheckSize,
  SCANNED_KEYS_MAX
} from './range-check.ts'
import {
  ABORT_REASON,
  type AbortReason,
  DECISION,
  type Decision,
  VOTE,
  type Vote
} from './result.ts'

/** Identifies one attempt of a transaction. A retry after an abort has a new `seq`. */
export interface TransactionId {
  readonly session: SessionId
  readonly seq: number
}

/** A transaction id with its anchor: the group that stores the transaction record. */
export interface TransactionRef extends TransactionId {
  readonly anchor: GroupId
}

/** The reference to a transaction that each participant stores. */
export interface AnchoredTransaction extends TransactionRef {
  /**
   * An applied index of the anchor from before the transaction was sent. The anchor uses it to tell
   * whether it may have evicted the transaction's outcome.
   */
  readonly knownApplied: number
}

/** A condition that must hold at commit. Revision 0 means that the key does not exist. */
export type Check = KeyCheck | LockCheck

export type KeyCheck =
  | { readonly type: 'revision'; readonly key: Uint8Array; readonly revision: number }
  | { readonly type: 'exists'; readonly key: Uint8Array; readonly exists: boolean }
  | { readonly type: 'value'; readonly key: Uint8Array; readonly value: Uint8Array }

export interface LockCheck extends LockName {
  readonly type: 'lock'
  readonly token: number
  /** If the same work writes this key, the key is deleted when the grant ends. */
  readonly leasedKey?: Uint8Array | undefined
}

/**
 * Why the lock cannot lease the key, if it cannot. They must share a partition in every cluster,
 * whatever its number of partitions.
 */
export function leaseProblem(lock: Uint8Array, key: Uint8Array): string | undefined {
  if (equalBytes(hashedPart(lock), hashedPart(key))) return undefined
  return 'a leased key must have the same name as its lock, or the same {tag}'
}

export type WorkCheck = Check | RangeCheck

export const isRangeCheck = (check: WorkCheck): check is RangeCheck => check.type === 'range'

/** The keys and lock names that the work checks or writes, without its ranges. */
export function keysOfWork({ checks, writes }: Work): readonly Uint8Array[] {
  return [...checks.filter((check) => check.type !== 'range'), ...writes].map(({ key }) => key)
}

/**
 * Whether two-phase commit is needed. A range check needs it even in a single group, because ranges
 * are verified between the phases.
 */
export function needsTwoPhases(parts: readonly Work[]): boolean {
  return parts.length > 1 || parts[0]?.checks.some(isRangeCheck) === true
}

/** A transaction's work in one group. All checks run first, then the writes in order. */
export interface Work {
  readonly checks: readonly WorkCheck[]
  /** These must not have `ifRevision`. */
  readonly writes: readonly DataOperation[]
  /** Set if the transaction holds pessimistic locks. */
  readonly priority?: Priority | undefined
  /**
   * Its keys count as expired only if their TTL had ended by this group time. Only the leader that
   * proposes the work sets it; see ExpiryHolds.
   */
  readonly expiryTime?: number | undefined
}

/** The part of a transaction that runs in `group`. See Command for `knownApplied`. */
export interface Part extends Work {
  readonly group: GroupId
  readonly knownApplied: number
}

/*
 * The commands of two-phase commit (docs/contributing/internals.md). Their session and seq identify
 * the transaction. Any node may send `abort`, `resolve` and `forget`, any number of times.
 */
export type TransactionOperation =
  /**
   * The client's request, with the anchor's part first and the others ordered by group. A single
   * part commits in one phase; for several, the anchor's leader runs two-phase commit. If there is
   * an idempotency key, that key's group is the anchor, even if it has no checks or writes.
   * Otherwise it is the lowest group, or from ANY_ANCHOR_SINCE any of them.
   */
  | {
      readonly type: 'transact'
      /** Prepares the groups one at a time, so that one of two conflicting transactions wins. */
      readonly inOrder: boolean
      readonly parts: readonly Part[]
      /** Whether a low disk accepts its puts. It then has no idempotency key. */
      readonly allowsLowDisk?: boolean
      readonly idempotent?: IdempotentTransaction
    }
  /** At the anchor: creates the pending record and prepares the anchor's part. */
  | {
      readonly type: 'create'
      readonly others: readonly GroupId[]
      readonly work: Work
      readonly idempotent?: IdempotentTransaction
    }
  /**
   * Prepares a participant other than the anchor. `anchorKnownApplied` is the `knownApplied` of the
   * transaction's `create` command.
   */
  | {
      readonly type: 'prepare'
      readonly anchor: GroupId
      readonly anchorKnownApplied: number
      readonly work: Work
    }
  /**
   * At the anchor, sent only by the coordinator: commits the pending record if it was created in
   * `term`. `votes` are in the order of the record's `others`.
   */
  | { readonly type: 'commit'; readonly term: number; readonly votes: readonly Vote[] }
  /**
   * At the anchor, once all other participants have voted: checks and commits the anchor's part,
   * and records the commit. Does the work of `create` and `commit` in one command.
   */
  | { readonly type: 'decide'; readonly votes: readonly Vote[]; readonly work: Work }
  /**
   * Sent instead of `decide` if a participant did not prepare. Unlike `abort`, it runs in the
   * client's session, so it also discards the results that the client has acknowledged.
   */
  | { readonly type: 'decline'; readonly why: AbortReason }
  /**
   * At the anchor: aborts a pending transaction. A `create` that arrives after the abort is
   * rejected. `knownApplied` is copied from `create`, or is 0 if the record is known to have
   * existed.
   */
  | { readonly type: 'abort'; readonly why: AbortReason; readonly knownApplied: number }
  /** At a participant: applies the decision. */
  | ({ readonly type: 'resolve' } & Decision)
  /** Deletes the anchor's records of transactions that are aborted or fully resolved. */
  | { readonly type: 'forget'; readonly transactions: readonly TransactionId[] }

export const ANY_ANCHOR_SINCE = 7

const TRANSACT = 9
const CREATE = 10
/** The tags used when the transaction has an idempotency key, which precedes the other fields. */
const IDEMPOTENT_TRANSACT = 21
const IDEMPOTENT_CREATE = 22
const LOW_DISK_TRANSACT = 25

const CHECK = { revision: 1, present: 2, absent: 3, value: 4, lock: 5, range: 6, lease: 8 } as const
/** A priority is encoded like a check with this tag. */
const PRIORITY = 7
/** So is an expiry time, directly after the priority. */
const EXPIRY_TIME = 9

/** The public form of a transaction id: SESSION-SEQ-ANCHOR. */
const TRANSACTION_ID_PATTERN = /^([0-9a-f]{32})-([1-9]\d{0,15})-([1-9]\d{0,9})$/
const GROUP_MAX = 0xffff_ffff

export const TRANSACT_CODEC: Codecs<TransactionOperation>['transact'] = {
  tags: [TRANSACT, IDEMPOTENT_TRANSACT, LOW_DISK_TRANSACT],
  tagOf: ({ idempotent, allowsLowDisk }) =>
    idempotent !== undefined ? IDEMPOTENT_TRANSACT : allowsLowDisk ? LOW_DISK_TRANSACT : TRANSACT,
  size: ({ parts, idempotent }) =>
    parts.reduce((sum, part) => sum + workSize(part) + 16, idempotentSize(idempotent)),
  write(writer, { idempotent, inOrder, parts }) {
    if (idempotent !== undefined) IDEMPOTENT_TRANSACTION.write(writer, idempotent)
    writer.u8(inOrder ? 1 : 0).varint(parts.length)
    for (const part of parts) writeWork(writer.varint(part.group).varint(part.knownApplied), part)
  },
  read(reader, tag) {
    const idempotent = tag === IDEMPOTENT_TRANSACT ? IDEMPOTENT_TRANSACTION.read(reader) : undefined
    const transact = readTransact(reader, idempotent)
    return tag === LOW_DISK_TRANSACT ? { ...transact, allowsLowDisk: true } : transact
  }
}

/** A step of two-phase commit. */
export type CommitStep = Exclude<TransactionOperation, { readonly type: 'transact' }>

export const COMMIT_STEP_CODECS: Codecs<CommitStep> = {
  create: {
    tags: [CREATE, IDEMPOTENT_CREATE],
    tagOf: ({ idempotent }) => (idempotent === undefined ? CREATE : IDEMPOTENT_CREATE),
    size: ({ work, others, idempotent }) =>
      workSize(work) + others.length * 4 + idempotentSize(idempotent),
    write(writer, { idempotent, others, work }) {
      if (idempotent !== undefined) IDEMPOTENT_TRANSACTION.write(writer, idempotent)
      writer.varint(others.length)
      for (const group of others) writer.varint(group)
      writeWork(writer, work)
    },
    read(reader, tag) {
      const idempotency = tag === CREATE ? {} : { idempotent: IDEMPOTENT_TRANSACTION.read(reader) }
      const others = reader.list(TRANSACTION_GROUPS_MAX - 1, () => readGroup(reader))
      return { type: 'create', others, work: readWork(reader, tag !== CREATE), ...idempotency }
    }
  },
  prepare: {
    tags: [11],
    size: ({ work }) => workSize(work),
    write: (writer, { anchor, anchorKnownApplied, work }) =>
      writeWork(writer.varint(anchor).varint(anchorKnownApplied), work),
    read: (reader) => ({
      type: 'prepare',
      anchor: readGroup(reader),
      anchorKnownApplied: reader.varint(),
      work: readWork(reader)
    })
  },
  commit: {
    tags: [12],
    size: ({ votes }) => votesSize(votes),
    write: (writer, { term, votes }) => writeVotes(writer.varint(term), votes),
    read(reader) {
      const term = reader.varint()
      if (term > LOG_NUMBER_MAX) throw new Malformed(`term ${term} is too large`)
      return { type: 'commit', term, votes: readVotes(reader) }
    }
  },
  decide: {
    tags: [23],
    size: ({ votes, work }) => votesSize(votes) + workSize(work),
    write: (writer, { votes, work }) => writeWork(writeVotes(writer, votes), work),
    read: (reader) => ({ type: 'decide', votes: readVotes(reader), work: readWork(reader) })
  },
  decline: {
    tags: [24],
    size: () => 8,
    write: (writer, { why }) => ABORT_REASON.write(writer, why),
    read: (reader) => ({ type: 'decline', why: ABORT_REASON.read(reader) })
  },
  abort: {
    tags: [13],
    size: () => 8,
    write: (writer, { why, knownApplied }) => {
      ABORT_REASON.write(writer, why)
      writer.varint(knownApplied)
    },
    read: (reader) => ({
      type: 'abort',
      why: ABORT_REASON.read(reader),
      knownApplied: reader.varint()
    })
  },
  resolve: {
    tags: [14],
    size: () => 8,
    write: DECISION.write,
    read: (reader) => ({ type: 'resolve', ...DECISION.read(reader) })
  },
  forget: {
    tags: [15],
    size: ({ transactions }) => transactions.length * 24,
    write(writer, { transactions }) {
      writer.varint(transactions.length)
      for (const one of transactions) writeTransactionId(writer, one)
    },
    read: (reader) => ({
      type: 'forget',
      transactions: reader.list(FORGET_BATCH_MAX, () => readTransactionId(reader))
    })
  }
}

/** Layout: session 16 bytes · seq varint. */
export function writeTransactionId(writer: ByteWriter, { session, seq }: TransactionId): void {
  writeSession(writer, session)
  writer.varint(seq)
}

export function readTransactionId(reader: ByteReader): TransactionId {
  const session = readSession(reader)
  return { session, seq: reader.varint() }
}

function readTransact(
  reader: ByteReader,
  idempotent: IdempotentTransaction | undefined
): TransactionOperation & { readonly type: 'transact' } {
  const inOrder = reader.boolean()
  let isFirst = true
  const parts = reader.list(TRANSACTION_GROUPS_MAX, () => {
    const mayBeEmpty = isFirst && idempotent !== undefined
    isFirst = false
    const group = readGroup(reader)
    const knownApplied = reader.varint()
    return { group, knownApplied, ...readWork(reader, mayBeEmpty) }
  })
  const [first] = parts
  if (first === undefined) throw new Malformed('the transaction has no parts')
  // Parts are ordered by group, except that the anchor comes first.
  let last = 0
  for (const { group } of parts.slice(1)) {
    if (group <= last || group === first.group) {
      throw new Malformed('the parts of the transaction are not ordered by group')
    }
    last = group
  }
  checkRanges(parts)
  return { type: 'transact', inOrder, parts, ...(idempotent === undefined ? {} : { idempotent }) }
}

/** Throws Malformed if a range check is in the wrong part, or if there is too much to scan. */
function checkRanges(parts: readonly Part[]): void {
  let ranges = 0
  let keys = 0
  for (const { group, checks } of parts) {
    for (const check of checks) {
      if (check.type !== 'range') continue
      if (check.group !== group) throw new Malformed('a range check is in the wrong part')
      keys += check.count
      if (++ranges > RANGE_CHECKS_MAX || keys > SCANNED_KEYS_MAX) {
        throw new Malformed('the transaction checks too many ranges or scanned keys')
      }
    }
  }
}

function idempotentSize(idempotent: IdempotentTransaction | undefined): number {
  return idempotent === undefined ? 16 : IDEMPOTENT_TRANSACTION.size(idempotent) + 16
}

function votesSize(votes: readonly Vote[]): number {
  return votes.reduce((sum, { results }) => sum + results.length * 12 + 16, 16)
}

function writeVotes(writer: ByteWriter, votes: readonly Vote[]): ByteWriter {
  writer.varint(votes.length)
  for (const vote of votes) VOTE.write(writer, vote)
  return writer
}

function readVotes(reader: ByteReader): readonly Vote[] {
  return reader.list(TRANSACTION_GROUPS_MAX - 1, () => VOTE.read(reader))
}

function workSize({ checks, writes }: Work): number {
  let size = 8
  for (const check of checks) {
    if (check.type === 'range') size += rangeCheckSize(check)
    else size += check.key.length + 16 + (check.type === 'value' ? check.value.length : 0)
  }
  for (const write of writes) size += DATA_CODEC.size(write)
  return size
}

/** Layout: count, checks · count, writes. */
function writeWork(writer: ByteWriter, { checks, writes, priority, expiryTime }: Work): void {
  writer.varint(checks.length + Number(priority !== undefined) + Number(expiryTime !== undefined))
  if (priority !== undefined) TRANSACTION_PRIORITY.write(writer.u8(PRIORITY), priority)
  if (expiryTime !== undefined) writer.u8(EXPIRY_TIME).varint(expiryTime)
  for (const check of checks) writeCheck(writer, check)
  writer.varint(writes.length)
  for (const write of writes) DATA_CODEC.write(writer, write)
}

/** Layout: tag u8 · key · the expected revision, value or token. */
export function writeCheck(writer: ByteWriter, check: WorkCheck): void {
  switch (check.type) {
    case 'range':
      RANGE_CHECK.write(writer.u8(CHECK.range), check)
      return
    case 'revision':
      writer.u8(CHECK.revision).bytes(check.key).varint(check.revision)
      return
    case 'exists':
      writer.u8(check.exists ? CHECK.present : CHECK.absent).bytes(check.key)
      return
    case 'value':
      writer.u8(CHECK.value).bytes(check.key).bytes(check.value)
      return
    case 'lock':
      writer.u8(check.leasedKey === undefined ? CHECK.lock : CHECK.lease)
      LOCK_ENTRY_ID.write(writer, { ...check, number: check.token })
      if (check.leasedKey !== undefined) writer.bytes(check.leasedKey)
      return
    default:
      unreachable(check)
  }
}

/**
 * Checks come from explicit conditions, from validated reads and scans, and from pessimistic locks.
 */
export const ORDINARY_CHECKS_MAX =
  2 * TRANSACTION_OPERATIONS_MAX + RANGE_CHECKS_MAX + LOGGED_LOCKS_MAX

function readWork(reader: ByteReader, mayBeEmpty = false): Work {
  const max = PART_OPERATIONS_MAX + ORDINARY_CHECKS_MAX
  const checks: WorkCheck[] = []
  let priority: Priority | undefined
  let expiryTime: number | undefined
  for (let i = 0, count = reader.count(max); i < count; i++) {
    const kind = reader.u8()
    if (kind === PRIORITY && i === 0) priority = TRANSACTION_PRIORITY.read(reader)
    else if (kind === EXPIRY_TIME && i === 1 && priority) expiryTime = reader.varint()
    else checks.push(readCheck(reader, kind))
  }
  const writes = reader.list(PART_OPERATIONS_MAX, () => {
    const write = DATA_CODEC.read(reader)
    if (write.ifRevision !== undefined)
      throw new Malformed('a write in a transaction must not have ifRevision')
    return write
  })
  if (checks.length + writes.length === 0 && !mayBeEmpty)
    throw new Malformed('a part of the transaction has no checks and no writes')
  if (priority === undefined) return { checks, writes }
  return { checks, writes, priority, ...(expiryTime === undefined ? {} : { expiryTime }) }
}

function readCheck(reader: ByteReader, kind: number): WorkCheck {
  if (kind === CHECK.range) return RANGE_CHECK.read(reader)
  if (kind === CHECK.lock) return readLockCheck(reader)
  if (kind === CHECK.lease) return readLeaseCheck(reader)
  const key = readKey(reader)
  switch (kind) {
    case CHECK.revision:
      return { type: 'revision', key, revision: reader.varint() }
    case CHECK.present:
    case CHECK.absent:
      return { type: 'exists', key, exists: kind === CHECK.present }
    case CHECK.value:
      return { type: 'value', key, value: reader.bytes(VALUE_BYTES_MAX) }
    default:
      throw new Malformed(`unknown check ${kind}`)
  }
}

function readLockCheck(reader: ByteReader): LockCheck {
  const { number, ...lock } = LOCK_ENTRY_ID.read(reader)
  return { type: 'lock', ...lock, token: number }
}

function readLeaseCheck(reader: ByteReader): LockCheck {
  const check = readLockCheck(reader)
  const leasedKey = readKey(reader)
  if (check.isInternal) throw new Malformed('a pessimistic lock cannot lease a key')
  const problem = leaseProblem(check.key, leasedKey)
  if (problem !== undefined) throw new Malformed(problem)
  return { ...check, leasedKey }
}

function readGroup(reader: ByteReader): GroupId {
  const group = reader.varint()
  if (group === 0 || group > GROUP_MAX) throw new Malformed(`group ${group} is not a partition`)
  return group
}

export function formatTransactionId({ session, seq, anchor }: TransactionRef): string {
  return `${session}-${seq}-${anchor}`
}

/** Returns undefined unless `text` is exactly what `formatTransactionId` produces. */
export function parseTransactionId(text: string): TransactionRef | undefined {
  const [, session, seq, anchor] = TRANSACTION_ID_PATTERN.exec(text) ?? []
  if (session === undefined) return undefined
  const ref = { session, seq: Number(seq), anchor: Number(anchor) }
  return ref.seq <= LOG_NUMBER_MAX && ref.anchor <= GROUP_MAX ? ref : undefined
}
