import { type ByteReader, type ByteWriter, Malformed } from './bytes.ts'
import { type GroupId, readSession, type SessionId, writeSession } from './ids.ts'
import { PART_OPERATIONS_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_GROUPS_MAX } from './limits.ts'
import { LOCK_RESULT, type LockResult, readLockResult, writeLockResult } from './lock.ts'
import type { Stamp } from './stamp.ts'

/** The result of a command. The session stores the result until the client acknowledges it. */
export type Result = KeyResult | TransactionResult | LockResult | EvaluatedResult

/** The encoded replies to the Redis commands of an `evaluate` command. */
export interface EvaluatedResult {
  readonly type: 'evaluated'
  readonly replies: Uint8Array
}

/** The result of a command that affects at most one key. */
export type KeyResult =
  | ({ readonly type: 'written'; readonly revision: number } & LaterRevisions)
  | { readonly type: 'deleted'; readonly revision: number }
  /** The key to delete or touch does not exist. */
  | { readonly type: 'absent' }
  | {
      readonly type: 'counted'
      readonly value: number
      readonly revision: number
      /** The key's remaining TTL at the time of the log entry, if it has a TTL. */
      readonly expiresInMs?: number
    }
  /** `ifRevision` did not match. `revision` is the key's revision, or 0 if the key is absent. */
  | { readonly type: 'conflict'; readonly revision: number }
  | { readonly type: 'not-a-number' }
  | OutOfBounds
  /** `expiredTokens` names the grants that an `expire` has ended. It is not encoded. */
  | ({ readonly type: 'done'; readonly expiredTokens?: readonly number[] } & LaterRevisions)
  /**
   * The command is invalid for this group. `reason` is stored in the session and is part of the
   * state digest, so all versions must produce exactly the same text.
   */
  | { readonly type: 'refused'; readonly reason: string }
  | NotRunResult

/**
 * The writes of a batch of Redis commands share one revision, except those over an expired key,
 * which follow its expiry. The batch names these in its result, or the `apply-chunk` that applies
 * them does. Neither result is stored, and the field is not encoded.
 */
export interface LaterRevisions {
  readonly laterRevisions?: readonly { readonly key: Uint8Array; readonly revision: number }[]
}

/** An increment would have crossed a bound. The fields describe the counter without it. */
export interface OutOfBounds {
  readonly type: 'out-of-bounds'
  readonly value: number
  readonly expiresInMs?: number
}

/** A request with an idempotency key was not run, and never will be under this sequence number. */
export interface NotRunResult {
  readonly type: 'not-run'
  readonly why: NotRunReason
}

export type TransactionResult =
  /** This group's checks passed, and its keys stay locked until the decision. */
  | { readonly type: 'prepared'; readonly vote: Vote }
  /** The whole transaction is committed. One vote for each part, in the order of the parts. */
  | { readonly type: 'transacted'; readonly votes: readonly Vote[] }
  /** The transaction changed nothing, and never will under this sequence number. */
  | { readonly type: 'aborted'; readonly why: AbortReason }
  /** Only whether the transaction committed, without its results or abort reason. */
  | ({ readonly type: 'ended' } & Decision)
  | { readonly type: 'pending' }
  /** No outcome is stored, for example because the client has acknowledged it. */
  | { readonly type: 'gone' }
  | StoredTransactionResult

/** Returned to a retry whose idempotency key belongs to a committed transaction. */
export interface StoredTransactionResult {
  readonly type: 'known'
  readonly session: SessionId
  readonly seq: number
  /** In any order. */
  readonly votes: readonly Vote[]
  readonly responseData: Uint8Array
}

/** A participant's yes vote in two-phase commit. */
export interface Vote {
  readonly group: GroupId
  /** The log index at which the participant prepared the transaction. */
  readonly applied: number
  /** One result for each write, in order. */
  readonly results: readonly KeyResult[]
}

/**
 * Why a transaction was aborted. These strings are part of the wire format.
 * - `moved`: a check failed.
 * - `blocked`: another transaction holds one of the keys.
 * - `not_a_number`: an increment found a non-integer value, or would overflow.
 * - `absent`: a touch found no key.
 * - `ended`: the transaction blocked others for too long, or lost its coordinator.
 * - `overloaded`: a group reached its limit of sessions or transactions.
 * - `fenced`: a required lock is not held with the given token.
 * - `guarded`: another transaction has a pessimistic lock on one of the keys.
 * - `out_of_bounds`: an increment would have crossed a bound.
 * - `lease_full`: a lock grant has reached its limit of leased keys.
 */
