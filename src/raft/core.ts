import { assert } from '../platform/assert.ts'
import type { ReplicaId } from '../protocol/ids.ts'
import { LOG_NUMBER_MAX } from '../protocol/limits.ts'
import { RaftLog } from './log.ts'
import type { Progress } from './progress.ts'
import type {
  HardState,
  Index,
  Message,
  RaftOptions,
  RaftStart,
  Role,
  SnapshotMetadata,
  Term
} from './types.ts'

/**
 * Between the campaigns of two voters that know their leader to be gone. Nodes do not tick
 * together: with one tick between them two may meet all the same, and split the votes.
 */
export const CAMPAIGN_STAGGER_TICKS = 2

/** What a leader knows, for one term. */
export interface LeaderState {
  /** Every member of the active configuration but ourselves, learners too. */
  readonly progress: Map<ReplicaId, Progress>
  /** The empty entry that opened this term. */
  readonly firstIndex: Index
  heartbeatElapsed: number
  /** Bytes of entries proposed in this term and not committed. */
  uncommittedBytes: number
  /** Whom leadership is being handed to; 0: nobody. */
  transferTo: ReplicaId
  transferElapsed: number
  /** Entries were appended since the last tick, and in the one before it. */
  busy: boolean
  wasBusy: boolean
  /** Followers were told of a new commit index by a message of its own since the last tick. */
  commitAnnounced: boolean
  /** Scratch of the commit rule, so that a reply allocates nothing. */
  readonly matches: Index[]
}

/** What was decided and not yet gathered by `ready`. */
export interface Outbox {
  reset: SnapshotMetadata | undefined
  messages: Message[]
  messagesAfterPersist: Message[]
  snapshotsNeeded: ReplicaId[]
}

/** The state of one replica. The files of this room are its parts; `Raft` is its only door. */
export interface Core {
  readonly options: RaftOptions
  readonly self: ReplicaId
  readonly log: RaftLog
  readonly outbox: Outbox
  /** See RaftOptions. */
  preferred: boolean
  role: Role
  term: Term
  /** Whom we voted for in `term`; 0: nobody. */
  vote: ReplicaId
  /** 0: none known. */
  leader: ReplicaId
  /** Ticks since a leader was last heard, a vote given or, leading, the quorum checked. */
  electionElapsed: number
  /** When `electionElapsed` reaches it, a voter campaigns. */
  electionTimeout: number
  /** So many campaigns more follow each other closely; see `leaderGone`. */
  fastCampaignsLeft: number
  /** The answers to our (pre-)campaign. */
  readonly votes: Map<ReplicaId, boolean>
  /** Defined while role is leader. */
  leaderState: LeaderState | undefined
  /** What the driver was last given to persist. */
  submittedHardState: HardState
}

export function newCore(options: RaftOptions, start: RaftStart): Core {
  assert(options.electionTicks > options.heartbeatTicks, 'elections faster than heartbeats')
  assert(options.heartbeatTicks >= 1, 'heartbeatTicks below 1')
  assert(options.self >= 1, 'replica ids start at 1')
  const log = new RaftLog(start, options.tailBytesMax)
  // The log may have been reset to a mark later than a hard state that a crash held back. Nobody
  // has our vote in a term that we never made durable.
  const { term, vote } = start.hardState
  const isBehind = log.lastTerm > term
  const core: Core = {
    options,
    self: options.self,
    log,
    preferred: options.preferred,
    outbox: { reset: undefined, messages: [], messagesAfterPersist: [], snapshotsNeeded: [] },
    role: 'follower',
    term: isBehind ? log.lastTerm : term,
    vote: isBehind ? 0 : vote,
    leader: 0,
    electionElapsed: 0,
    electionTimeout: 0,
    fastCampaignsLeft: 0,
    votes: new Map(),
    leaderState: undefined,
    submittedHardState: start.hardState
  }
  randomizeTimeout(core)
  const { voters } = log.configurations
  // Where there are other nodes, their clocks are asked first: keys would outlive their ttl.
  const isAlone = options.isOnlyNode === true && voters.length === 1 && voters[0] === core.self
  if (isAlone) core.electionTimeout = 1
  return core
}

/**
 * A vote request waits for the disk too: one that left before its term was durable could be
 * answered after a crash that undid both the term and unsynced entries it boasted of, and elect a
 * shorter log.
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

/** `leader` 0: none known. A later term forgets the vote of the earlier one. */
export function becomeFollower(core: Core, term: Term, leader: ReplicaId): void {
  if (leader !== 0) core.fastCampaignsLeft = 0
  changeRole(core, 'follower', term)
  core.leader = leader
}

/** Takes a role and its term, and forgets what belonged to the one before. */
export function changeRole(core: Core, role: Role, term: Term): void {
  assert(term >= core.term, `term ${term} after ${core.term}`)
  if (term > core.term) core.vote = 0
  core.term = term
  core.role = role
  core.leader = 0
  if (role === 'leader') core.fastCampaignsLeft = 0
  core.leaderState = undefined
  core.votes.clear()
  core.electionElapsed = 0
  randomizeTimeout(core)
}

/**
 * Drawn from [E + 1, 2E] ticks: a timeout equal to E could livelock with check-quorum (etcd#10483).
 * Preferred leaders draw from the lower half of it.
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

/** We hear a live leader: rule 3 protects it from candidates. */
export function hasActiveLeader(core: Core): boolean {
  return core.leader !== 0 && core.electionElapsed < core.options.electionTicks
}

/**
 * Learners and those who left the configuration never campaign, nor does anybody in the last term
 * there is.
 */
export function mayCampaign(core: Core): boolean {
  return core.log.configurations.isVoter(core.self) && core.term < LOG_NUMBER_MAX
}
