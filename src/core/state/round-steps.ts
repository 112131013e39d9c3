import { assert } from '../../base/platform/assert.ts'
import { equalBytes } from '../../base/protocol/bytes.ts'
import type { Command } from '../../base/protocol/commands/command.ts'
import type { AbortReason, Ballot, Result, Vote } from '../../base/protocol/commands/result.ts'
import {
  type Chain,
  type DecidedMember,
  type RoundStep,
  type RoundStepOf,
  resultOf
} from '../../base/protocol/commit/round-steps.ts'
import type { TransactionId } from '../../base/protocol/commit/transaction.ts'
import { SYSTEM_GROUP } from '../../base/protocol/ids.ts'
import { NOT_A_PARTITION } from './commands/misplaced-commands.ts'
import { SKIPPED } from './one-entry-commit.ts'
import {
  type Enter,
  evaluateChain,
  hasPassed,
  joinParts,
  NOT_ADMITTED,
  type PassedPart,
  type Verdict
} from './round-chains.ts'
import type { Admission, ApplyResult, StateMachine } from './state-machine.ts'
import { aborted, BLOCKED } from './two-phase-commit/dry-run.ts'
import type { RecordedChain } from './two-phase-commit/transaction-records.ts'
import { COMMITTED } from './two-phase-commit/transactions.ts'

// Applies the commands of a round to the partitions of one log (docs/contributing/internals.md).
// test/model/commit-rounds.ts checks the rules. Change the model first.

/** A member that has no outcome yet, with the partition that will store it. */
interface Admitted {
  readonly member: DecidedMember
  readonly anchor: StateMachine
  readonly admission: Admission
}

const DONE: Result = { type: 'done' }
const DECIDED: Result = { type: 'voted', ballots: [] }
const OVERLOADED = aborted('overloaded')

/** `target` is the partition that the command was sent to. */
export function runRoundStep(
  command: Command,
  operation: RoundStep,
  target: StateMachine,
  enter: Enter
): ApplyResult {
  if (target.chunks.pending) return SKIPPED
  if (target.group === SYSTEM_GROUP) return { type: 'result', result: NOT_A_PARTITION }
  if (operation.type === 'resolve-round')
    return { type: 'result', result: resolve(command, operation, enter) }
  const admission = target.admit(command)
  if ('type' in admission) return admission
  const isPrepare = operation.type === 'prepare-round'
  target.storeResult(admission, command.seq, isPrepare ? DONE : DECIDED)
  const ballots = isPrepare
    ? prepare(command, operation, enter)
    : decide(command, operation, target, enter)
  return { type: 'result', result: { type: 'voted', ballots } }
}

function prepare(
  command: Command,
  operation: RoundStepOf<'prepare-round'>,
  enter: Enter
): Ballot[] {
  const { anchor, anchorKnownApplied: knownApplied } = operation
  const ballots: Ballot[] = []
  for (const { seq, members } of operation.chains) {
    const verdicts = evaluateChain(members, command, enter, ({ parts }) =>
      parts.some(({ group }) => enter(group)?.transactions.isFull('parts')) ? OVERLOADED : undefined
    )
    if (!verdicts.every(hasPassed)) {
      ballots.push(...verdicts.map(failureIn))
      continue
    }
    const ref = { session: command.session, seq, anchor, knownApplied }
    for (const parts of byPartition(verdicts)) {
      const [first] = parts
      assert(first !== undefined, 'a chain has no part in one of its partitions')
      const checks = parts.flatMap(({ part }) => part.checks)
      first.state.transactions.hold(ref, { checks }, joinParts(first, parts), first.context)
    }
    for (const parts of verdicts) ballots.push(parts.map(voteOf))
  }
  return ballots
}

function byPartition(members: readonly (readonly PassedPart[])[]): Iterable<readonly PassedPart[]> {
  if (members.length > 1) return Map.groupBy(members.flat(), ({ state }) => state).values()
  return members[0]?.map((part) => [part]) ?? []
}

const voteOf = ({ state, context, evaluation }: PassedPart): Vote => ({
  group: state.group,
  applied: context.index,
  results: evaluation.results
})

const failureIn = (verdict: Verdict): AbortReason | undefined =>
  hasPassed(verdict) ? undefined : verdict.type === 'aborted' ? verdict.why : 'ended'