export type AbortCode = (typeof ABORT_REASONS)[number]

export type AbortReason = Exclude<AbortCode, 'out_of_bounds'> | CrossedBound

/** The increment is the write number `index` of the transaction's part in `group`. */
export interface CrossedBound extends OutOfBounds {
  readonly group: GroupId
  readonly index: number
}

export const abortCodeOf = (why: AbortCode | OutOfBounds): AbortCode =>
  typeof why === 'string' ? why : 'out_of_bounds'

/**
 * - `reused`: the idempotency key belongs to a different request.
 * - `full`: the partition cannot store more idempotency keys.
 * - `late`: the request has not run before, and its `notAfter` has passed.
 * - `early`: `notAfter` is too far ahead of group time, so a clock is wrong.
 */
export type NotRunReason = (typeof NOT_RUN_REASONS)[number]

export const ABORT_REASONS = [
  'moved',
  'blocked',
  'not_a_number',
  'absent',
  'ended',
  'overloaded',
  'fenced',
  'guarded',
  'out_of_bounds',
  'lease_full'
] as const
const NOT_RUN_REASONS = ['reused', 'full', 'late', 'early'] as const
const RESULT = {
  ...LOCK_RESULT,
  written: 1,
  deleted: 2,
  absent: 3,
  counted: 4,
  conflict: 5,
  'not-a-number': 6,
  done: 7,
  refused: 8,
  'not-run': 9,
  prepared: 11,
  transacted: 12,
  aborted: 13,
  ended: 14,
  pending: 15,
  gone: 16,
  known: 25,
  evaluated: 40,
  'out-of-bounds': 48
} as const
/** The tag of a `counted` result that has `expiresInMs`. */
const COUNTED_EXPIRING = 10

export function writeResult(writer: ByteWriter, result: Result): void {
  const isExpiring = result.type === 'counted' && result.expiresInMs !== undefined
  writer.u8(isExpiring ? COUNTED_EXPIRING : RESULT[result.type])
  switch (result.type) {
    case 'written':
    case 'deleted':
    case 'conflict':
      writer.varint(result.revision)
      return
    case 'counted':
      writer.signed(result.value).varint(result.revision)
      if (result.expiresInMs !== undefined) writer.varint(result.expiresInMs)
      return
    case 'out-of-bounds':
      writeOutOfBounds(writer, result)
      return
    case 'refused':
      writer.text(result.reason)
      return
    case 'not-run':
      writer.u8(NOT_RUN_REASONS.indexOf(result.why))
      return
    case 'prepared':
      writeVote(writer, result.vote)
      return
    case 'transacted':
      writeVotes(writer, result.votes)
      return
    case 'known':
      writeSession(writer, result.session)
      writer.varint(result.seq)
      writeVotes(writer, result.votes)
      writer.bytes(result.responseData)
      return
    case 'evaluated':
      writer.bytes(result.replies)
      return
    case 'aborted':
      writeAbortReason(writer, result.why)
      return
    case 'ended':
      writeDecision(writer, result)
      return
    case 'absent':
    case 'not-a-number':
    case 'done':
    case 'pending':
    case 'gone':
      return
    default:
      writeLockResult(writer, result)
  }
}

function writeVotes(writer: ByteWriter, votes: readonly Vote[]): void {
  writer.varint(votes.length)
  for (const vote of votes) writeVote(writer, vote)
}

/** Layout: group, applied varints · results with their count. */
export function writeVote(writer: ByteWriter, { group, applied, results }: Vote): void {
  writer.varint(group).varint(applied).varint(results.length)
  for (const result of results) writeResult(writer, result)
}

export function readVote(reader: ByteReader): Vote {
  const group = reader.varint()
  const applied = reader.varint()
  const results = reader.list(PART_OPERATIONS_MAX, readKeyResult)
  return { group, applied, results }
}

/** Throws Malformed. */
export function readStoredResult(reader: ByteReader): KeyResult | StoredTransactionResult {
  const kind = reader.u8()
  return kind === RESULT.known ? readStoredTransaction(reader) : readKeyResultFields(reader, kind)
}

export const isAbort = (encoded: Uint8Array): boolean => encoded[0] === RESULT.aborted

function readStoredTransaction(reader: ByteReader): StoredTransactionResult {
  return {
    type: 'known',
    session: readSession(reader),
    seq: reader.varint(),
    votes: readVotes(reader),
    responseData: reader.bytes(TRANSACTION_BYTES_MAX)
  }
}

function readVotes(reader: ByteReader): readonly Vote[] {
  return reader.list(TRANSACTION_GROUPS_MAX, readVote)
}

