import { ByteWriter, Malformed, unlessMalformed } from '../../base/protocol/bytes.ts'
import {
  type Command,
  encodeCommand,
  isDecisionType,
  type Operation
} from '../../base/protocol/commands/command.ts'
import { type KeyResult, RESULT, type Result } from '../../base/protocol/commands/result.ts'
import type { BatchedWrite, WriteBatch } from '../../base/protocol/commands/write-batch.ts'
import {
  needsTwoPhases,
  TRANSACTION_ID,
  type TransactionId,
  type TransactionOperation
} from '../../base/protocol/commit/transaction.ts'
import type { Code, RoutingCode } from '../../base/protocol/errors.ts'
import type { NodeId } from '../../base/protocol/ids.ts'
import { ONLY_THIS_REQUEST, rejectionReasonOf } from '../../base/protocol/links/rejection-reason.ts'
import type { Reply } from '../../base/protocol/links/request.ts'
import { SCAN_REQUEST, type ScanRequest } from '../../base/protocol/reads/scan.ts'
import { TICK_MS } from '../../base/protocol/timing.ts'
import type { HistoryRate } from '../auth/history-rate.ts'
import type { FinalResult, StateMachine } from '../state/state-machine.ts'

const NO_SESSION = { session: '0'.repeat(32), seq: 0, ackedUpTo: 0, knownApplied: 0 } as const
const NO_BODY = new Uint8Array(0)
const REJECTION_MESSAGES = {
  session_expired: 'the partition no longer knows this session; the client must start a new one',
  stale_request: 'the client has already acknowledged this request, so its result is gone',
  overloaded: 'the partition has reached its limit of sessions or stored results'
} as const

/** A reply before the request handler adds the request id and the map epoch. */
export type ReplyContent = Omit<Reply, 'id' | 'epoch'>

export interface Responder {
  /** Only the first reply is sent, and none after the caller has cancelled. */
  respond(reply: ReplyContent): void
  /**
   * Whether the request is answered, cancelled or past its deadline. Past the deadline, this call
   * also tells the caller that the request had no effect, so do not use it once the request is
   * proposed.
   */
  isExpired(now: number): boolean
  /** On the monotonic clock. */
  readonly deadline?: number
  /**
   * Call when the request may wait long for another transaction. It then stops counting
   * against the node's admission limits, or is rejected if too many wait, so check `isExpired`.
   * With `mustRun`, it keeps counting instead of being rejected.
   */
  park?(options?: ParkOptions): void
  /** See `Request.holder`. */
  readonly holder?: number | undefined
  /** See `Request.allowsFollower`. */
  readonly allowsFollower?: true | undefined
  /** Set for the poll of a caller with a rate. */
  readonly historyRate?: HistoryRate | undefined
}

export interface ParkOptions {
  readonly mustRun: boolean
}

/** Parks the request, and returns whether it still waits. */
export function keepsWaiting(responder: Responder, now: number): boolean {
  responder.park?.()
  return !responder.isExpired(now)
}

/**
 * For one part of a request that holds the results of its other parts, and so cannot be parked. The
 * part is rejected instead, and the client then requests it alone.
 */
export function withoutLongWaits(responder: Responder): Responder {
  let isAnswered = false
  const respond = (reply: ReplyContent): void => {
    if (isAnswered) return
    isAnswered = true
    responder.respond(reply)
  }
  return {
    respond,
    holder: responder.holder,
    allowsFollower: responder.allowsFollower,
    isExpired: (now) => isAnswered || responder.isExpired(now),
    park: () => respond(rejected('overloaded', 'the partition waits for another write'))
  }
}

export type Transact = Command & {
  readonly operation: Extract<TransactionOperation, { readonly type: 'transact' }>
}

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

export function decodeOrReject<T>(
  bytes: Uint8Array,
  decode: (bytes: Uint8Array) => T,
  responder: Responder
): T | undefined {
  try {
    return decode(bytes)
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    responder.respond(rejected('invalid_argument', error.message))
    return undefined
  }
}

/** Encodes a command that the leader issues itself. It has no session, so it must be idempotent. */
export function leaderCommand(operation: Operation): Uint8Array {
  return encodeCommand({ ...NO_SESSION, operation })
}

export function commandReply(applied: number, final: FinalResult): ReplyContent {
  if (final.type !== 'rejected') return resultReply(applied, final.result)
  const details = { applied: final.applied, waitMs: TICK_MS }
  return rejected(final.code, REJECTION_MESSAGES[final.code], details)
}

export function resultReply(applied: number, result: Result): ReplyContent {
  const writer = new ByteWriter(32)
  RESULT.write(writer, result)
  return ok(applied, writer.finish())
}

export function readScan(bytes: Uint8Array, responder: Responder): ScanRequest | undefined {
  return decodeOrReject(bytes, SCAN_REQUEST.decode, responder)
}

/** Returns undefined if the request is malformed. */
export function readOutcomeRequest(bytes: Uint8Array): TransactionId | undefined {
  return unlessMalformed(() => TRANSACTION_ID.decode(bytes))
}

export function isTwoPhase(command: Command): command is Transact {
  return command.operation.type === 'transact' && needsTwoPhases(command.operation.parts)
}

/**
 * The stored result of a retried command, if any. Returns undefined for a transaction decision,
 * which is idempotent and runs again.
 */
export function lookupResult(
  state: StateMachine,
  { session, seq, operation }: Command
): FinalResult | undefined {
  return isDecisionType(operation.type) ? undefined : state.lookup(session, seq)
}

/** Its client then sends the writes one by one, unless another attempt may have been applied. */
export const BATCH_SKIPPED = rejected('overloaded', 'no write of the batch can run now', {
  waitMs: TICK_MS,
  applied: ONLY_THIS_REQUEST
})

/**
 * The writes that a reply to their batch ends, each with its result if the batch has run. The
 * client sends the other writes again.
 */
export function answeredWrites(
  { writes }: WriteBatch,
  reply: ReplyContent | undefined
): readonly (readonly [BatchedWrite, KeyResult?])[] {
  if (reply && rejectionReasonOf(reply) === 'partition-overloaded') return []
  const result = reply?.outcome === 'ok' ? RESULT.decode(reply.body) : undefined
  const answered: [BatchedWrite, KeyResult?][] = []
  for (const [i, write] of writes.entries()) {
    if (write === undefined) continue
    if (result?.type !== 'batched') answered.push([write])
    else if (result.results[i]) answered.push([write, result.results[i].result])
  }
  return answered
}

/** For a node of 0.6.0 that sends a step of version 6, because it has not seen the upgrade yet. */
export const RETIRED = rejected('wrong_epoch', 'the cluster no longer runs version 6')
