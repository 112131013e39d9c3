import {
  BACKUP_OPERATION,
  type BackupOperation,
  backupOperationSize,
  isBackupKind,
  isBackupOperation,
  readBackupOperation,
  writeBackupOperation
} from './backup/operation.ts'
import { ByteReader, ByteWriter, Malformed } from './bytes.ts'
import {
  CLUSTER_OPERATION,
  type ClusterOperation,
  clusterOperationSize,
  readClusterOperation,
  writeClusterOperation
} from './cluster-operation.ts'
import {
  EVALUATION_OPERATION,
  type EvaluationOperation,
  evaluationOperationSize,
  isEvaluationKind,
  readEvaluationOperation,
  writeEvaluationOperation
} from './evaluation/operations.ts'
import {
  IDEMPOTENT_REQUEST_BYTES_MAX,
  type IdempotentRequest,
  readIdempotentRequest,
  writeIdempotentRequest
} from './idempotency.ts'
import { readSession, type SessionId, writeSession } from './ids.ts'
import {
  DATA_OPERATION,
  type DataOperation,
  dataOperationSize,
  ENCODED_PUT,
  PAGED_PUT,
  readDataOperation,
  readSweepOperation,
  SWEEP_OPERATION,
  type SweepOperation,
  sweepOperationSize,
  writeDataOperation,
  writeSweepOperation
} from './key-operation.ts'
import { COMMAND_BYTES_MAX } from './limits.ts'
import {
  isLockKind,
  LOCK_OPERATION,
  type LockOperation,
  lockOperationSize,
  readLockOperation,
  writeLockOperation
} from './lock.ts'
import {
  IDEMPOTENT_OPERATION,
  isTransactionKind,
  readTransactionOperation,
  TRANSACTION_OPERATION,
  type TransactionOperation,
  transactionOperationSize,
  writeTransactionOperation
} from './transaction.ts'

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
  /** System group only: admits a node, or changes its addresses. Body: an encoded NodeRecord. */
  | { readonly type: 'register-node'; readonly node: Uint8Array }
  | TransactionOperation
  | LockOperation
  | EvaluationOperation
  | SweepOperation
  | ClusterOperation
  | BackupOperation

export type DecisionType = 'commit' | 'abort' | 'resolve' | 'forget'

const OPERATION = {
  ...DATA_OPERATION,
  ...TRANSACTION_OPERATION,
  ...LOCK_OPERATION,
  ...EVALUATION_OPERATION,
  ...SWEEP_OPERATION,
  ...CLUSTER_OPERATION,
  ...BACKUP_OPERATION,
  tick: 4,
  'register-node': 5,
  claim: 7,
  once: 8
} as const
const OPERATION_TYPES: readonly (Operation['type'] | undefined)[] = [
  ...Object.entries(OPERATION),
  ...Object.entries(IDEMPOTENT_OPERATION),
  ['put', PAGED_PUT] as const,
  ['put', ENCODED_PUT] as const
].reduce((types: (Operation['type'] | undefined)[], [type, number]) => {
  types[number] = type as Operation['type']
  return types
}, [])
const SESSION_BYTES = 16
const COMMAND_VERSION = 1

/** Layout: version u8 · session 16 bytes · seq, ackedUpTo, knownApplied varints · operation. */
export function encodeCommand(command: Command): Uint8Array {
  const { operation } = command
  const writer = new ByteWriter(operationSize(operation) + 64)
  writer.u8(COMMAND_VERSION)
  writeSession(writer, command.session)
  writer.varint(command.seq).varint(command.ackedUpTo).varint(command.knownApplied)
  writeOperation(writer, operation)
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
  const operation = readOperation(reader)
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
  return OPERATION_TYPES[bytes[at] ?? 0]
}

/**
 * Whether only nodes may send this operation. If clients could, they could break each other's
 * transactions with a two-phase commit step, or take away each other's locks with `expire`.
 */
