import { probe } from '../../base/platform/code-probe.ts'
import type { ReplicaId } from '../../base/protocol/ids.ts'
import {
  becomeFollower,
  type Core,
  changeRole,
  mayBeDelayed,
  mayCampaign,
  quorumSlowdown,
  send
} from './core.ts'
import { becomeLeader } from './leader.ts'
import { covers } from './loss.ts'
import { isQuorum, voteOutcome } from './quorum.ts'
import type { HardState, Message } from './types.ts'

type VoteRequest = Extract<Message, { type: 'vote' | 'pre-vote' }>
type VoteReply = Extract<Message, { type: 'vote-reply' | 'pre-vote-reply' }>

/** A candidate waits for delayed votes for at most this many election timeouts. */
const VOTE_TIMEOUTS_MAX = 15
/** After a rejection, the other votes may take this many times as long as that has taken. */
const REJECTION_FACTOR = 3

export function tickElection(core: Core): void {
  const elapsed = ++core.electionElapsed
  if (elapsed === 1) core.delayedAt = 0
  const leader = expectedLeader(core)
  const lacksHeartbeat = leader !== 0 && elapsed >= 2 * core.options.heartbeatTicks
  if (lacksHeartbeat && mayBeDelayed(core, leader)) {
    // The first answer is urgent, because the leader may not have measured the slow link yet.
    const isDue = core.delayedAt === 0 || elapsed % core.options.heartbeatTicks === 0
    core.delayedAt = elapsed
    if (isDue) answerDelayedHeartbeat(core, leader)
  } else if (awaitsVotes(core)) {
    if (elapsed % (2 * core.options.heartbeatTicks) === 0) requestVotes(core, 'vote')
  } else if (!core.isPassive && hasTimedOut(core)) campaign(core)
}

/** The first heartbeat of the candidate that a follower has voted for can be delayed too. */
function expectedLeader({ leader, role, vote, self, fastCampaignsLeft }: Core): ReplicaId {
  const awaitsResult = leader === 0 && role === 'follower' && fastCampaignsLeft === 0
  return awaitsResult && vote !== self ? vote : leader
}

/**
 * A vote that a reachable replica still owes is only lost, or delayed by its link or its disk. So a
 * candidate repeats its requests instead of starting over, which also keeps its voters from
 * campaigning.
 */
function awaitsVotes(core: Core): boolean {
  const { role, electionElapsed, voteTicksMax, votes, links, log, self } = core
  if (role !== 'candidate' || electionElapsed >= voteTicksMax) return false
  const mayGrant = (voter: ReplicaId): boolean =>
    votes.get(voter) ?? (voter === self || links?.slowdownOf(voter) !== undefined)
  return isQuorum(log.configurations.voterSets, mayGrant)
}

/** After a long delay, the random part of the timeout is still left, or the vote would split. */
function hasTimedOut(core: Core): boolean {
  const { electionElapsed, electionTimeout, delayedAt, options } = core
  if (electionElapsed < electionTimeout) return false
  const slowdown = quorumSlowdown(core)
  const excusedTicks = Math.max(0, delayedAt - options.electionTicks * slowdown)
  return electionElapsed - excusedTicks >= electionTimeout * slowdown
}

/**
 * The leader cannot see that its heartbeats wait behind its other data, and would fail its quorum
 * check. A heartbeat reply confirms neither entries nor reads, so it is safe to send one unasked.
 */
function answerDelayedHeartbeat(core: Core, leader: ReplicaId): void {
  probe('raft: a follower waits for heartbeats behind other data')
  send(core, { type: 'heartbeat-reply', from: core.self, to: leader, term: core.term })
}

/**
 * Starts a pre-vote (Ongaro's thesis 9.6), so that a replica that cannot win does not raise the
 * term. Keeps the term and vote, but forgets the leader and earlier vote replies (raft-rs#83).
 */
export function campaign(core: Core): void {
  if (core.role === 'leader' || !mayCampaign(core)) return
  if (core.fastCampaignsLeft > 0) core.fastCampaignsLeft--
  changeRole(core, 'pre-candidate', core.term)
  core.votes.set(core.self, mayVoteForItself(core))
  requestVotes(core, 'pre-vote')
  tallyVotes(core)
}

/**
 * Becomes a candidate. `transfer` is true for a leadership transfer: voters may then vote even if
 * they have recently heard from a leader.
 */
export function startElection(core: Core, transfer: boolean): void {
  if (!mayCampaign(core)) return
  changeRole(core, 'candidate', core.term + 1)
  core.vote = core.self
  core.isTransferee = transfer
  core.voteTicksMax = VOTE_TIMEOUTS_MAX * core.options.electionTicks
  // The candidate's own vote counts only once it is durable; see `countOwnVote`.
  requestVotes(core, 'vote')
}

