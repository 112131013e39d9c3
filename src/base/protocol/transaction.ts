import { unreachable } from '../platform/assert.ts'
import { type ByteReader, type ByteWriter, Malformed } from './bytes.ts'
import {
  IDEMPOTENT_REQUEST_BYTES_MAX,
  type IdempotentTransaction,
  readIdempotentTransaction,
  writeIdempotentTransaction
} from './idempotency.ts'
import { type GroupId, readSession, type SessionId, writeSession } from './ids.ts'
import {
  type DataOperation,
  dataOperationSize,
  readDataOperation,
  readKey,
  writeDataOperation
} from './key-operation.ts'
import {
  FORGET_BATCH_MAX,
  LOG_NUMBER_MAX,
  PESSIMISTIC_LOCKS_MAX,
  TRANSACTION_GROUPS_MAX,
  TRANSACTION_OPERATIONS_MAX,
  VALUE_BYTES_MAX
} from './limits.ts'
import { type LockName, readLockEntryId, writeLockEntryId } from './lock.ts'
import { type Priority, readPriority, writePriority } from './lock-set.ts'
import {
  RANGE_CHECKS_MAX,
  type RangeCheck,
  rangeCheckSize,
  readRangeCheck,
  SCANNED_KEYS_MAX,
  writeRangeCheck
} from './range-check.ts'
import { type AbortReason, readAbortReason, readVote, type Vote, writeVote } from './result.ts'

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

export type LockCheck = LockName & { readonly type: 'lock'; readonly token: number }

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
  /** Set if the transaction holds lock sets. */
  readonly priority?: Priority | undefined
}

/** The part of a transaction that runs in `group`. See Command for `knownApplied`. */
export interface Part extends Work {
  readonly group: GroupId
  readonly knownApplied: number
}

/*
 * The commands of two-phase commit (docs/internals.md). Their session and seq identify the
 * transaction. Any node may send `abort`, `resolve` and `forget`, any number of times.
 */