/** Layout: signed value · whether it has a TTL u8 · the remaining TTL, if so. */
export function writeOutOfBounds(writer: ByteWriter, { value, expiresInMs }: OutOfBounds): void {
  writer.signed(value).u8(expiresInMs === undefined ? 0 : 1)
  if (expiresInMs !== undefined) writer.varint(expiresInMs)
}

export function readOutOfBounds(reader: ByteReader): OutOfBounds {
  const result = { type: 'out-of-bounds', value: reader.signed() } as const
  return reader.boolean() ? { ...result, expiresInMs: reader.varint() } : result
}

export function writeAbortReason(writer: ByteWriter, why: AbortReason): ByteWriter {
  writer.text(abortCodeOf(why))
  if (typeof why !== 'string') writeOutOfBounds(writer.varint(why.group).varint(why.index), why)
  return writer
}

export function readAbortReason(reader: ByteReader): AbortReason {
  const text = reader.text(32)
  const why = ABORT_REASONS.find((reason) => reason === text)
  if (why === undefined) throw new Malformed(`unknown abort reason ${JSON.stringify(text)}`)
  if (why !== 'out_of_bounds') return why
  return { group: reader.varint(), index: reader.varint(), ...readOutOfBounds(reader) }
}

export function readResult(reader: ByteReader): Result {
  const kind = reader.u8()
  switch (kind) {
    case RESULT.prepared:
      return { type: 'prepared', vote: readVote(reader) }
    case RESULT.transacted:
      return { type: 'transacted', votes: readVotes(reader) }
    case RESULT.known:
      return readStoredTransaction(reader)
    case RESULT.evaluated:
      return { type: 'evaluated', replies: reader.bytes() }
    case RESULT.aborted:
      return { type: 'aborted', why: readAbortReason(reader) }
    case RESULT.ended:
      return { type: 'ended', ...readDecision(reader) }
    case RESULT.pending:
      return { type: 'pending' }
    case RESULT.gone:
      return { type: 'gone' }
    default:
      return readLockResult(reader, kind) ?? readKeyResultFields(reader, kind)
  }
}

/** Accepts only single-key results, so that a vote cannot contain further votes. */
function readKeyResult(reader: ByteReader): KeyResult {
  return readKeyResultFields(reader, reader.u8())
}

function readKeyResultFields(reader: ByteReader, kind: number): KeyResult {
  switch (kind) {
    case RESULT.written:
      return { type: 'written', revision: reader.varint() }
    case RESULT.deleted:
      return { type: 'deleted', revision: reader.varint() }
    case RESULT.absent:
      return { type: 'absent' }
    case RESULT.counted:
      return readCounted(reader)
    case COUNTED_EXPIRING:
      return { ...readCounted(reader), expiresInMs: reader.varint() }
    case RESULT.conflict:
      return { type: 'conflict', revision: reader.varint() }
    case RESULT['not-a-number']:
      return { type: 'not-a-number' }
    case RESULT['out-of-bounds']:
      return readOutOfBounds(reader)
    case RESULT.done:
      return { type: 'done' }
    case RESULT.refused:
      return { type: 'refused', reason: reader.text() }
    case RESULT['not-run']: {
      const why = NOT_RUN_REASONS[reader.u8()]
      if (why === undefined) throw new Malformed('unknown reason code in a "not-run" result')
      return { type: 'not-run', why }
    }
    default:
      throw new Malformed(`unknown result ${kind}`)
  }
}

function readCounted(reader: ByteReader): Extract<Result, { type: 'counted' }> {
  return { type: 'counted', value: reader.signed(), revision: reader.varint() }
}

export interface Decision {
  readonly committed: boolean
  /** The stamp of the commit, in a RESOLVE and in the result of an ABORT that came too late. */
  readonly stamp?: Stamp | undefined
}

const STAMPED_COMMIT = 2

/** Layout: 0 if aborted, 1 if committed, or 2 and the stamp, which needs cluster version 4. */
export function writeDecision(writer: ByteWriter, { committed, stamp }: Decision): void {
  if (committed && stamp) writer.u8(STAMPED_COMMIT).varint(stamp)
  else writer.u8(committed ? 1 : 0)
}

export function readDecision(reader: ByteReader): Decision {
  const kind = reader.u8()
  if (kind < STAMPED_COMMIT) return { committed: kind === 1 }
  const stamp = kind === STAMPED_COMMIT ? reader.varint() : 0
  if (stamp === 0) throw new Malformed('invalid decision')
  return { committed: true, stamp }
}
