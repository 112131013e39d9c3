import { unreachable } from '../../../base/platform/assert.ts'
import type { Command } from '../../../base/protocol/commands/command.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import { isRetired, type RetiredStep } from '../../../base/protocol/commit/retired-steps.ts'
import {
  needsTwoPhases,
  type TransactionOperation
} from '../../../base/protocol/commit/transaction.ts'
import { SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { CommandContext } from '../keys/keys.ts'
import { type Participant, runRetiredStep } from '../retired/commit-steps.ts'
import type { Blocked } from '../two-phase-commit/transactions.ts'
import { NOT_A_PARTITION, NOT_SINGLE_GROUP } from './misplaced-commands.ts'
import type { DecisionOperation } from './operation-kinds.ts'

/**
 * Applies a command that ends a transaction. Such commands skip deduplication, because they are
 * idempotent and any node may send them.
 */
export function runDecision(
  partition: Participant,
  id: Command,
  operation: DecisionOperation,
  context: CommandContext
): Result {
  const { group, transactions } = partition
  if (group === SYSTEM_GROUP) return NOT_A_PARTITION
  switch (operation.type) {
    case 'commit':
      return runRetiredStep(partition, id, operation, context)
    case 'abort':
      return transactions.abort(id, operation, context)
    case 'resolve':
      return transactions.resolve(id, operation, context)
    case 'forget':
      return transactions.forget(operation.transactions)
    default:
      return unreachable(operation)
  }
}

export function runTransaction(
  partition: Participant,
  command: Command,
  operation: Exclude<TransactionOperation | RetiredStep, DecisionOperation>,
  context: CommandContext
): Result | Blocked {
  const { group, transactions } = partition
  if (group === SYSTEM_GROUP)
    return operation.type === 'transact' ? NOT_SINGLE_GROUP : NOT_A_PARTITION
  if (isRetired(operation)) return runRetiredStep(partition, command, operation, context)
  if (operation.type === 'decline') return transactions.decline(command, operation, context)
  const { parts, idempotent } = operation
  const work = parts[0]
  if (work?.group !== group || needsTwoPhases(parts)) return NOT_SINGLE_GROUP
  return transactions.transact(command, idempotent ? { work, idempotent } : { work }, context)
}
