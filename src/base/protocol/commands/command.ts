import type { BarrierId } from '../backup/barrier.ts'
import { ByteReader, ByteWriter, Malformed } from '../bytes.ts'
import type { RetiredStep } from '../commit/retired-steps.ts'
import {
  PREDECESSORS,
  type Predecessor,
  TRANSACT_CODEC,
  type TransactionOperation
} from '../commit/transaction.ts'
import { type Union, union, variant } from '../encoding/union.ts'
import { readSession, SESSION_BYTES, type SessionId, writeSession } from '../ids.ts'
import { DATA_CODECS, type DataOperation } from '../keys/operation.ts'
import { BATCH_BYTES_MAX, BATCH_WRITES_MAX, COMMAND_BYTES_MAX } from '../limits.ts'
import { CLEAR_CODECS, type ClearStep } from './clear.ts'
import { IDEMPOTENT_REQUEST, type IdempotentRequest } from './idempotency.ts'
import { INTERNAL_CODECS, type InternalOperation } from './internal-operations.ts'
import { LOCK_CODECS, type LockOperation } from './lock.ts'
import { WRITE_BATCH_CODEC, type WriteBatch } from './write-batch.ts'

/**
 * An operation with the numbers that make it apply exactly once:
 * - `seq` numbers the commands of `session`.
 * - Commands up to `ackedUpTo` were answered or abandoned, and will not be sent again.
 * - `knownApplied` is an applied index of the group that the sender saw before its first attempt.
 *   Every retry carries the same value.
 */
export interface Command {
  readonly session: SessionId
  readonly seq: number
  readonly ackedUpTo: number
  readonly knownApplied: number
  readonly operation: Operation
  /** The write barrier that the sender holds. */
  readonly barrier?: BarrierId | undefined
  /** The command is aborted unless these have run. */
  readonly predecessors?: readonly Predecessor[] | undefined
  /** The idempotency key of one of the ONCE_TYPES. */
  readonly once?: IdempotentRequest | undefined
}

export type Operation =
  | DataOperation
  | WriteBatch
  | ClearStep
  | CloseSession
  | TransactionOperation
  | RetiredStep
  | LockOperation
  | InternalOperation

/** The sender has ended. Its session may soon be evicted, if the group needs the space. */
export interface CloseSession {
  readonly type: 'close-session'
}

export type DecisionType = 'commit' | 'abort' | 'resolve' | 'resolve-round' | 'forget'

const CODECS = {
  ...DATA_CODECS,
  ...CLEAR_CODECS,
  ...LOCK_CODECS,
  ...INTERNAL_CODECS,
  'write-batch': WRITE_BATCH_CODEC,
  transact: TRANSACT_CODEC,
  'close-session': variant(96)
}
const CODEC: Union<Operation, Operation['type']> = union(
  'type',
  CODECS,
  (tag) => `unknown operation ${tag}`
)
const PLAIN_VERSION = 1
/** The version of a command is PLAIN_VERSION plus these flags. */
const HAS_BARRIER = 1
const HAS_PREDECESSORS = 2
const HAS_ONCE = 4
/** Writes and transactions have their idempotency key in the operation. */
const ONCE_TYPES: readonly Operation['type'][] = ['acquire', 'renew', 'release', 'change-cluster']

/**
 * Layout: version u8 · session 16 bytes · seq, ackedUpTo, knownApplied varints · operation ·
 * optional id of a barrier · optional PREDECESSORS · optional IDEMPOTENT_REQUEST. It is written by
 * hand for speed.
 */
export function encodeCommand(command: Command): Uint8Array {
  const { operation, barrier, predecessors, once } = command
  const writer = new ByteWriter(CODEC.size(operation) + 64)
  const flags = (barrier ? HAS_BARRIER : 0) + (predecessors ? HAS_PREDECESSORS : 0)
  writer.u8(PLAIN_VERSION + flags + (once ? HAS_ONCE : 0))
  writeSession(writer, command.session)
  writer.varint(command.seq).varint(command.ackedUpTo).varint(command.knownApplied)
  CODEC.write(writer, operation)
  if (barrier !== undefined) writeSession(writer, barrier)
  if (predecessors !== undefined) PREDECESSORS.write(writer, predecessors)
  if (once !== undefined) IDEMPOTENT_REQUEST.write(writer, once)
  return writer.finish()
}

