import { ByteReader, ByteWriter, Malformed } from '../protocol/bytes.ts'
import { type Command, decodeCommand, isDecisionType, type Operation } from '../protocol/command.ts'
import type { Code, RoutingCode } from '../protocol/errors.ts'
import type { NodeId } from '../protocol/ids.ts'
import type { LockName } from '../protocol/lock.ts'
import type { Reply } from '../protocol/request.ts'
import { writeResult } from '../protocol/result.ts'
import { decodeScan, type ScanRequest } from '../protocol/scan.ts'
import {
  readTransactionId,
  type TransactionId,
  type TransactionOperation
} from '../protocol/transaction.ts'
import type { FinalResult, StateMachine } from '../state/state-machine.ts'
import { type Blocker, isLockCheck } from '../state/transactions.ts'

/** A reply before the request handler adds the request id and the map epoch. */
export type ReplyContent = Omit<Reply, 'id' | 'epoch'>

/** Sends the reply to one request. */
export interface Responder {
  /** Only the first reply is sent, and none after the caller has cancelled. */
  respond(answer: ReplyContent): void
  /**
   * Whether the request is answered, cancelled or past its deadline. A passed deadline sends a
   * definite rejection, so call this only while the request has had no visible effect.
   */
  isExpired(now: number): boolean
}

const NO_BODY = new Uint8Array(0)

export function ok(applied: number, body: Uint8Array = NO_BODY): ReplyContent {
  return { outcome: 'ok', code: '', message: '', applied, leader: '', waitMs: 0, body }
}

/** The reply for an attempt that had no effect and never will. */
export function rejected(
  code: Code | RoutingCode,
  message: string,
  details: { readonly leader?: NodeId; readonly waitMs?: number; readonly applied?: number } = {}
): ReplyContent {
  const { leader = '', waitMs = 0, applied = 0 } = details
  return { outcome: 'rejected', code, message, applied, leader, waitMs, body: NO_BODY }
}

/** The reply for an attempt that is in a log and may still be applied. */
export function unknown(message: string): ReplyContent {
  const code = 'unknown_outcome'
  return { outcome: 'unknown', code, message, applied: 0, leader: '', waitMs: 0, body: NO_BODY }
}

/** Rejects a malformed request and returns undefined. */
export function readCommand(bytes: Uint8Array, responder: Responder): Command | undefined {
  try {
    return decodeCommand(bytes)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    responder.respond(rejected('invalid_argument', error.message))
    return undefined
  }
}

const REJECTION_MESSAGES = {
  session_expired: 'the partition no longer knows this session; the client must start a new one',
  stale_request: 'the client has already acknowledged this request, so its result is gone',
  overloaded: 'the partition cannot store more sessions or unacknowledged results'
} as const

export function commandReply(applied: number, answer: FinalResult): ReplyContent {
  if (answer.type === 'rejected') {
    return rejected(answer.code, REJECTION_MESSAGES[answer.code], {
      applied: answer.applied,
      waitMs: 100
    })
  }
  const writer = new ByteWriter(32)
  writeResult(writer, answer.result)
  return ok(applied, writer.finish())
}

/** Rejects a malformed request and returns undefined. */
export function readScan(bytes: Uint8Array, responder: Responder): ScanRequest | undefined {
  try {
    return decodeScan(bytes)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    responder.respond(rejected('invalid_argument', error.message))
    return undefined
  }
}

/** Returns undefined if the request is malformed. */
export function readOutcomeRequest(bytes: Uint8Array): TransactionId | undefined {
  try {
    const reader = new ByteReader(bytes)
    const id = readTransactionId(reader)
    reader.end()
    return id
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    return undefined
  }
}

export function outcomeReply(
  { transactions, applied }: StateMachine,
  id: TransactionId
): ReplyContent {
  const writer = new ByteWriter(8)
  writeResult(writer, transactions.outcome(id))
  return ok(applied.index, writer.finish())
}

/** A transaction command as the client sends it. */
export type Transact = Command & {
  readonly operation: Extract<TransactionOperation, { readonly type: 'transact' }>
}

export function isMultiGroup(command: Command): command is Transact {
  return command.operation.type === 'transact' && command.operation.parts.length > 1
}

/** The stored result of a retried command. Transaction decisions are always applied again. */
export function lookupResult(
  state: StateMachine,
  { session, seq, operation }: Command
): FinalResult | undefined {
  return isDecisionType(operation.type) ? undefined : state.lookup(session, seq)
}

/** The keys whose pessimistic locks `command` releases when it is applied. */
export function keysUnlockedBy(
  { transactions }: StateMachine,
  command: Command
): readonly Uint8Array[] {
  const { operation } = command
  switch (operation.type) {
    case 'release':
      return pessimisticKeys([operation])
    case 'expire':
      return pessimisticKeys(operation.entries)
    case 'transact':
      return pessimisticKeys(operation.parts.flatMap(({ checks }) => checks.filter(isLockCheck)))
    case 'commit':
    case 'resolve': {
      const { holds = [] } = transactions.part(command) ?? {}
      return pessimisticKeys(holds.filter((hold) => hold.type === 'lock'))
    }
    default:
      return []
  }
}

function pessimisticKeys(locks: readonly LockName[]): readonly Uint8Array[] {
  return locks.filter(({ guard }) => guard).map(({ key }) => key)
}

/**
 * The transaction or pessimistic lock that `operation` must wait for. Parts of a multi-group
 * transaction never wait, to avoid deadlocks: the state machine rejects them instead.
 */
export function blockerOf(state: StateMachine, operation: Operation): Blocker | undefined {
  const { transactions } = state
  if (!transactions.holdsAny) return undefined
  switch (operation.type) {
    case 'put':
    case 'delete':
    case 'increment':
    case 'touch':
      return transactions.blockerOf(operation.key)
    case 'once':
      return transactions.blockerOf(operation.operation.key)
    case 'release':
      return transactions.blockerOfLock(operation)
    case 'transact': {
      const [part, ...others] = operation.parts
      return part === undefined || others.length > 0 ? undefined : transactions.blockerOfWork(part)
    }
    default:
      return undefined
  }
}
