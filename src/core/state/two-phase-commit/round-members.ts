import { probe } from '../../../base/platform/code-probe.ts'
import type { AbortReason, FailedMember, KeyResult } from '../../../base/protocol/result.ts'
import type { Member, TransactionId } from '../../../base/protocol/transaction.ts'
import type { Hold, Writes } from '../keys/holds.ts'
import type { CommandContext } from '../keys/keys.ts'
import { keyText, transactionName } from '../rows/row-keys.ts'
import { hasRun } from '../sessions/predecessors.ts'
import type { Session } from '../sessions/sessions.ts'
import {
  type Aborted,
  aborted,
  BLOCKED,
  type Evaluation,
  revisionIn,
  UNDECIDABLE
} from './dry-run.ts'
import { holdText, type PreparedMember } from './intents.ts'

export interface MemberDeps {
  /** Undefined if the member has a result already, or its session refuses it. */
  admit(member: Member): { readonly session: Session; readonly context: CommandContext } | undefined
  /** Whether the transaction has a prepared part or a record under its own id. */
  isInProgress(id: TransactionId): boolean
  /** Evaluates the member as if `earlier` had been written. */
  evaluate(member: Member, context: CommandContext, earlier: Writes): Evaluation | Aborted
}

/**
 * Evaluates the members of a round in order, each on the writes of those before it. If any fail,
 * the round is aborted, and the result names them all. The holds are those of the last writers.
 */
export function evaluateRound(
  members: readonly Member[],
  time: number,
  deps: MemberDeps
): Evaluation | Aborted {
  const written: Writes = new Map()
  const holds = new Map<string, Hold>()
  const passed = new Map<string, PreparedMember>()
  const results: KeyResult[] = []
  const failed: FailedMember[] = []
  let isUndecidable = false
  for (const member of members) {
    const { session, seq } = member
    const own = evaluateMember(member, { written, passed }, deps)
    if ('why' in own) {
      isUndecidable ||= own === UNDECIDABLE
      failed.push({ session, seq, why: own.why })
      continue
    }
    const writes = own.holds.filter((hold) => hold.type === 'write')
    for (const write of writes) written.set(keyText(write.key), write)
    for (const hold of own.holds) holds.set(holdText(hold), written.get(holdText(hold)) ?? hold)
    results.push(...own.results)
    passed.set(transactionName(member), { session, seq, revision: revisionIn(own) ?? 0, writes })
  }
  if (isUndecidable) return UNDECIDABLE
  if (failed.length > 0) return { type: 'aborted', why: 'ended', failed }
  return { results, holds: [...holds.values()], expiryTime: time, members: [...passed.values()] }
}

function evaluateMember(
  member: Member,
  { written, passed }: { written: Writes; passed: ReadonlyMap<string, PreparedMember> },
  deps: MemberDeps
): Evaluation | Aborted {
  const admission = deps.isInProgress(member) ? undefined : deps.admit(member)
  if (admission === undefined) return aborted('ended')
  const { session, context } = admission
  const own = deps.evaluate(member, context, written)
  const precedes = (seq: number): boolean =>
    passed.has(transactionName({ session: member.session, seq })) ||
    hasRun(session.results.get(seq))
  // The intent that blocks it may be that of a predecessor, whose RESOLVE is on its way.
  if (own !== BLOCKED && !member.predecessors.every(precedes)) return aborted('ended')
  if (!('why' in own) || own === UNDECIDABLE || !dependsOn(member, own.why, written)) return own
  // The earlier members have not committed, so their values must not decide anything.
  probe('state: a member of a round fails after an earlier one')
  return BLOCKED
}

function dependsOn({ checks, writes }: Member, why: AbortReason, written: Writes): boolean {
  if (why === 'fenced') return false
  const items = why === 'moved' ? checks : writes
  return items.some((item) => 'key' in item && written.has(keyText(item.key)))
}
