import { unreachable } from '../../platform/assert.ts'
import { type ByteReader, type ByteWriter, equalBytes, Malformed } from '../bytes.ts'
import { IDEMPOTENT_TRANSACTION, type IdempotentTransaction } from '../commands/idempotency.ts'
import { LOCK_NAME, type LockName } from '../commands/lock.ts'
import type { Codec } from '../commands/operation-codec.ts'
import { ABORT_REASON, DECISION, type Decision } from '../commands/result.ts'
import {
  constant,
  layout,
  list,
  type Problem,
  reject,
  type ValueOf,
  varint,
  within
} from '../encoding/layout.ts'
import { ifTag, struct } from '../encoding/struct.ts'
import { type UnionOf, variant } from '../encoding/union.ts'
import { type GroupId, HEX_ID } from '../ids.ts'
import { DATA_CODEC, type DataOperation, readKey } from '../keys/operation.ts'
import { groupsIn, hasPartition } from '../keys/partition-set.ts'
import { hashedPart } from '../keys/partitioning.ts'
import {
  FORGET_BATCH_MAX,
  LOG_NUMBER_MAX,
  LOGGED_LOCKS_MAX,
  PART_OPERATIONS_MAX,
  TRANSACTION_GROUPS_MAX,
  TRANSACTION_OPERATIONS_MAX,
  VALUE_BYTES_MAX
} from '../limits.ts'
import { type Priority, TRANSACTION_PRIORITY } from './pessimistic-lock.ts'
import {
  DIGEST_RANGE,
  type DigestRange,
  RANGE_CHECKS_MAX,
  type RangeCheck,
  rangeCheckSize,
  SCANNED_KEYS_MAX,
  STAMPED_RANGE,
  type StampedRange
} from './range-check.ts'

/** Identifies one attempt of a transaction. A retry after an abort has a new `seq`. */
export type TransactionId = ValueOf<typeof TRANSACTION_ID>
export const TRANSACTION_ID = struct({ session: HEX_ID, seq: varint })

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

/** An earlier command of the same session, which must have run in `group`. */
export type Predecessor = ValueOf<typeof PREDECESSOR>
const PREDECESSOR = struct({ group: varint, seq: varint })
/** At most one for each key in both branches of a transaction. */
export const PREDECESSORS = list(2 * TRANSACTION_OPERATIONS_MAX, PREDECESSOR)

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
export const isStampedRange = (check: WorkCheck): check is StampedRange =>
  check.type === 'range' && 'stamp' in check
/** Its range intent keeps writers out of all partitions of the log. */
export const isRangeOfLog = (check: WorkCheck): boolean =>
  isStampedRange(check) && groupsIn(check.partitions).length > 1
export const isDigestRange = (check: WorkCheck): check is DigestRange =>
  check.type === 'range' && 'digest' in check

/** The keys and lock names that the work checks or writes, without its ranges. */
export function keysOfWork({ checks, writes }: Work): readonly Uint8Array[] {
  return [...checks.filter((check) => check.type !== 'range'), ...writes].map(({ key }) => key)
}

/**
 * Whether two-phase commit may be needed. A digest needs it even in a single group, because it is
 * verified between the phases.
 */
export function needsTwoPhases(parts: readonly Work[]): boolean {
  return parts.length > 1 || parts[0]?.checks.some(isDigestRange) === true
}

