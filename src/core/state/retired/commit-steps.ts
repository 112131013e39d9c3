import { unreachable } from '../../../base/platform/assert.ts'
import type { Command } from '../../../base/protocol/commands/command.ts'
import type { Result } from '../../../base/protocol/commands/result.ts'
import type { RetiredStep } from '../../../base/protocol/commit/retired-steps.ts'
import type { AnchoredTransaction, Work } from '../../../base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../base/protocol/ids.ts'
import type { CommandContext } from '../keys/keys.ts'
import type { LogPosition } from '../log/log-layout.ts'
import type { PartitionStamps } from '../log/stamps.ts'
import { aborted, BLOCKED, UNDECIDABLE } from '../two-phase-commit/dry-run.ts'
import { COMMITTED, type Transactions } from '../two-phase-commit/transactions.ts'

/*
 * Applies the steps of two-phase commit that a release before version 7 has left in a log. They
 * cannot be converted when the log is opened: a node does not know which of them are committed, and
 * each replica has stopped at another one. So their effect must never change. The digests in
 * test/processes/releases/fixtures check that.
 */

export interface Participant {
  readonly group: GroupId
  readonly applied: LogPosition
  readonly stamps: PartitionStamps
  readonly transactions: Transactions
}

/** A step, with its transaction as the anchor knows it. */
type Step<Type> = Extract<RetiredStep, { readonly type: Type }> & {
  readonly ref: AnchoredTransaction
}

const OVERLOADED = aborted('overloaded')

export function runRetiredStep(
  partition: Participant,
  { session, seq, knownApplied }: Command,
  step: RetiredStep,
  context: CommandContext
): Result {
  const ref = { session, seq, anchor: partition.group, knownApplied }
  switch (step.type) {
    case 'create':
      return create(partition, { ...step, ref }, context)
    case 'prepare': {
      const anchored = { ...ref, anchor: step.anchor, knownApplied: step.anchorKnownApplied }
      const part = partition.transactions.part(ref)
      if (part !== undefined) return { type: 'prepared', vote: part.vote }
      return prepare(partition, anchored, step.work, context)
    }
    case 'commit':
      return commit(partition, { ...step, ref }, context)
    case 'decide':
      return decide(partition, { ...step, ref }, context)
    default:
      return unreachable(step)
  }
}

function create(partition: Participant, step: Step<'create'>, context: CommandContext): Result {
  const {
    transactions,
    applied: { term }
  } = partition
  const { ref, work, others, idempotent } = step
  const id = { session: ref.session, seq: ref.seq }
  const known = transactions.record(id)
  if (known !== undefined) {
    const part = transactions.part(id)
    const isRepeat = known.state === 'pending' && known.term === term && part !== undefined
    return isRepeat ? { type: 'prepared', vote: part.vote } : transactions.decision(id)
  }
  if (transactions.isFull('records')) return OVERLOADED
  const before = idempotent && transactions.claim(idempotent, context)
  if (before !== undefined) return 'by' in before ? BLOCKED : before
  const result = prepare(partition, ref, work, context)
  if (result.type !== 'prepared') return result
  const { tables } = transactions
  const idempotency = idempotent && { idempotent: tables.idempotent.begin(id, idempotent) }
  tables.sessions.pin(id.session)
  tables.records.set({ id, term, others, time: context.time, ...idempotency, state: 'pending' })
  return result
}

function prepare(
  { transactions }: Participant,
  ref: AnchoredTransaction,
  work: Work,
  context: CommandContext
): Result {
  if (transactions.hasRounds) return aborted('ended')
  const evaluation = transactions.evaluate(work, context)
  if (evaluation === UNDECIDABLE) transactions.loseWrites(work, context)
  if ('why' in evaluation) return evaluation
  if ('by' in evaluation) return BLOCKED
  if (transactions.isFull('parts')) return OVERLOADED
  transactions.tables.sessions.pin(ref.session)
  return { type: 'prepared', vote: transactions.hold(ref, work, evaluation, context) }
}

/** Changes nothing unless the record is pending, and was created in the step's term. */
function commit(
  { transactions, stamps }: Participant,
  { ref, term, votes }: Step<'commit'>,
  context: CommandContext
): Result {
  const [record, part] = [transactions.record(ref), transactions.part(ref)]
  if (record?.state !== 'pending' || record.term !== term || part === undefined)
    return transactions.decision(ref)
  const { records, idempotent, sessions } = transactions.tables
  records.set({ ...record, state: 'committed', stamp: stamps.applied })
  transactions.resolveIfPrepared(ref, COMMITTED, context)
  const result = { type: 'transacted', votes: [part.vote, ...votes] } as const
  idempotent.commit(record, result.votes)
  sessions.storeDecision(ref, result, context)
  return result
}

/** Commits if the anchor's part can run now. All other participants are prepared. */
function decide(
  { transactions, stamps, applied: { term } }: Participant,
  { ref: { session, seq }, work, votes }: Step<'decide'>,
  context: CommandContext
): Result {
  const id = { session, seq }
  if (transactions.record(id) !== undefined) return transactions.decision(id)
  if (transactions.isFull('records')) return OVERLOADED
  const own = transactions.transact(id, { work }, context)
  if ('by' in own) return BLOCKED
  if (own.type !== 'transacted') return own
  const { records, sessions } = transactions.tables
  const others = votes.map(({ group }) => group)
  sessions.pin(session)
  records.set({ id, term, others, time: context.time, state: 'committed', stamp: stamps.applied })
  return { type: 'transacted', votes: own.votes.concat(votes) }
}