/** Throws Malformed. Keys and values are views into `bytes`. */
export function decodeCommand(bytes: Uint8Array): Command {
  if (bytes.length > COMMAND_BYTES_MAX)
    throw new Malformed(
      `the command has ${bytes.length} bytes; the maximum is ${COMMAND_BYTES_MAX}`
    )
  const reader = new ByteReader(bytes)
  const flags = reader.u8() - PLAIN_VERSION
  if (flags & ~(HAS_BARRIER | HAS_PREDECESSORS | HAS_ONCE))
    throw new Malformed('unknown command version')
  const session = readSession(reader)
  const seq = reader.varint()
  const ackedUpTo = reader.varint()
  const knownApplied = reader.varint()
  const operation = CODEC.read(reader)
  let command: Command = { session, seq, ackedUpTo, knownApplied, operation }
  if (flags & HAS_BARRIER) command = { ...command, barrier: readSession(reader) }
  if (operation.type === 'write-batch') checkBatch(bytes, flags)
  if (flags & HAS_PREDECESSORS) command = { ...command, predecessors: PREDECESSORS.read(reader) }
  if (flags & HAS_ONCE && !ONCE_TYPES.includes(operation.type))
    throw new Malformed(`a ${operation.type} command cannot have an idempotency key`)
  if (flags & HAS_ONCE) command = { ...command, once: IDEMPOTENT_REQUEST.read(reader) }
  reader.end()
  return command
}

function checkBatch({ length }: Uint8Array, flags: number): void {
  if (flags & HAS_PREDECESSORS) throw new Malformed('a batch cannot have predecessors')
  if (length > BATCH_BYTES_MAX)
    throw new Malformed(`the batch has ${length} bytes; the maximum is ${BATCH_BYTES_MAX}`)
}

export const hasOnce = ([version = 0]: Uint8Array): boolean => version >= PLAIN_VERSION + HAS_ONCE

export function sessionOf(bytes: Uint8Array): SessionId | undefined {
  if (bytes.length <= SESSION_BYTES) return undefined
  return readSession(new ByteReader(bytes.subarray(1, 1 + SESSION_BYTES)))
}

/** Peeks at the operation type of an encoded command. Returns undefined for an unknown tag. */
export const operationTypeOf = (bytes: Uint8Array): Operation['type'] | undefined =>
  CODEC.nameOf(bytes[tagOffsetOf(bytes)] ?? 0)

/** Peeks at the number of writes of an encoded `write-batch`. It is 1 for any other command. */
export function batchSizeOf(bytes: Uint8Array): number {
  const at = tagOffsetOf(bytes)
  if (bytes[at] !== WRITE_BATCH_CODEC.tag) return 1
  return Math.max(1, Math.min(bytes[at + 1] ?? 0, BATCH_WRITES_MAX))
}

function tagOffsetOf(bytes: Uint8Array): number {
  let at = 1 + SESSION_BYTES
  // Skip three varints. Each ends with its first byte below 128.
  for (let numbers = 0; numbers < 3; numbers++) while ((bytes[at++] ?? 0) >= 0x80);
  return at
}

/**
 * Whether the operation ends a transaction. Such operations are idempotent. Their `session` and
 * `seq` identify the transaction, not the sender.
 */
export function isDecisionType(type: Operation['type'] | undefined): type is DecisionType {
  if (type === 'resolve' || type === 'resolve-round') return true
  return type === 'commit' || type === 'abort' || type === 'forget'
}

export const isPrepareType = (type: string | undefined): boolean => type === 'prepare-round'

/** The approximate size of the encoded operation. */
export const operationBytes = (operation: Operation): number => CODEC.size(operation)