/** Counts the candidate's own vote once a crash can no longer undo it (nebula#3415). */
export function countOwnVote(core: Core, hardState: HardState): void {
  if (core.role !== 'candidate') return
  if (hardState.term !== core.term || hardState.vote !== core.self) {
    probe('raft: own vote becomes durable after the campaign has ended')
    return
  }
  core.votes.set(core.self, mayVoteForItself(core))
  tallyVotes(core)
}

/**
 * A replica that lacks lost entries can still win, if a quorum of others proves them uncommitted.
 */
const mayVoteForItself = ({ loss, log }: Core): boolean => covers(loss, log.last, log.lastTerm)

/**
 * Grants or rejects a vote or pre-vote. Learners vote too, because they may have been promoted
 * without knowing it yet. A grant echoes the requested term. A rejection carries the local term, so
 * that a stale pre-candidate catches up.
 */
export function handleVoteRequest(core: Core, request: VoteRequest): void {
  const preVote = request.type === 'pre-vote'
  const canVote =
    core.vote === request.from ||
    (core.vote === 0 && core.leader === 0) ||
    (preVote && request.term > core.term)
  const coversLoss = covers(core.loss, request.lastIndex, request.lastTerm)
  const granted = canVote && coversLoss && core.log.isUpToDate(request.lastIndex, request.lastTerm)
  send(core, {
    type: preVote ? 'pre-vote-reply' : 'vote-reply',
    from: core.self,
    to: request.from,
    term: granted ? request.term : core.term,
    rejected: !granted
  })
  if (canVote && !granted) probe('raft: rejects a candidate with an outdated log')
  if (granted && !preVote) {
    core.electionElapsed = 0
    core.vote = request.from
  }
  if (!preVote || request.term <= core.term) return
  if (granted) yieldToRival(core, request)
  else if (shouldCampaignInstead(core, request)) {
    probe('raft: campaigns in place of a follower with a shorter log')
    campaign(core)
  }
}

/**
 * A deferred follower lacks committed entries, so it cannot use its turn to campaign. A replica that
 * has them and has lost the leader too takes that turn, instead of waiting for its own.
 */
function shouldCampaignInstead(core: Core, { from, lastIndex, lastTerm }: VoteRequest): boolean {
  const { log, leader, role, electionElapsed, delayedAt, options } = core
  if (core.isPassive || role === 'candidate' || log.isUpToDate(lastIndex, lastTerm)) return false
  const isSilent = electionElapsed - delayedAt >= options.electionTicks * quorumSlowdown(core)
  if (leader === 0 ? core.fastCampaignsLeft === 0 : !isSilent) return false
  // Another campaign would split the vote if the sender can still win.
  const decides = isQuorum(log.configurations.voterSets, (one) => one === from || one === core.self)
  return decides || lastIndex < log.commit
}

/** Several replicas may take the same turn. The longest log keeps it, and then the lowest id. */
function yieldToRival(core: Core, { from, lastIndex, lastTerm }: VoteRequest): void {
  const { role, log, self } = core
  const isEqual = lastIndex === log.last && lastTerm === log.lastTerm
  if (role === 'pre-candidate' && (!isEqual || from < self)) becomeFollower(core, core.term, 0)
}

/** Ignores replies that do not belong to the current campaign. */
export function handleVoteReply(core: Core, reply: VoteReply): void {
  if (reply.type === 'vote-reply') {
    if (core.role !== 'candidate' || reply.term !== core.term) {
      probe('raft: receives a vote after the campaign has ended')
      return
    }
  } else {
    const expectedTerm = reply.rejected ? core.term : core.term + 1
    if (core.role !== 'pre-candidate' || reply.term !== expectedTerm) return
  }
  if (core.votes.has(reply.from)) return
  core.votes.set(reply.from, !reply.rejected)
  if (reply.rejected && core.role === 'candidate') {
    // There may be a rival, and the deciding vote may be on a disk that hangs.
    core.voteTicksMax = Math.min(core.voteTicksMax, REJECTION_FACTOR * core.electionElapsed)
    core.electionElapsed = 0
  }
  tallyVotes(core)
}

function requestVotes(core: Core, type: 'vote' | 'pre-vote'): void {
  const { self: from, isTransferee: transfer, log } = core
  const term = type === 'vote' ? core.term : core.term + 1
  const request = { type, from, term, transfer, lastIndex: log.last, lastTerm: log.lastTerm }
  for (const to of log.configurations.voters) if (to !== from) send(core, { ...request, to })
}

function tallyVotes(core: Core): void {
  const { configurations } = core.log
  // As a voter set of its own, each voter is a majority that the candidate needs.
  const outcome = core.options.needsAllVotes?.()
    ? voteOutcome(
        configurations.voters.map((voter) => [voter]),
        core.votes
      )
    : voteOutcome(configurations.voterSets, core.votes)
  if (outcome === 'lost') {
    probe('raft: loses an election')
    becomeFollower(core, core.term, 0)
  } else if (outcome === 'won') {
    if (core.role === 'pre-candidate') startElection(core, false)
    else becomeLeader(core)
  }
}