export function isNodeOnlyType(type: Operation['type'] | undefined): boolean {
  if (type === 'decide' || type === 'decline' || type === 'checkpoint-locks') return true
  if (type === 'store-batch' || type === 'sweep-pages' || type === 'purge-backup') return true
  return type === 'create' || type === 'prepare' || type === 'expire' || isDecisionType(type)
}

function operationSize(operation: Operation): number {
  switch (operation.type) {
    case 'put':
    case 'delete':
    case 'increment':
    case 'touch':
      return dataOperationSize(operation)
    case 'register-node':
      return operation.node.length
    case 'tick':
      return 0
    case 'claim':
      return IDEMPOTENT_REQUEST_BYTES_MAX
    case 'once':
      return IDEMPOTENT_REQUEST_BYTES_MAX + dataOperationSize(operation.operation)
    case 'acquire':
    case 'renew':
    case 'release':
    case 'leave':
    case 'expire':
    case 'checkpoint-locks':
      return lockOperationSize(operation)
    case 'evaluate':
    case 'store-batch':
    case 'sweep-pages':
      return evaluationOperationSize(operation)
    case 'sweep':
      return sweepOperationSize(operation)
    case 'change-cluster':
      return clusterOperationSize(operation)
    default:
      if (isBackupOperation(operation)) return backupOperationSize(operation)
      return transactionOperationSize(operation)
  }
}

function writeOperation(writer: ByteWriter, operation: Operation): void {
  switch (operation.type) {
    case 'tick':
      writer.u8(OPERATION.tick)
      return
    case 'register-node':
      writer.u8(OPERATION['register-node']).bytes(operation.node)
      return
    case 'claim':
      writer.u8(OPERATION.claim)
      writeIdempotentRequest(writer, operation.idempotency)
      return
    case 'once':
      writer.u8(OPERATION.once)
      writeIdempotentRequest(writer, operation.idempotency)
      writeDataOperation(writer, operation.operation)
      return
    case 'put':
    case 'delete':
    case 'increment':
    case 'touch':
      writeDataOperation(writer, operation)
      return
    case 'acquire':
    case 'renew':
    case 'release':
    case 'leave':
    case 'expire':
    case 'checkpoint-locks':
      writeLockOperation(writer, operation)
      return
    case 'evaluate':
    case 'store-batch':
    case 'sweep-pages':
      writeEvaluationOperation(writer, operation)
      return
    case 'sweep':
      writeSweepOperation(writer, operation)
      return
    case 'change-cluster':
      writeClusterOperation(writer, operation)
      return
    default:
      if (isBackupOperation(operation)) writeBackupOperation(writer, operation)
      else writeTransactionOperation(writer, operation)
  }
}

function readOperation(reader: ByteReader): Operation {
  const kind = reader.u8()
  switch (kind) {
    case OPERATION.tick:
      return { type: 'tick' }
    case OPERATION['register-node']:
      return { type: 'register-node', node: reader.bytes(64 * 1024) }
    case OPERATION.claim:
      return { type: 'claim', idempotency: readIdempotentRequest(reader) }
    case OPERATION.once: {
      const idempotency = readIdempotentRequest(reader)
      return { type: 'once', idempotency, operation: readDataOperation(reader, reader.u8()) }
    }
    case OPERATION.sweep:
      return readSweepOperation(reader)
    case OPERATION['change-cluster']:
      return readClusterOperation(reader)
    default:
      if (isEvaluationKind(kind)) return readEvaluationOperation(reader, kind)
      if (isBackupKind(kind)) return readBackupOperation(reader, kind)
      if (isLockKind(kind)) return readLockOperation(reader, kind)
      if (isTransactionKind(kind)) return readTransactionOperation(reader, kind)
      return readDataOperation(reader, kind)
  }
}

/**
 * Whether the operation ends a transaction. Such operations are idempotent. Their `session` and
 * `seq` identify the transaction, not the sender.
 */
export function isDecisionType(type: Operation['type'] | undefined): type is DecisionType {
  return type === 'commit' || type === 'abort' || type === 'resolve' || type === 'forget'
}
