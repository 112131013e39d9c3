import { BACKUP_CODECS, type BackupOperation } from './backup/operation.ts'
import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import { CLUSTER_CODEC, type ClusterOperation } from './cluster-operation.ts'
import {
  IDEMPOTENT_REQUEST_BYTES_MAX,
  type IdempotentRequest,
  readIdempotentRequest,
  writeIdempotentRequest
} from './idempotency.ts'
import { readSession, type SessionId, writeSession } from './ids.ts'
import {
  DATA_CODEC,
  DATA_CODECS,
  type DataOperation,
  SWEEP_CODEC,
  type SweepOperation
} from './key-operation.ts'
import { COMMAND_BYTES_MAX, EVICTION_BATCH_MAX } from './limits.ts'
import { LOCK_CODECS, type LockOperation } from './lock.ts'
import type { LogOperation } from './log-change.ts'
import { LOG_CODEC } from './log-change.ts'
import { UnionCodec } from './operation-codec.ts'
import type { FlushSections, SweepSections } from './redis/databases.ts'
import { SECTION_CODECS } from './redis/databases.ts'
import { EVALUATION_CODECS, type EvaluationOperation } from './redis/operations.ts'
import { TRANSACTION_CODECS, type TransactionOperation } from './transaction.ts'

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
}

export type Operation =
  | DataOperation
  /** Reserves an idempotency key for a request, in the partition that the key hashes to. */
  | { readonly type: 'claim'; readonly idempotency: IdempotentRequest }
  /** Runs `operation` and stores its result, or returns the result that is already stored. */
  | {
      readonly type: 'once'
      readonly idempotency: IdempotentRequest
      readonly operation: DataOperation
    }
  /** Changes no data, but advances the group's time to the time of its log entry. */
  | { readonly type: 'tick' }
  | CloseSession
  | EvictSessions
  /** System group only: admits a node, or changes its addresses. Body: an encoded NodeRecord. */
  | { readonly type: 'register-node'; readonly node: Uint8Array }
  | TransactionOperation
  | LockOperation
  | EvaluationOperation
  | SweepOperation
  | FlushSections
  | SweepSections
  | ClusterOperation
  | BackupOperation
  | LogOperation

/** The sender has ended. Its session may soon be evicted, if the group needs the space. */
export interface CloseSession {
  readonly type: 'close-session'
}

/** Evicts those of `sessions` that were not used after `index`. Proposed by the leader. */
export interface EvictSessions {
  readonly type: 'evict-sessions'
  readonly index: number
  readonly sessions: readonly SessionId[]
}

export type DecisionType = 'commit' | 'abort' | 'resolve' | 'forget'

const CODEC = new UnionCodec<Operation>({
  ...DATA_CODECS,
  ...TRANSACTION_CODECS,
  ...LOCK_CODECS,
  ...EVALUATION_CODECS,
  ...SECTION_CODECS,
  ...BACKUP_CODECS,
  sweep: SWEEP_CODEC,
  'change-cluster': CLUSTER_CODEC,
  'change-log': LOG_CODEC,
  tick: { tags: [4], size: () => 0, write: () => {}, read: () => ({ type: 'tick' }) },
  'close-session': {
    tags: [96],
    size: () => 0,
    write: () => {},
    read: () => ({ type: 'close-session' })
  },
  'evict-sessions': {
    tags: [97],
    size: ({ sessions }) => (sessions.length + 1) * SESSION_BYTES,
    write(writer, { index, sessions }) {
      writer.varint(index).varint(sessions.length)
      for (const session of sessions) writeSession(writer, session)
    },
    read: (reader) => ({
      type: 'evict-sessions',
      index: reader.varint(),
      sessions: reader.list(EVICTION_BATCH_MAX, () => readSession(reader))
    })
  },
  'register-node': {
    tags: [5],
    size: ({ node }) => node.length,
    write: (writer, { node }) => writer.bytes(node),
    read: (reader) => ({ type: 'register-node', node: reader.bytes(64 * 1024) })
  },
  claim: {
    tags: [7],
    size: () => IDEMPOTENT_REQUEST_BYTES_MAX,
    write: (writer, { idempotency }) => writeIdempotentRequest(writer, idempotency),
    read: (reader) => ({ type: 'claim', idempotency: readIdempotentRequest(reader) })
  },
  once: {
    tags: [8],
    size: ({ operation }) => IDEMPOTENT_REQUEST_BYTES_MAX + DATA_CODEC.size(operation),
    write(writer, { idempotency, operation }) {
      writeIdempotentRequest(writer, idempotency)
      DATA_CODEC.write(writer, operation)
    },
    read(reader) {
      const idempotency = readIdempotentRequest(reader)
      return { type: 'once', idempotency, operation: DATA_CODEC.read(reader) }
    }
  }
})
const SESSION_BYTES = 16
const COMMAND_VERSION = 1

/** Layout: version u8 · session 16 bytes · seq, ackedUpTo, knownApplied varints · operation. */
export function encodeCommand(command: Command): Uint8Array {
  const { operation } = command
  const writer = new ByteWriter(CODEC.size(operation) + 64)
  writer.u8(COMMAND_VERSION)
  writeSession(writer, command.session)
  writer.varint(command.seq).varint(command.ackedUpTo).varint(command.knownApplied)
  CODEC.write(writer, operation)
  return writer.finish()
}

/** Throws Malformed. Keys and values are views into `bytes`. */
export function decodeCommand(bytes: Uint8Array): Command {
  if (bytes.length > COMMAND_BYTES_MAX)
    throw new Malformed(
      `the command has ${bytes.length} bytes; the maximum is ${COMMAND_BYTES_MAX}`
    )
  const reader = new ByteReader(bytes)
  if (reader.u8() !== COMMAND_VERSION) throw new Malformed('unknown command version')
  const session = readSession(reader)
  const seq = reader.varint()
  const ackedUpTo = reader.varint()
  const knownApplied = reader.varint()
  const operation = CODEC.read(reader)
  reader.end()
  return { session, seq, ackedUpTo, knownApplied, operation }
}

export function sessionOf(bytes: Uint8Array): SessionId | undefined {
  if (bytes.length <= SESSION_BYTES) return undefined
  return readSession(new ByteReader(bytes.subarray(1, 1 + SESSION_BYTES)))
}

/** Peeks at the operation type of an encoded command. Returns undefined for an unknown tag. */
export function operationTypeOf(bytes: Uint8Array): Operation['type'] | undefined {
  let at = 1 + SESSION_BYTES
  // Skip three varints. Each ends with its first byte below 128.
  for (let numbers = 0; numbers < 3; numbers++) while ((bytes[at++] ?? 0) >= 0x80);
  return CODEC.typeOf(bytes[at] ?? 0)
}

/**
 * Whether the operation ends a transaction. Such operations are idempotent. Their `session` and
 * `seq` identify the transaction, not the sender.
 */
export function isDecisionType(type: Operation['type'] | undefined): type is DecisionType {
  return type === 'commit' || type === 'abort' || type === 'resolve' || type === 'forget'
}

/** The approximate size of the encoded operation. */
export const operationBytes = (operation: Operation): number => CODEC.size(operation)
