import { unreachable } from '../../../base/platform/assert.ts'
import type { Command } from '../../../base/protocol/command.ts'
import { type GroupId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { Result } from '../../../base/protocol/result.ts'
import { needsTwoPhases, type TransactionOperation } from '../../../base/protocol/transaction.ts'
import type { CommandContext } from '../keys/keys.ts'
import type { LogPosition } from '../log/log-layout.ts'
import type { Blocked, Transactions } from '../two-phase-commit/transactions.ts'
import { NOT_A_PARTITION, NOT_SINGLE_GROUP } from './misplaced-commands.ts'
import type { DecisionOperation } from './operation-kinds.ts'

interface Participant {
  readonly group: GroupId
  readonly applied: LogPosition
  readonly transactions: Transactions
}

/**
 * Applies a command that ends a transaction. Such commands skip deduplication, because they are
 * idempotent and any node may send them.
 */
export function runDecision(
  { group, transactions }: Participant,
  id: Command,
  operation: DecisionOperation,
  context: CommandContext
): Result {
  if (group === SYSTEM_GROUP) return NOT_A_PARTITION
  switch (operation.type) {
    case 'commit':
      return transactions.commit(id, operation, context)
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
  { group, applied: { term }, transactions }: Participant,
  { session, seq, knownApplied }: Command,
  operation: Exclude<TransactionOperation, DecisionOperation>,
  context: CommandContext
): Result | Blocked {
  if (group === SYSTEM_GROUP)
    return operation.type === 'transact' ? NOT_SINGLE_GROUP : NOT_A_PARTITION
  const id = { session, seq }
  switch (operation.type) {
    case 'transact': {
      const { parts, idempotent } = operation
      const work = parts[0]
      if (work?.group !== group || needsTwoPhases(parts)) return NOT_SINGLE_GROUP
      return transactions.transact(id, idempotent ? { work, idempotent } : { work }, context)
    }
    case 'create':
      return transactions.create(id, operation, { term, knownApplied, context })
    case 'prepare': {
      const { anchor, anchorKnownApplied: knownApplied, work } = operation
      return transactions.prepare({ session, seq, anchor, knownApplied }, work, context)
    }
    case 'decide':
      return transactions.decide(id, operation, term, context)
    case 'decline':
      return transactions.decline(id, operation, context)
    default:
      return unreachable(operation)
  }
}
