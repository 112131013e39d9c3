import {
  type CloseSession,
  type DecisionType,
  isDecisionType,
  type Operation
} from '../../base/protocol/command.ts'
import type { LogOperation } from '../../base/protocol/log-change.ts'
import type { EvaluationOperation } from '../../base/protocol/redis/operations.ts'
import type { TransactionOperation } from '../../base/protocol/transaction.ts'
import type { ExpiryOperation } from './partition-commands.ts'

export type DecisionOperation = Extract<TransactionOperation, { readonly type: DecisionType }>

/** Operations that the session table deduplicates. */
export type SessionOperation = Exclude<
  Operation,
  DecisionOperation | ExpiryOperation | EvaluationOperation | LogOperation | CloseSession
>

export function isDecision(operation: Operation): operation is DecisionOperation {
  return isDecisionType(operation.type)
}
