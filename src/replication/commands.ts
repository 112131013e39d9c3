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

/** A reply before the door adds the id of its request and the epoch of the map. */
export type ReplyContent = Omit<Reply, 'id' | 'epoch'>

/** Who asked, for as long as it waits. */
export interface Responder {
  /** The first answer counts; any later one is passed over, as is one for who gave up. */
  respond(answer: ReplyContent): void
  /**
   * Whether nobody waits any more: it was answered, it gave up, or its deadline passed, which it is
   * told here as a definite refusal. Requires: nothing that can be seen was done for it yet.
   */
  isExpired(now: number): boolean
}

const NO_BODY = new Uint8Array(0)

export function ok(applied: number, body: Uint8Array): ReplyContent {
  return { outcome: 'ok', code: '', message: '', applied, leader: '', waitMs: 0, body }
}

/** This copy surely did nothing and never will. */
export function rejected(
  code: Code | RoutingCode,
  message: string,
  details: { readonly leader?: NodeId; readonly waitMs?: number; readonly applied?: number } = {}
): ReplyContent {
  const { leader = '', waitMs = 0, applied = 0 } = details
  return { outcome: 'rejected', code, message, applied, leader, waitMs, body: NO_BODY }
}

/** This copy is in a log and may yet be applied. */
export function unknown(message: string): ReplyContent {
  const code = 'unknown_outcome'
  return { outcome: 'unknown', code, message, applied: 0, leader: '', waitMs: 0, body: NO_BODY }
}

/** The command in a request; undefined: it is garbled, and the asker was told. */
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
  session_expired: 'the session is not known here and its basis is too old to open it',
  stale_request: 'this request was acknowledged before',
  overloaded: 'the table of sessions or results is full'
} as const

/** What applying a command answered, as of `applied`. */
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

/** What a `scan` request asks for; undefined: it is garbled, and the asker was told. */
export function readScan(bytes: Uint8Array, responder: Responder): ScanRequest | undefined {
  try {
    return decodeScan(bytes)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    responder.respond(rejected('invalid_argument', error.message))
    return undefined
  }
}

/** The transaction that an `outcome` request asks for; undefined: it is garbled. */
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

/** A command that its leader coordinates, see `transact`. */
export type Transact = Command & {
  readonly operation: Extract<TransactionOperation, { readonly type: 'transact' }>
}

export function isMultiGroup(command: Command): command is Transact {
  return command.operation.type === 'transact' && command.operation.parts.length > 1
}

/** The answer `command` has already: of decisions none, they must reach the state again. */
export function lookupResult(
  state: StateMachine,
  { session, seq, operation }: Command
): FinalResult | undefined {
  return isDecisionType(operation.type) ? undefined : state.lookup(session, seq)
}

/** Keys that somebody guards until `command` is applied: it gives the guard up, or spends it. */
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
 * What must be over before `operation` can run, as far as the state shows. A part
 * that others wait for is not kept waiting itself: it is refused, see Transactions.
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
