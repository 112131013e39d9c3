import type { Vote } from '../../../src/base/protocol/commands/result.ts'
import { ROUND_SEQS } from '../../../src/base/protocol/commit/round.ts'
import type { Work } from '../../../src/base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../src/base/protocol/ids.ts'

// The commands of a round with a single transaction, for tests that play its coordinator.

/** The `seq` of the round's DECIDE. */
export const ROUND = ROUND_SEQS
/** The `seq` under which the participants know the transaction. */
export const CHAIN = ROUND + 1

const memberOf = (group: GroupId, work: Work, seq: number) => {
  const parts = [{ group, knownApplied: 1, ...work }]
  return { session: 'f'.repeat(32), seq, parts, predecessors: [], refusal: undefined }
}

export function prepareRound(group: GroupId, work: Work, anchor: GroupId, chain = CHAIN) {
  const chains = [{ seq: chain, members: [memberOf(group, work, chain)] }]
  return { type: 'prepare-round', anchor, anchorKnownApplied: 1, chains } as const
}

export function decideRound(anchor: GroupId, work: Work, votes: readonly Vote[]) {
  const client = { ackedUpTo: 0, knownApplied: 1, idempotent: undefined, isSingleWrite: false }
  const members = [{ ...memberOf(anchor, work, CHAIN), ...client, anchor, votes }]
  return { type: 'decide-round', chains: [{ seq: CHAIN, members }] } as const
}
