import { assert } from '../../base/platform/assert.ts'
import type { ReplicaId } from '../../base/protocol/ids.ts'
import { LOG_NUMBER_MAX } from '../../base/protocol/limits.ts'
import { RaftLog } from './log.ts'
import type { Progress } from './progress.ts'
import { isQuorum } from './quorum.ts'
import type {
  HardState,
  Index,
  Loss,
  Message,
  RaftOptions,
  RaftStart,
  ReplicaLinks,
  Role,
  SnapshotMetadata,
  Term
} from './types.ts'

/**
 * The gap between the campaigns of two voters after their leader has exited. The ticks of different
 * nodes are not aligned, so a gap of one tick could still split the vote.
 */
export const CAMPAIGN_STAGGER_TICKS = 2

/** State that exists only while this replica leads, and is reset every term. */
export interface LeaderState {
  /** Covers every other member of the active configuration, including learners. */
  readonly progress: Map<ReplicaId, Progress>
  /** The index of the empty entry that opened this term. */
  readonly firstIndex: Index
  heartbeatElapsed: number
  /** Bytes of entries proposed in this term and not committed. */
  uncommittedBytes: number
  /** The target of a leadership transfer in progress, or 0. */
  transferTo: ReplicaId
  transferElapsed: number
  hasSentTimeoutNow: boolean
  /**
   * `busy`: entries were appended during the current tick. `wasBusy`: entries were appended during
   * the previous tick.
   */
  busy: boolean
  wasBusy: boolean
  /** Whether `announceCommit` has sent an empty append during the current tick. */
  commitAnnounced: boolean
  /** Since its disk last stored an entry: the ticks in which a quorum was ahead of that disk. */
  outpacedTicks: number
  /** The latest entry that was appended only to compare the disks. */
  comparedIndex: Index
  /** A scratch array for `advanceCommit`, so that handling a reply does not allocate. */
  readonly matches: Index[]
}

export interface Outbox {
  reset: SnapshotMetadata | undefined
  messages: Message[]
  messagesAfterPersist: Message[]
  snapshotsNeeded: ReplicaId[]
}

/** The state of one replica, shared by the files in this folder. Other code uses `Raft`. */
export interface Core {
  readonly options: RaftOptions
  readonly self: ReplicaId
  readonly log: RaftLog
  readonly outbox: Outbox
  preferred: boolean
  /** These two are from the latest tick; see `Input`. */
  isPassive: boolean
  links: ReplicaLinks | undefined
  role: Role
  term: Term
  /** The candidate voted for in `term`, or 0. */
  vote: ReplicaId
  /** 0 if no leader is known. */
  leader: ReplicaId
  /** Ticks since the last leader message or granted vote. A leader resets it at quorum checks. */
  electionElapsed: number
  electionTimeout: number
  /**
   * The last `electionElapsed` at which other data may have held up the leader's messages, or 0.
   */
  delayedAt: number
  /** Whether this candidate campaigns because the leader has asked it to. */
  isTransferee: boolean
  /** A candidate waits this long for the votes of reachable replicas. */
  voteTicksMax: number
  /** The number of remaining campaigns that use a short timeout; see `handleLeaderGone`. */
  fastCampaignsLeft: number
  readonly votes: Map<ReplicaId, boolean>
  leaderState: LeaderState | undefined
  /** The hard state most recently included in a Ready. */
  submittedHardState: HardState
  /** Set until the durable log makes up for it. */
  loss: Loss | undefined
  /** The members that term recovery no longer waits for, and why. */
  readonly excusedMembers: Map<ReplicaId, 'answered' | 'removed'>
}

export function newCore(options: RaftOptions, start: RaftStart): Core {
  assert(options.electionTicks > options.heartbeatTicks, 'electionTicks must exceed heartbeatTicks')
  assert(options.heartbeatTicks >= 1, 'heartbeatTicks must be at least 1')
  assert(options.self >= 1, `the replica id must be at least 1, got ${options.self}`)
  const log = new RaftLog(start, options.tailBytesMax)
  // After a crash, the snapshot's term may be higher than the stored term. Adopting it with no vote
  // is safe: had this replica voted in that term, it would have stored the term first.
  const { term, vote } = start.hardState
  const isBehind = log.lastTerm > term
  const core: Core = {
    options,
    self: options.self,
    log,
    preferred: options.preferred,
    isPassive: false,
    links: undefined,
    outbox: { reset: undefined, messages: [], messagesAfterPersist: [], snapshotsNeeded: [] },
    role: 'follower',
    term: isBehind ? log.lastTerm : term,
    vote: isBehind ? 0 : vote,
    leader: 0,
    electionElapsed: 0,
    electionTimeout: 0,
    delayedAt: 0,
    isTransferee: false,
    voteTicksMax: 0,
    fastCampaignsLeft: 0,
    votes: new Map(),
    leaderState: undefined,
    submittedHardState: start.hardState,
    loss: start.loss,
    excusedMembers: new Map([[options.self, 'answered']])
  }
  if (start.loss?.isTermLost === false)
    becomeFollower(core, Math.max(core.term, start.loss.lastTerm) + 1, 0)
  randomizeTimeout(core)
  const { voters } = log.configurations
  // Campaign immediately only in a single-node cluster. In a larger cluster, the node must first
  // compare its clock with its peers: a leader with a slow clock would let keys outlive their TTL.
  const isAlone = options.isOnlyNode === true && voters.length === 1 && voters[0] === core.self
  if (isAlone) core.electionTimeout = 1
  return core
}

