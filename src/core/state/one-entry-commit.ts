import type { Command, Operation } from '../../base/protocol/commands/command.ts'
import type { Result } from '../../base/protocol/commands/result.ts'
import type { Part, TransactionId } from '../../base/protocol/commit/transaction.ts'
import type { CommandContext } from './keys/keys.ts'
import { isOutOfOrder } from './sessions/predecessors.ts'
import type { Admission, ApplyResult, StateMachine } from './state-machine.ts'
import { BLOCKED, type Evaluation, UNDECIDABLE } from './two-phase-commit/dry-run.ts'
import { type Blocked, COMMITTED } from './two-phase-commit/transactions.ts'

export const SKIPPED: ApplyResult = { type: 'skipped' }

type Transact = Extract<Operation, { readonly type: 'transact' }>

/**
 * Runs a transaction whose partitions share a log: all parts take effect, or none. `states` has the
 * partition of each part, within an entry. Another attempt of the same command may be using
 * two-phase commit (test/model/commit-rounds.ts), which has to finish what it has begun.
 */
export function commitInOneEntry(
  command: Command,
  operation: Transact,
  states: readonly StateMachine[]
): ApplyResult {
  for (const [i, { transactions, chunks, barriers }] of states.entries()) {
    if (chunks.pending) return SKIPPED
    if (transactions.part(command) ?? transactions.record(command)) return SKIPPED
    if (barriers.admit(command, transactions, operation.parts[i]) !== undefined) return SKIPPED
  }
  const { session, seq, ackedUpTo } = command
  const admissions: Admission[] = []
  const withSessions = operation.hasOneResult ? states.slice(0, 1) : states
  for (const [i, state] of withSessions.entries()) {
    const { knownApplied } = i === 0 ? command : (operation.parts[i] as Part)
    const admission = state.admit({ session, seq, ackedUpTo, knownApplied })
    if ('type' in admission) return i === 0 ? admission : SKIPPED
    admissions.push(admission)
  }
  const contexts = states.map((state, i) => {
    state.history.beginCommand(command)
    return admissions[i]?.context ?? state.nextContext()
  })
  const isEarly = withSessions.some(({ group }, i) =>
    isOutOfOrder(command, group, (admissions[i] as Admission).session)
  )
  const outcome = isEarly ? BLOCKED : run(command, operation, states, contexts)
  // The leader lets the command wait. The entries of version 7 abort it instead.
  if ('by' in outcome && operation.hasOneResult) return { type: 'blocked', by: outcome.by }
  const result = 'by' in outcome ? BLOCKED : outcome
  states[0]?.storeResult(admissions[0] as Admission, seq, result)
  // Store a result in the other partitions too. Otherwise a late PREPARE of version 6 would
  // prepare its part again, find the anchor committed, and apply the part twice.
  for (let i = 1; i < admissions.length && result.type === 'transacted'; i++)
    states[i]?.storeResult(admissions[i] as Admission, seq, COMMITTED)
  return { type: 'result', result }
}

function run(
  id: TransactionId,
  { parts, idempotent }: Transact,
  states: readonly StateMachine[],
  contexts: readonly CommandContext[]
): Result | Blocked {
  const anchor = (states[0] as StateMachine).transactions
  const contextOf = (i: number): CommandContext => contexts[i] as CommandContext
  const before = idempotent && anchor.claim(idempotent, contextOf(0))
  if (before !== undefined) return before
  const evaluations: Evaluation[] = []
  for (const [i, { transactions }] of states.entries()) {
    const evaluation = transactions.evaluate(parts[i] as Part, contextOf(i))
    if (evaluation === UNDECIDABLE) continue
    if ('why' in evaluation || 'by' in evaluation) return evaluation
    evaluations.push(evaluation)
  }
  if (evaluations.length < states.length) {
    for (const [i, { transactions }] of states.entries())
      transactions.loseWrites(parts[i] as Part, contextOf(i))
    return UNDECIDABLE
  }
  const votes = states.map(({ transactions }, i) =>
    transactions.commitPart(evaluations[i] as Evaluation, contextOf(i))
  )
  if (idempotent !== undefined) anchor.storeVotes(id, idempotent, votes)
  return { type: 'transacted', votes }
}