/** A transaction's work in one group. All checks run first, then the writes in order. */
export interface Work {
  readonly checks: readonly WorkCheck[]
  /** These must not have `ifRevision`. */
  readonly writes: readonly DataOperation[]
  /** Set if the transaction holds pessimistic locks, or is in a chain that has been blocked. */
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

/**
 * The client's request, with the anchor's part first and the others ordered by group. A single part
 * commits in one phase; for several, the anchor's leader runs two-phase commit. If there is an
 * idempotency key, that key's group is the anchor, even if it has no checks or writes. Otherwise
 * it can be any of them.
 */
export interface Transact {
  readonly type: 'transact'
  readonly parts: readonly Part[]
  /** Whether a low disk accepts its puts. */
  readonly allowsLowDisk?: boolean
  /**
   * Only the anchor stores a result, and a part without writes may get no vote. Such a transaction
   * may have stamped ranges, and a leader removes the checks that it can prove.
   */
  readonly hasOneResult?: boolean
  readonly idempotent?: IdempotentTransaction
}

export const ONE_RESULT_SINCE = 8

export type TransactionOperation = Transact | CommitStep

const TRANSACT = 9
/** The tag used when the transaction has an idempotency key, which precedes the other fields. */
const IDEMPOTENT_TRANSACT = 21
const LOW_DISK_TRANSACT = 25
/** Indexed by two flags: a low disk accepts the transaction (1); it has an idempotency key (2). */
const TRANSACT_TAGS: Codec<Transact>['tags'] = [
  TRANSACT,
  LOW_DISK_TRANSACT,
  IDEMPOTENT_TRANSACT,
  28
]

const CHECK = { revision: 1, present: 2, absent: 3, value: 4, lock: 5, range: 6, lease: 8 } as const
/** A priority is encoded like a check with this tag. */
const PRIORITY = 7
/** So is an expiry time, directly after the priority. */
const EXPIRY_TIME = 9
/** A range check, followed by its `noCreationAfter`. */
const RANGE_SINCE = 10
const STAMPED = 11
/** The values 0 and 1 of this byte chose the order of the PREPAREs before version 7. */
const ONE_RESULT = 2

/** The public form of a transaction id: SESSION-SEQ-ANCHOR. */
const TRANSACTION_ID_PATTERN = /^([0-9a-f]{32})-([1-9]\d{0,15})-([1-9]\d{0,9})$/
const GROUP_MAX = 0xffff_ffff

export const GROUP = within(varint, [1, GROUP_MAX], (group) => `group ${group} is not a partition`)
const LOCK_CHECK = struct({ type: constant('lock') }, LOCK_NAME, { token: varint })
export const WORK_CHECK = layout<WorkCheck>({
  size: checkSize,
  write: writeCheck,
  read: (reader) => readCheck(reader, reader.u8())
})
/** It is empty if its partition only stores the idempotency key. */
export const WORK = layout<Work>({
  size: workSize,
  write: writeWork,
  read: (reader) => readWork(reader, true)
})

// The codecs of a usual transaction are written by hand for speed.

/** It is empty if its partition only stores the result or the idempotency key. */
export const PART = layout<Part>({
  size: (part) => workSize(part) + 16,
  write: (writer, part) => writeWork(writer.varint(part.group).varint(part.knownApplied), part),
  read: (reader) => readPart(reader, true)
})

export const TRANSACT_CODEC: Codec<Transact> = {
  tags: TRANSACT_TAGS,
  tagOf: ({ idempotent, allowsLowDisk }) =>
    TRANSACT_TAGS[(allowsLowDisk ? 1 : 0) + (idempotent ? 2 : 0)] as number,
  size: ({ parts, idempotent }) =>
    parts.reduce((sum, part) => sum + PART.size(part), idempotentSize(idempotent)),
  write(writer, { idempotent, parts, hasOneResult }) {
    if (idempotent !== undefined) IDEMPOTENT_TRANSACTION.write(writer, idempotent)
    writer.u8(hasOneResult ? ONE_RESULT : 0).varint(parts.length)
    for (const part of parts) PART.write(writer, part)
  },
  read(reader, tag) {
    const flags = TRANSACT_TAGS.indexOf(tag)
    const transact = readTransact(
      reader,
      flags & 2 ? IDEMPOTENT_TRANSACTION.read(reader) : undefined
    )
    return flags & 1 ? { ...transact, allowsLowDisk: true } : transact
  }
}

const RESOLVE: Codec<Decision & { readonly type: 'resolve' }> = {
  ...DECISION,
  tags: [14],
  read: (reader) => ({ type: 'resolve', ...DECISION.read(reader) })
}

/**
 * The commands that end a transaction outside its round (docs/contributing/internals.md). Their
 * session and seq identify the transaction. Any node may send `abort`, `resolve` and `forget`, any number of times.
 */
export type CommitStep = UnionOf<typeof COMMIT_STEP_CODECS>
export const COMMIT_STEP_CODECS = {
  /**
   * Aborts a transaction that its coordinator has given up. Unlike `abort`, it runs in the
   * client's session, so it also discards the results that the client has acknowledged. With
   * an idempotency key, a result that is stored under that key prevails.
   */
  decline: variant(24, { why: ABORT_REASON, idempotent: ifTag(29, IDEMPOTENT_TRANSACTION) }),
  /** At the anchor: aborts an undecided transaction, so that a later DECIDE fails. */
  abort: variant(13, {
    why: ABORT_REASON,
    /** From the transaction's PREPARE, or 0 if the record is known to have existed. */
    knownApplied: varint
  }),
  /** At a participant: applies the decision. */
  resolve: RESOLVE,
  /** Deletes the anchor's records of transactions that are aborted or fully resolved. */
  forget: variant(15, { transactions: list(FORGET_BATCH_MAX, TRANSACTION_ID) })
}

function readTransact(reader: ByteReader, idempotent: IdempotentTransaction | undefined): Transact {
  const form = reader.u8()
  if (form > ONE_RESULT) throw new Malformed(`unknown form ${form} of a transaction`)
  const hasOneResult = form === ONE_RESULT
  let mayBeEmpty = idempotent !== undefined || hasOneResult
  const parts = reader.list(TRANSACTION_GROUPS_MAX, (): Part => {
    const part = readPart(reader, mayBeEmpty)
    mayBeEmpty = false
    return part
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
  checkRanges(parts, hasOneResult)
  const transact: Transact = hasOneResult
    ? { type: 'transact', parts, hasOneResult }
    : { type: 'transact', parts }
  return idempotent === undefined ? transact : { ...transact, idempotent }
}

function readPart(reader: ByteReader, mayBeEmpty: boolean): Part {
  const group = GROUP.read(reader)
  const knownApplied = reader.varint()
  const work = readWork(reader, mayBeEmpty)
  // Spreading would take as long as reading the work.
  if (work.priority !== undefined) return { group, knownApplied, ...work }
  return { group, knownApplied, checks: work.checks, writes: work.writes }
}

/** Throws Malformed if a range check is in the wrong part, or if there is too much to scan. */
function checkRanges(parts: readonly Part[], mayHaveStamps: boolean): void {
  let ranges = 0
  let keys = 0
  for (const { group, checks } of parts) {
    for (const check of checks) {
      if (check.type !== 'range') continue
      const fits = isStampedRange(check)
        ? mayHaveStamps && hasPartition(check.partitions, group)
        : check.group === group
      if (!fits) throw new Malformed('a range check is in the wrong part')
      if (isDigestRange(check)) keys += check.count
      if (++ranges > RANGE_CHECKS_MAX || keys > SCANNED_KEYS_MAX) {
        throw new Malformed('the transaction checks too many ranges or scanned keys')
      }
    }
  }
}

function idempotentSize(idempotent: IdempotentTransaction | undefined): number {
  return idempotent === undefined ? 16 : IDEMPOTENT_TRANSACTION.size(idempotent) + 16
}

export function problemIfEmpty({ checks, writes }: Work): Problem {
  const isEmpty = checks.length + writes.length === 0
  return isEmpty && 'a part of the transaction has no checks and no writes'
}

function checkSize(check: WorkCheck): number {
  if (check.type === 'range') return rangeCheckSize(check)
  return check.key.length + 16 + (check.type === 'value' ? check.value.length : 0)
}

function workSize({ checks, writes }: Work): number {
  let size = 8
  for (const check of checks) size += checkSize(check)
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
      if (isStampedRange(check)) return STAMPED_RANGE.write(writer.u8(STAMPED), check)
      DIGEST_RANGE.write(
        writer.u8(check.noCreationAfter === undefined ? CHECK.range : RANGE_SINCE),
        check
      )
      if (check.noCreationAfter !== undefined) writer.varint(check.noCreationAfter)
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
      LOCK_CHECK.write(writer, check)
      if (check.leasedKey !== undefined) writer.bytes(check.leasedKey)
      return
    default:
      unreachable(check)
  }
}

/**
 * Checks come from explicit conditions, from validated reads and scans, and from pessimistic locks.
 */
const ORDINARY_CHECKS_MAX = 2 * TRANSACTION_OPERATIONS_MAX + RANGE_CHECKS_MAX + LOGGED_LOCKS_MAX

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
  const work = { checks, writes }
  if (!mayBeEmpty) reject(problemIfEmpty(work))
  if (priority === undefined) return work
  return { checks, writes, priority, ...(expiryTime === undefined ? {} : { expiryTime }) }
}

function readCheck(reader: ByteReader, kind: number): WorkCheck {
  if (kind === STAMPED) return STAMPED_RANGE.read(reader)
  if (kind === CHECK.range) return DIGEST_RANGE.read(reader)
  if (kind === RANGE_SINCE)
    return { ...DIGEST_RANGE.read(reader), noCreationAfter: reader.varint() }
  if (kind === CHECK.lock) return LOCK_CHECK.read(reader)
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

function readLeaseCheck(reader: ByteReader): LockCheck {
  const check = LOCK_CHECK.read(reader)
  const leasedKey = readKey(reader)
  if (check.isInternal) throw new Malformed('a pessimistic lock cannot lease a key')
  reject(leaseProblem(check.key, leasedKey))
  return { ...check, leasedKey }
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