/**
 * Queues `message` for the next Ready. Append replies and vote replies wait for the disk. Unlike in
 * etcd, so do vote requests. Otherwise a crash could lose the new term along with unsynced entries
 * that the request advertised. The replica could then campaign in the same term again, and win with
 * the old votes but a shorter log.
 */
export function send(core: Core, message: Message): void {
  switch (message.type) {
    case 'vote':
    case 'vote-reply':
    case 'pre-vote-reply':
    case 'append-reply':
      core.outbox.messagesAfterPersist.push(message)
      return
    default:
      core.outbox.messages.push(message)
  }
}

/** `leader` is 0 if unknown. */
export function becomeFollower(core: Core, term: Term, leader: ReplicaId): void {
  if (leader !== 0) core.fastCampaignsLeft = 0
  changeRole(core, 'follower', term)
  core.leader = leader
}

/** Resets all state of the previous role. A higher term also clears the vote. */
export function changeRole(core: Core, role: Role, term: Term): void {
  assert(term >= core.term, `the term must not decrease from ${core.term} to ${term}`)
  if (term > core.term) core.vote = 0
  core.term = term
  core.role = role
  core.leader = 0
  if (role === 'leader') core.fastCampaignsLeft = 0
  core.leaderState = undefined
  core.votes.clear()
  core.isTransferee = false
  core.electionElapsed = 0
  randomizeTimeout(core)
}

/**
 * Picks a timeout in [E + 1, 2E], where E is `electionTicks`; exactly E could livelock with
 * CheckQuorum (etcd#10483). Preferred leaders pick from the lower half.
 */
function randomizeTimeout(core: Core): void {
  if (core.fastCampaignsLeft > 0) {
    core.electionTimeout = CAMPAIGN_STAGGER_TICKS * (core.log.configurations.voters.length - 1)
    return
  }
  const { electionTicks, random } = core.options
  const range = core.preferred ? Math.ceil(electionTicks / 2) : electionTicks
  core.electionTimeout = electionTicks + 1 + random.below(range)
}

/**
 * The factor by which election timeouts are extended: that of the nearest reachable quorum. A
 * distant minority therefore does not delay a failover.
 */
export function quorumSlowdown({ links, log, self }: Core): number {
  const { voters, voterSets } = log.configurations
  const slowdownOf = (voter: ReplicaId): number =>
    voter === self ? 1 : (links?.slowdownOf(voter) ?? Number.POSITIVE_INFINITY)
  const ascending = voters
    .map(slowdownOf)
    .filter(Number.isFinite)
    .sort((a, b) => a - b)
  return ascending.find((most) => isQuorum(voterSets, (voter) => slowdownOf(voter) <= most)) ?? 1
}

/**
 * Whether other data may have held up the messages of `replica` since the election timer began.
 * That may have been just before its first tick.
 */
export const mayBeDelayed = ({ links, electionElapsed }: Core, replica: ReplicaId): boolean =>
  links?.mayBeDelayed(replica, electionElapsed - 1) === true

/** Whether a leader was seen recently. If so, vote requests are ignored (Ongaro's thesis 4.2.3). */
export function hasActiveLeader(core: Core): boolean {
  return core.leader !== 0 && core.electionElapsed < core.options.electionTicks
}

export function mayCampaign(core: Core): boolean {
  if (core.loss?.isTermLost || core.options.mayBeOutdated?.()) return false
  return core.log.configurations.isVoter(core.self) && core.term < LOG_NUMBER_MAX
}

export const hasCommittedInTerm = ({ leaderState, log }: Core): boolean =>
  leaderState !== undefined && log.commit >= leaderState.firstIndex

/**
 * Whether the leader may append a configuration. Changes are safe only one at a time, and only
 * after the leader has committed an entry in its term (Ongaro, raft-dev 2015).
 */
export function mayChangeConfiguration(core: Core): boolean {
  if (!hasCommittedInTerm(core)) return false
  return core.log.configurations.activeIndex <= core.log.commit
}
