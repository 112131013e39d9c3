import { assert } from '../../base/platform/assert.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { Command } from '../../base/protocol/commands/command.ts'
import type { AbortReason, Result } from '../../base/protocol/commands/result.ts'
import type { Member } from '../../base/protocol/commit/round-steps.ts'
import type { Part, Predecessor } from '../../base/protocol/commit/transaction.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { Hold, Writes } from './keys/holds.ts'
import type { CommandContext } from './keys/keys.ts'
import { keyText } from './rows/row-keys.ts'
import { hasRun } from './sessions/predecessors.ts'
import type { StateMachine } from './state-machine.ts'
import {
  aborted,
  BLOCKED,
  type Evaluation,
  revisionIn,
  UNDECIDABLE
} from './two-phase-commit/dry-run.ts'
import { holdText, type PreparedMember } from './two-phase-commit/intents.ts'

/** Advances a partition to the entry. Undefined if it has left the log, or has pending chunks. */
export type Enter = (group: GroupId) => StateMachine | undefined

/** A part of a member that has passed its checks, and has not changed anything yet. */
export interface PassedPart {
  readonly member: Member
  readonly part: Part
  readonly state: StateMachine
  readonly context: CommandContext
  readonly evaluation: Evaluation
}

/** The parts of a member that has passed, or the result of one that has failed. */
export type Verdict = readonly PassedPart[] | Result

export const hasPassed = (verdict: Verdict): verdict is readonly PassedPart[] =>
  Array.isArray(verdict)

/** The member has failed for a reason that says nothing about its keys. */
export const NOT_ADMITTED = aborted('ended')

/**
 * Evaluates the members of a chain in order, each on the writes of those that have passed before
 * it. `admit` returns the result of a member that must not run.
 */
export function evaluateChain<M extends Member>(
  members: readonly M[],
  command: Command,
  enter: Enter,
  admit: (member: M) => Result | undefined
): readonly Verdict[] {
  const written: Writes | undefined = members.length > 1 ? new Map() : undefined
  const verdicts: Verdict[] = []
  const precedes = ({ session }: Member, { group, seq }: Predecessor): boolean => {
    const verdict = verdicts.findLast(
      (_, i) => members[i]?.seq === seq && members[i].session === session
    )
    if (verdict !== undefined) return hasPassed(verdict)
    return hasRun(enter(group)?.sessions.find(session)?.results.get(seq))
  }
  for (const member of members) {
    const { refusal, predecessors } = member
    let verdict =
      (refusal && aborted(refusal)) ?? admit(member) ?? evaluate(member, command, enter, written)
    // The intent that blocks it may be that of a predecessor, whose RESOLVE is on its way.
    if (verdict !== BLOCKED && !predecessors.every((one) => precedes(member, one)))
      verdict = NOT_ADMITTED
    verdicts.push(verdict)
    if (written === undefined || !hasPassed(verdict)) continue
    for (const { evaluation } of verdict)
      for (const hold of evaluation.holds)
        if (hold.type === 'write') written.set(keyText(hold.key), hold)
  }
  if (!verdicts.includes(UNDECIDABLE)) return verdicts
  for (const part of members.flatMap(({ parts }) => parts)) {
    const state = enter(part.group)
    state?.transactions.loseWrites(part, state.nextContext())
  }
  return members.map(() => UNDECIDABLE)
}

function evaluate(member: Member, command: Command, enter: Enter, earlier?: Writes): Verdict {
  const passed: PassedPart[] = []
  for (const part of member.parts) {
    const state = enter(part.group)
    if (state === undefined) return BLOCKED
    const { transactions, barriers } = state
    transactions.hasRounds = true
    const barred = barriers.admit(command, transactions, part)
    assert(barred !== 'waits', 'a member of a round waits at a barrier')
    if (barred !== undefined) return barred
    const context = state.nextContext()
    const evaluation = transactions.evaluate(part, context, earlier)
    if (evaluation === UNDECIDABLE) continue
    if ('by' in evaluation) return BLOCKED
    if (!('why' in evaluation)) passed.push({ member, part, state, context, evaluation })
    else if (earlier === undefined || !dependsOn(part, evaluation.why, earlier)) return evaluation
    else {
      // The earlier members have not committed, so their values must not decide anything.
      probe('state: a member of a round fails after an earlier one')
      return BLOCKED
    }
  }
  return passed.length < member.parts.length ? UNDECIDABLE : passed
}

function dependsOn({ checks, writes }: Part, why: AbortReason, earlier: Writes): boolean {
  if (why === 'fenced') return false
  const items = why === 'moved' ? checks : writes
  return items.some((item) => 'key' in item && earlier.has(keyText(item.key)))
}

/** Joins the parts of a chain in one partition. A key has the hold of its last writer, if any. */
export function joinParts(
  { member, evaluation: first }: PassedPart,
  parts: readonly PassedPart[]
): Evaluation {
  const { expiryTime } = first
  if (parts.length === 1) {
    const members = [{ session: member.session, seq: member.seq, revision: 0, writes: [] }]
    return { results: first.results, holds: first.holds, expiryTime, members }
  }
  const holds = new Map<string, Hold>()
  const members = parts.map(({ member: { session, seq }, evaluation }): PreparedMember => {
    for (const hold of evaluation.holds)
      if (hold.type === 'write' || !holds.has(holdText(hold))) holds.set(holdText(hold), hold)
    const writes = evaluation.holds.filter((hold) => hold.type === 'write')
    return { session, seq, revision: revisionIn(evaluation) ?? 0, writes }
  })
  return { results: [], holds: [...holds.values()], expiryTime, members }
}
