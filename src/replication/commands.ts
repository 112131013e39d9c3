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
import type { Given, StateMachine } from '../state/state-machine.ts'
import { type Blocker, isOfLock } from '../state/transactions.ts'

/** A reply before the door adds the id of its request and the epoch of the map. */
export type Answered = Omit<Reply, 'id' | 'epoch'>

/** Who asked, for as long as it waits. */
export interface Asker {
  /** The first answer counts; any later one is passed over, as is one for who gave up. */
  respond(answer: Answered): void
  /**
   * Whether nobody waits any more: it was answered, it gave up, or its deadline passed, which it is
   * told here as a definite refusal. Requires: nothing that can be seen was done for it yet.
   */
  isOver(now: number): boolean
}

const NOTHING = new Uint8Array(0)

export function ok(applied: number, body: Uint8Array): Answered {
  return { outcome: 'ok', code: '', message: '', applied, leader: '', waitMs: 0, body }
}

/** This copy surely did nothing and never will. */
export function rejected(
  code: Code | RoutingCode,
  message: string,
  more: { readonly leader?: NodeId; readonly waitMs?: number; readonly applied?: number } = {}
): Answered {
  const { leader = '', waitMs = 0, applied = 0 } = more
  return { outcome: 'rejected', code, message, applied, leader, waitMs, body: NOTHING }
}

/** This copy is in a log and may yet be applied. */
export function unknown(message: string): Answered {
  const code = 'unknown_outcome'
  return { outcome: 'unknown', code, message, applied: 0, leader: '', waitMs: 0, body: NOTHING }
}

/** The command in a request; undefined: it is garbled, and the asker was told. */
export function readCommand(bytes: Uint8Array, asker: Asker): Command | undefined {
  try {
    return decodeCommand(bytes)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    asker.respond(rejected('invalid_argument', error.message))
    return undefined
  }
}

const REJECTED = {
  session_expired: 'the session is not known here and its basis is too old to open it',
  stale_request: 'this request was acknowledged before',
  overloaded: 'the table of sessions or results is full'
} as const

/** What applying a command answered, as of `applied`. */
export function commandAnswer(applied: number, answer: Given): Answered {
  if (answer.type === 'rejected') {
    return rejected(answer.code, REJECTED[answer.code], { applied: answer.applied, waitMs: 100 })
  }
  const writer = new ByteWriter(32)
  writeResult(writer, answer.result)
  return ok(applied, writer.finish())
}

/** What a `scan` request asks for; undefined: it is garbled, and the asker was told. */
export function readScan(bytes: Uint8Array, asker: Asker): ScanRequest | undefined {
  try {
    return decodeScan(bytes)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    asker.respond(rejected('invalid_argument', error.message))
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

export function outcomeAnswer(
  { transactions, applied }: StateMachine,
  id: TransactionId
): Answered {
  const writer = new ByteWriter(8)
  writeResult(writer, transactions.outcome(id))
  return ok(applied.index, writer.finish())
}

/** A command that its leader coordinates, see `transact`. */
export type Transact = Command & {
  readonly operation: Extract<TransactionOperation, { readonly type: 'transact' }>
}

export function isOfSeveralGroups(command: Command): command is Transact {
  return command.operation.type === 'transact' && command.operation.parts.length > 1
}

/** The answer `command` has already: of decisions none, they must reach the state again. */
export function lookup(
  state: StateMachine,
  { session, seq, operation }: Command
): Given | undefined {
  return isDecisionType(operation.type) ? undefined : state.lookup(session, seq)
}

/** Keys that somebody guards until `command` is applied: it gives the guard up, or spends it. */
export function unguardedBy(
  { transactions }: StateMachine,
  command: Command
): readonly Uint8Array[] {
  const { operation } = command
  switch (operation.type) {
    case 'release':
      return guardedAmong([operation])
    case 'expire':
      return guardedAmong(operation.places)
    case 'transact':
      return guardedAmong(operation.parts.flatMap(({ checks }) => checks.filter(isOfLock)))
    case 'commit':
    case 'resolve': {
      const { holds = [] } = transactions.part(command) ?? {}
      return guardedAmong(holds.filter((hold) => hold.type === 'lock'))
    }
    default:
      return []
  }
}

function guardedAmong(locks: readonly LockName[]): readonly Uint8Array[] {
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
      return transactions.keeperOfLock(operation)
    case 'transact': {
      const [part, ...others] = operation.parts
      return part === undefined || others.length > 0 ? undefined : transactions.blockerOfWork(part)
    }
    default:
      return undefined
  }
}
