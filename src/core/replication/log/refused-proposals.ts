import { type GroupId, groupName } from '../../../base/protocol/ids.ts'
import { TICK_MS } from '../../../base/protocol/timing.ts'
import type { Proposal } from '../partition/proposals.ts'
import type { ReplicaLog } from '../replica.ts'
import { type ReplyContent, rejected } from '../replies.ts'

/** Answers the requests of a proposal that did not become an entry of `log`. */
export function refuseProposal(log: ReplicaLog, proposal: Proposal, isOverloaded: boolean): void {
  proposal.respondAll((group) => (isOverloaded ? overloaded(log, group) : notLeader(log, group)))
}

function notLeader(log: ReplicaLog, group: GroupId): ReplyContent {
  const replica = log.get(group)
  return replica?.notLeader() ?? rejected('not_leader', `${groupName(group)} changed its log`)
}

function overloaded({ states }: ReplicaLog, group: GroupId): ReplyContent {
  const details = { waitMs: TICK_MS, applied: states.get(group)?.applied.index ?? 0 }
  return rejected('overloaded', `${groupName(group)} has too many uncommitted writes`, details)
}