export type TransactionOperation =
  /**
   * The client's request, with the anchor's part first and the others ordered by group. A single
   * part commits in one phase; for several, the anchor's leader runs two-phase commit. If there is
   * an idempotency key, that key's group is the anchor, even if it has no checks or writes.
   */
  | {
      readonly type: 'transact'
      /** Prepares the groups one at a time, so that one of two conflicting transactions wins. */
      readonly inOrder: boolean
      readonly parts: readonly Part[]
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
  | { readonly type: 'resolve'; readonly committed: boolean }
  /** Deletes the anchor's records of transactions that are aborted or fully resolved. */
  | { readonly type: 'forget'; readonly transactions: readonly TransactionId[] }

/** Wire tags; they must never change. */
export const TRANSACTION_OPERATION = {
  transact: 9,
  create: 10,
  prepare: 11,
  commit: 12,
  abort: 13,
  resolve: 14,
  forget: 15,
  decide: 23,
  decline: 24
} as const

/** The tags used when the transaction has an idempotency key. */
export const IDEMPOTENT_OPERATION = { transact: 21, create: 22 } as const

const CHECK = { revision: 1, present: 2, absent: 3, value: 4, lock: 5, range: 6 } as const
/** A priority is encoded like a check with this tag. */
const PRIORITY = 7

/** The public form of a transaction id: SESSION-SEQ-ANCHOR. */
const TRANSACTION_ID_PATTERN = /^([0-9a-f]{32})-([1-9]\d{0,15})-([1-9]\d{0,9})$/
const GROUP_MAX = 0xffff_ffff

export function isTransactionKind(kind: number): boolean {
  if (kind >= TRANSACTION_OPERATION.transact && kind <= TRANSACTION_OPERATION.forget) return true
  return kind >= IDEMPOTENT_OPERATION.transact && kind <= TRANSACTION_OPERATION.decline
}

/** An estimate of the encoded size. */
export function transactionOperationSize(operation: TransactionOperation): number {
  switch (operation.type) {
    case 'transact':
      return operation.parts.reduce(
        (sum, part) => sum + workSize(part) + 16,
        idempotentPartSize(operation)
      )
    case 'create':
      return workSize(operation.work) + operation.others.length * 4 + idempotentPartSize(operation)
    case 'prepare':
      return workSize(operation.work)
    case 'commit':
      return votesSize(operation.votes)
    case 'decide':
      return votesSize(operation.votes) + workSize(operation.work)
    case 'forget':
      return operation.transactions.length * 24
    case 'abort':
    case 'decline':
    case 'resolve':
      return 8
    default:
      return unreachable(operation)
  }
}

export function writeTransactionOperation(
  writer: ByteWriter,
  operation: TransactionOperation
): void {
  writeTag(writer, operation)
  switch (operation.type) {
    case 'transact':
      writer.u8(operation.inOrder ? 1 : 0).varint(operation.parts.length)
      for (const part of operation.parts) {
        writer.varint(part.group).varint(part.knownApplied)
        writeWork(writer, part)
      }
      return
    case 'create':
      writer.varint(operation.others.length)
      for (const group of operation.others) writer.varint(group)
      writeWork(writer, operation.work)
      return
    case 'prepare':
      writer.varint(operation.anchor).varint(operation.anchorKnownApplied)
      writeWork(writer, operation.work)
      return
    case 'commit':
      writeVotes(writer.varint(operation.term), operation.votes)
      return
    case 'decide':
      writeVotes(writer, operation.votes)
      writeWork(writer, operation.work)
      return
    case 'decline':
      writer.text(operation.why)
      return
    case 'abort':
      writer.text(operation.why).varint(operation.knownApplied)
      return
    case 'resolve':
      writer.u8(operation.committed ? 1 : 0)
      return
    case 'forget':
      writer.varint(operation.transactions.length)
      for (const one of operation.transactions) writeTransactionId(writer, one)
      return
    default:
      unreachable(operation)
  }
}

function writeTag(writer: ByteWriter, operation: TransactionOperation): void {
  const idempotent = idempotentPartOf(operation)
  if (idempotent === undefined) writer.u8(TRANSACTION_OPERATION[operation.type])
  else {
    writer.u8(IDEMPOTENT_OPERATION[idempotent.of])
    writeIdempotentTransaction(writer, idempotent)
  }
}

/** Reads the fields after the tag `kind`, without copying keys or values. Throws Malformed. */
export function readTransactionOperation(reader: ByteReader, kind: number): TransactionOperation {
  switch (kind) {
    case TRANSACTION_OPERATION.transact:
      return readTransact(reader)
    case IDEMPOTENT_OPERATION.transact:
      return readTransact(reader, readIdempotentTransaction(reader))
    case TRANSACTION_OPERATION.create:
      return readCreate(reader)
    case IDEMPOTENT_OPERATION.create:
      return readCreate(reader, readIdempotentTransaction(reader))
    case TRANSACTION_OPERATION.prepare:
      return {
        type: 'prepare',
        anchor: readGroup(reader),
        anchorKnownApplied: reader.varint(),
        work: readWork(reader)
      }
    case TRANSACTION_OPERATION.commit: {
      const term = reader.varint()
      if (term > LOG_NUMBER_MAX) throw new Malformed(`term ${term} is too large`)
      return { type: 'commit', term, votes: readVotes(reader) }
    }
    case TRANSACTION_OPERATION.decide:
      return { type: 'decide', votes: readVotes(reader), work: readWork(reader) }
    case TRANSACTION_OPERATION.decline:
      return { type: 'decline', why: readAbortReason(reader) }
    case TRANSACTION_OPERATION.abort:
      return { type: 'abort', why: readAbortReason(reader), knownApplied: reader.varint() }
    case TRANSACTION_OPERATION.resolve:
      return { type: 'resolve', committed: reader.boolean() }
    case TRANSACTION_OPERATION.forget: {
      const transactions = reader.list(FORGET_BATCH_MAX, () => readTransactionId(reader))
      return { type: 'forget', transactions }
    }
    default:
      throw new Malformed(`unknown operation ${kind}`)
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
  idempotent?: IdempotentTransaction
): TransactionOperation {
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
  // Parts are ordered by group, except that the idempotency key's group always comes first.
  let last = idempotent === undefined ? first.group : 0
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

function readCreate(reader: ByteReader, idempotent?: IdempotentTransaction): TransactionOperation {
  const others = reader.list(TRANSACTION_GROUPS_MAX - 1, () => readGroup(reader))
  const work = readWork(reader, idempotent !== undefined)
  return { type: 'create', others, work, ...(idempotent === undefined ? {} : { idempotent }) }
}

function idempotentPartOf(
  operation: TransactionOperation
): (IdempotentTransaction & { readonly of: keyof typeof IDEMPOTENT_OPERATION }) | undefined {
  if (operation.type !== 'transact' && operation.type !== 'create') return undefined
  const { type, idempotent } = operation
  return idempotent === undefined ? undefined : { ...idempotent, of: type }
}

function idempotentPartSize(operation: TransactionOperation): number {
  const idempotent = idempotentPartOf(operation)
  return idempotent === undefined
    ? 16
    : IDEMPOTENT_REQUEST_BYTES_MAX + idempotent.responseData.length + 16
}

function votesSize(votes: readonly Vote[]): number {
  return votes.reduce((sum, { results }) => sum + results.length * 12 + 16, 16)
}

function writeVotes(writer: ByteWriter, votes: readonly Vote[]): void {
  writer.varint(votes.length)
  for (const vote of votes) writeVote(writer, vote)
}

function readVotes(reader: ByteReader): readonly Vote[] {
  return reader.list(TRANSACTION_GROUPS_MAX - 1, () => readVote(reader))
}

function workSize({ checks, writes }: Work): number {
  let size = 8
  for (const check of checks) {
    if (check.type === 'range') size += rangeCheckSize(check)
    else size += check.key.length + 16 + (check.type === 'value' ? check.value.length : 0)
  }
  for (const write of writes) size += dataOperationSize(write)
  return size
}

/** Layout: count, checks · count, writes. */
function writeWork(writer: ByteWriter, { checks, writes, priority }: Work): void {
  writer.varint(checks.length + (priority === undefined ? 0 : 1))
  if (priority !== undefined) writePriority(writer.u8(PRIORITY), priority)
  for (const check of checks) writeCheck(writer, check)
  writer.varint(writes.length)
  for (const write of writes) writeDataOperation(writer, write)
}

/** Layout: tag u8 · key · the expected revision, value or token. */
export function writeCheck(writer: ByteWriter, check: WorkCheck): void {
  switch (check.type) {
    case 'range':
      writeRangeCheck(writer.u8(CHECK.range), check)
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
      writer.u8(CHECK.lock)
      writeLockEntryId(writer, { ...check, number: check.token })
      return
    default:
      unreachable(check)
  }
}

function readWork(reader: ByteReader, mayBeEmpty = false): Work {
  // Checks come from explicit conditions, from validated reads and scans, and from pessimistic
  // locks.
  const max = 2 * TRANSACTION_OPERATIONS_MAX + RANGE_CHECKS_MAX + PESSIMISTIC_LOCKS_MAX
  const checks: WorkCheck[] = []
  let priority: Priority | undefined
  for (let i = 0, count = reader.count(max); i < count; i++) {
    const kind = reader.u8()
    if (kind === PRIORITY && i === 0) priority = readPriority(reader)
    else checks.push(readCheck(reader, kind))
  }
  const writes = reader.list(TRANSACTION_OPERATIONS_MAX, () => {
    const write = readDataOperation(reader, reader.u8())
    if (write.ifRevision !== undefined)
      throw new Malformed('a write in a transaction must not have ifRevision')
    return write
  })
  if (checks.length + writes.length === 0 && !mayBeEmpty)
    throw new Malformed('a part of the transaction has no checks and no writes')
  return priority === undefined ? { checks, writes } : { checks, writes, priority }
}

function readCheck(reader: ByteReader, kind: number): WorkCheck {
  if (kind === CHECK.range) return readRangeCheck(reader)
  if (kind === CHECK.lock) {
    const { number, ...lock } = readLockEntryId(reader)
    return { type: 'lock', ...lock, token: number }
  }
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
