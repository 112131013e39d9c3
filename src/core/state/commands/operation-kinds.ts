import type { LogOperation } from '../../../base/protocol/cluster/log-change.ts'
import {
  type CloseSession,
  type DecisionType,
  isDecisionType,
  type Operation
} from '../../../base/protocol/commands/command.ts'
import type { EvictSessions } from '../../../base/protocol/commands/internal-operations.ts'
import type { WriteBatch } from '../../../base/protocol/commands/write-batch.ts'
import type { RetiredStep } from '../../../base/protocol/commit/retired-steps.ts'
import type { RoundStep } from '../../../base/protocol/commit/round-steps.ts'
import type { TransactionOperation } from '../../../base/protocol/commit/transaction.ts'
import type { HistoryOperation } from '../../../base/protocol/history/operation.ts'
import type { EvaluationOperation } from '../../../base/protocol/redis/operations.ts'
import type { ExpiryOperation } from './partition-commands.ts'

export type DecisionOperation = Extract<
  TransactionOperation | RetiredStep,
  { readonly type: DecisionType }
>

export type SessionEnd = CloseSession | EvictSessions

/** Operations that the session table deduplicates. */
export type SessionOperation = Exclude<
  Operation,
  | DecisionOperation
  | ExpiryOperation
  | EvaluationOperation
  | HistoryOperation
  | LogOperation
  | RoundStep
  | SessionEnd
  | WriteBatch
>

export function isDecision(operation: Operation): operation is DecisionOperation {
  return isDecisionType(operation.type)
}