function decide(
  command: Command,
  { chains }: RoundStepOf<'decide-round'>,
  target: StateMachine,
  enter: Enter
): Ballot[] {
  const { session } = command
  const ballots: Ballot[] = []
  const recorded: RecordedChain[] = []
  for (const chain of chains) {
    const id = { session, seq: chain.seq }
    // A participant that has waited too long has stored an abort under the chain's id.
    const refusal = target.lookup(session, chain.seq) ? NOT_ADMITTED : undefined
    const full = target.transactions.isFull('records') ? OVERLOADED : undefined
    const own = decideChain(chain, command, enter, refusal ?? full)
    ballots.push(...own)
    if (!Array.isArray(own[0])) continue
    const votes = resolveLocalParts(id, chain, enter)
    if (votes.length > 0) recorded.push({ seq: chain.seq, votes })
  }
  if (recorded.length > 0)
    target.transactions.recordRound({ session, seq: command.seq }, recorded, target.time)
  return ballots
}

function decideChain(
  { members }: Chain<DecidedMember>,
  command: Command,
  enter: Enter,
  refusal: Result | undefined
): readonly Ballot[] {
  const admitted: Admitted[] = []
  const verdicts = evaluateChain(members, command, enter, (member) => {
    const anchor = enter(member.anchor)
    if (anchor === undefined || refusal !== undefined) return refusal ?? BLOCKED
    const admission = admit(member, anchor, members)
    if ('type' in admission) return admission
    admitted.push({ member, anchor, admission })
    return undefined
  })
  if (verdicts.every(hasPassed))
    return verdicts.map((parts, i) => {
      const own = admitted[i]
      assert(own !== undefined, 'a member has passed without being admitted')
      return commit(own, parts)
    })
  // The coordinator would decline a single member with another entry, so store its failure now.
  const [only] = members.length === 1 ? admitted : []
  const [verdict = BLOCKED] = verdicts
  const isFinal = !hasPassed(verdict) && verdict !== NOT_ADMITTED && verdict !== BLOCKED
  if (only && isFinal && !only.member.isSingleWrite)
    only.anchor.storeResult(only.admission, only.member.seq, verdict)
  return verdicts.map(failureIn)
}

/** Checks that the member has no outcome yet, under its id or under its idempotency key. */
function admit(
  member: DecidedMember,
  anchor: StateMachine,
  chain: readonly DecidedMember[]
): Admission | Result {
  const { transactions } = anchor
  const admission = anchor.admit(member)
  if ('type' in admission) return NOT_ADMITTED
  // An attempt of version 6 is still pending.
  if (transactions.record(member) !== undefined) return BLOCKED
  const { idempotent } = member
  if (idempotent === undefined) return admission
  const { key } = idempotent.idempotency
  const first = chain.find(
    (one) => one.idempotent && equalBytes(one.idempotent.idempotency.key, key)
  )
  const before = transactions.claim(idempotent, admission.context)
  if (first !== member || (before && 'by' in before)) return BLOCKED
  return before === undefined ? admission : NOT_ADMITTED
}

function commit(
  { member, anchor, admission }: Admitted,
  parts: readonly PassedPart[]
): readonly Vote[] {
  const votes = parts.map(({ state, evaluation, context }) => {
    state.history.beginMember(member.isSingleWrite ? undefined : member)
    return state.transactions.commitPart(evaluation, context)
  })
  votes.push(...member.votes)
  const rankOf = ({ group }: Vote): number => (group === member.anchor ? 0 : group)
  if (votes.length > 2 || votes[0]?.group !== member.anchor)
    votes.sort((a, b) => rankOf(a) - rankOf(b))
  if (member.idempotent) anchor.transactions.storeVotes(member, member.idempotent, votes)
  anchor.storeResult(admission, member.seq, resultOf(votes, member.isSingleWrite))
  return votes
}

/** Commits the prepared parts that are in this log, and returns one vote for each of the others. */
function resolveLocalParts(
  id: TransactionId,
  { members }: Chain<DecidedMember>,
  enter: Enter
): RecordedChain['votes'] {
  const others: Vote[] = []
  for (const { votes } of members) {
    for (const vote of votes) {
      const state = enter(vote.group)
      if (state !== undefined)
        state.transactions.resolveIfPrepared(id, COMMITTED, state.nextContext())
      else if (members.length === 1 || others.every(({ group }) => group !== vote.group))
        others.push(vote)
    }
  }
  return others
}

function resolve(
  { session }: Command,
  { parts, stamp }: RoundStepOf<'resolve-round'>,
  enter: Enter
): Result {
  let result = DONE
  for (const { group, seq, committed } of parts) {
    const state = enter(group)
    if (state === undefined) result = { type: 'absent' }
    state?.transactions.resolveIfPrepared(
      { session, seq },
      { committed, stamp },
      state.nextContext()
    )
  }
  return result
}
