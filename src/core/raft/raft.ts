import { unreachable } from '../../base/platform/assert.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { ReplicaId } from '../../base/protocol/ids.ts'
import { decodeConfiguration } from './codec.ts'
import { isValidChange } from './configuration.ts'
import {
  becomeFollower,
  type Core,
  hasActiveLeader,
  hasCommittedInTerm,
  mayChangeConfiguration,
  newCore,
  send
} from './core.ts'
import { deferFollowers, defersFollowers, handleConsent, releaseFollowers } from './deferral.ts'
import {
  campaign,
  countOwnVote,
  handleVoteReply,
  handleVoteRequest,
  tickElection
} from './election.ts'
import {
  followLeader,
  handleAppend,
  handleCommitted,
  handleHeartbeat,
  handleLeaderGone,
  handleSnapshot,
  handleTimeoutNow
} from './follower.ts'
import {
  advanceCommit,
  appendEntry,
  handleAppendReply,
  handleHeartbeatReply,
  handleSnapshotSent,
  tickLeader,
  transferLeadership
} from './leader.ts'
import { covers } from './loss.ts'
import type { ProgressView } from './progress.ts'
import { isQuorum } from './quorum.ts'
import { mayReplicate, replicate, sentToAll } from './replication.ts'
import { awaitedMembers, receiveDuringTermRecovery, tickTermRecovery } from './term-recovery.ts'
import type {
  Configuration,
  Entry,
  EntryKind,
  HardState,
  Index,
  Input,
  Loss,
  Message,
  ProposalResult,
  RaftOptions,
  RaftStart,
  Ready,
  SnapshotMetadata,
  Status,
  Term
} from './types.ts'

/** Limits the committed entries in one Ready, to keep event-loop turns short. */
const COMMITTED_BYTES_MAX = 1024 * 1024
/** A follower that applies entries in batches waits for this many bytes per partition. */
const BATCH_BYTES = 4 * 1024
/** Bounds how long applying a batch delays the next acknowledgement. */
const BATCH_BYTES_MAX = 128 * 1024

const NO_ENTRIES: readonly Entry[] = []
const NONE: readonly never[] = []

/**
 * The Raft node of one replica, modelled on etcd's RawNode. The driver calls `step` and `propose`,
 * then handles each `ready()` until it returns undefined. The class does no I/O and is
 * deterministic. No message from a peer can make it throw.
 */
export class Raft {
  readonly #core: Core
  #status: Status
  /** False if `ready` is known to have nothing to return. */
  #changed = true
  /** A follower holds back the committed entries after this index until they fill a batch. */
  #batchesAfter = Number.POSITIVE_INFINITY
  #batchBytes = BATCH_BYTES
  #isDeliveryPaused = false

  constructor(options: RaftOptions, start: RaftStart) {
    this.#core = newCore(options, start)
    this.#status = statusOf(this.#core)
  }

  step(input: Input): void {
    const core = this.#core
    this.#changed = true
    switch (input.type) {
      case 'tick':
        core.isPassive = input.isPassive === true
        core.links = input.links
        if (core.role === 'leader') tickLeader(core, input.sendsHeartbeats === true)
        else if (core.loss?.isTermLost) tickTermRecovery(core, input.planned ?? [])
        else tickElection(core)
        return
      case 'receive':
        receive(core, input.message)
        return
      case 'campaign':
        campaign(core)
        return
      case 'persisted':
        this.#handlePersisted(input.hardState, input.index, input.term)
        return
      case 'committed':
        handleCommitted(core, input.index, input.term)
        return
      case 'leader-gone':
        handleLeaderGone(core)
        return
      case 'transfer':
        if (core.role === 'leader') transferLeadership(core, input.to)
        return
      case 'deferral-consent':
        handleConsent(core, input.from, input.consents)
        return
      case 'defer-followers':
        deferFollowers(core)
        return
      case 'release-followers':
        releaseFollowers(core)
        return
      case 'step-down':
        if (core.role !== 'follower') becomeFollower(core, core.term, 0)
        return
      case 'snapshot-sent':
        handleSnapshotSent(core, input.to, input.ok, input.index)
        return
      case 'snapshot-received':
        handleSnapshot(core, input.from, input.term, input.snapshot)
        return
      case 'member-removed':
        core.excusedMembers.set(input.replica, 'removed')
        return
      case 'compact':
        core.log.compact(input.snapshot)
        return
      default:
        unreachable(input)
    }
  }

  /**
   * Appends an entry on the leader; `data` is not copied. A refused proposal appends nothing.
   * `uncommittedBytesMax` does not apply to empty entries.
   */
  propose(data: Uint8Array, kind: EntryKind = 'command'): ProposalResult {
    const core = this.#core
    this.#changed = true
    const { leaderState } = core
    if (leaderState === undefined) return { accepted: false, reason: 'not-leader' }
    if (leaderState.transferTo !== 0) {
      probe('raft: refuses a proposal during a leadership transfer')
      return { accepted: false, reason: 'transferring' }
    }
    if (kind === 'configuration' && !mayChangeTo(core, decodeConfiguration(data))) {
      return { accepted: false, reason: 'change-refused' }
    }
    // The proposal's own size does not count, or a trickle of small ones would starve a large one.
    const isFull = leaderState.uncommittedBytes >= core.options.uncommittedBytesMax
    if (isFull && data.length > 0) return { accepted: false, reason: 'overloaded' }
    return { accepted: true, index: appendEntry(core, kind, data), term: core.term }
  }

  /**
   * A cheap check of whether `ready` may have output. After about half of all inputs, it has none.
   */
  get hasWork(): boolean {
    const core = this.#core
    const { role, outbox, log, term, vote, submittedHardState } = core
    return (
      (role === 'leader' ? mayReplicate(core) : role !== 'follower') ||
      outbox.messages.length > 0 ||
      outbox.messagesAfterPersist.length > 0 ||
      log.hasUnsubmitted ||
      this.#mayDeliver() ||
      term !== submittedHardState.term ||
      vote !== submittedHardState.vote
    )
  }

  /** Returns the output since the last call, or undefined if there is none. */
  ready(): Ready | undefined {
    if (!this.#changed) return undefined
    const core = this.#core
    const { log, outbox } = core
    replicate(core)
    const hardState = this.#takeHardState()
    const isEmpty =
      hardState === undefined &&
      outbox.reset === undefined &&
      !log.hasUnsubmitted &&
      !this.#mayDeliver() &&
      outbox.messages.length === 0 &&
      outbox.messagesAfterPersist.length === 0 &&
      outbox.snapshotsNeeded.length === 0
    this.#changed = false
    if (isEmpty) return undefined
    const { reset, messages, messagesAfterPersist, snapshotsNeeded } = outbox
    outbox.reset = undefined
    if (messages.length > 0) outbox.messages = []
    if (messagesAfterPersist.length > 0) outbox.messagesAfterPersist = []
    if (snapshotsNeeded.length > 0) outbox.snapshotsNeeded = []
    const entries = log.hasUnsubmitted ? log.takeUnsubmitted() : NO_ENTRIES
    const committed = this.#mayDeliver() ? log.takeDeliverable(COMMITTED_BYTES_MAX) : NO_ENTRIES
    if (committed.length > 0) log.release(sentToAll(core))
    this.#changed = this.#mayDeliver()
    return {
      reset,
      hardState,
      entries,
      messages: messages.length > 0 ? messages : NONE,
      messagesAfterPersist: messagesAfterPersist.length > 0 ? messagesAfterPersist : NONE,
      committed,
      snapshotsNeeded: snapshotsNeeded.length > 0 ? snapshotsNeeded : NONE
    }
  }

  /**
   * While enabled, a follower holds newly committed entries back until they fill a batch, or until
   * the next call of this method.
   */
  deliverInBatches(isEnabled: boolean, partitions = 1): void {
    this.#batchBytes = Math.min(BATCH_BYTES_MAX, partitions * BATCH_BYTES)
    this.#batchesAfter = isEnabled ? this.#core.log.commit : Number.POSITIVE_INFINITY
    this.resumeDelivery()
  }

  /**
   * If a follower has entries to persist, it delivers nothing until `resumeDelivery` or
   * `deliverInBatches`. The leader then need not wait for the follower's state machine.
   */
  pauseDelivery(): void {
    const { log } = this.#core
    if (log.hasUnsubmitted && log.hasDeliverable) this.#isDeliveryPaused = true
  }

  /** Whether applying the entries in memory may take longer than a sync. */
  get holdsLargeBatch(): boolean {
    return this.#core.log.bytesInMemory >= BATCH_BYTES
  }

  get isDeliveryPaused(): boolean {
    return this.#isDeliveryPaused
  }

  resumeDelivery(): void {
    this.#isDeliveryPaused = false
    this.#changed = true
  }

  get isLeader(): boolean {
    return this.#core.role === 'leader'
  }

  get currentTerm(): Term {
    return this.#core.term
  }

  /** 0 if no leader is known. */
  get leader(): ReplicaId {
    return this.#core.leader
  }

  /** The ticks for which a follower has heard from no leader and granted no vote. */
  get silentTicks(): number {
    return this.#core.electionElapsed
  }

  get commit(): Index {
    return this.#core.log.commit
  }

  /** The last entry that is durable on this node. */
  get persisted(): Index {
    return this.#core.log.persisted
  }

  /** What the replica still lacks of `RaftStart.loss`. */
  get loss(): Loss | undefined {
    return this.#core.loss
  }

  /** The members of the configuration whose term this replica needs before it can take part. */
  get awaitedMembers(): readonly ReplicaId[] {
    return this.#core.loss?.isTermLost ? awaitedMembers(this.#core, []) : NONE
  }

  get configuration(): Configuration {
    return this.#core.log.configurations.active
  }

  /** The log index of the active configuration, or the snapshot index if that is higher. */
  get configurationIndex(): Index {
    const { log } = this.#core
    return Math.max(log.configurations.activeIndex, log.firstIndex - 1)
  }

  /** Sets `RaftOptions.preferred`. The change applies from the next election timeout on. */
  set preferred(preferred: boolean) {
    this.#core.preferred = preferred
  }

  get committedInTerm(): boolean {
    return hasCommittedInTerm(this.#core)
  }

  get transferring(): boolean {
    return isTransferring(this.#core)
  }

  get defersFollowers(): boolean {
    return defersFollowers(this.#core)
  }

  /** An immutable value. The same object is returned until the status changes. */
  get status(): Status {
    if (!isCurrent(this.#status, this.#core)) this.#status = statusOf(this.#core)
    return this.#status
  }

  isQuorum(acks: (replica: ReplicaId) => boolean): boolean {
    const { self, log } = this.#core
    return isQuorum(log.configurations.voterSets, (replica) => replica === self || acks(replica))
  }

  /** Returns undefined if the entry was compacted or does not exist. */
  term(index: Index): Term | undefined {
    return this.#core.log.term(index)
  }

  /** Returns undefined if the entry at `index` was compacted or does not exist. */
  snapshotMetadataAt(index: Index): SnapshotMetadata | undefined {
    const { log } = this.#core
    const term = log.term(index)
    if (term === undefined) return undefined
    return { index, term, configuration: log.configurations.at(index) }
  }

  /** Returns undefined unless this replica leads and `replica` is one of its followers. */
  progress(replica: ReplicaId): ProgressView | undefined {
    const found = this.#core.leaderState?.progress.get(replica)
    if (found === undefined) return undefined
    const { match, next, state, recentActive, deferredAfter } = found
    const lag = Math.max(0, Math.min(this.commit, deferredAfter) - match)
    return { match, lag, next, state, recentActive }
  }

  #mayDeliver(): boolean {
    const { log, role } = this.#core
    if (!log.hasDeliverable) return false
    if (role !== 'follower') return true
    if (this.#isDeliveryPaused) return false
    return log.delivered < this.#batchesAfter || log.bytesInMemory >= this.#batchBytes
  }

  #handlePersisted(hardState: HardState | undefined, index: Index, term: Term): void {
    const core = this.#core
    const advanced = core.log.persist(index, term)
    if (core.loss !== undefined && hasMadeUpForLoss(core)) core.loss = undefined
    if (hardState !== undefined) countOwnVote(core, hardState)
    if (!advanced || core.leaderState === undefined) return
    core.leaderState.outpacedTicks = 0
    advanceCommit(core)
  }

  #takeHardState(): HardState | undefined {
    const core = this.#core
    const { term, vote } = core.submittedHardState
    if (core.term === term && core.vote === vote) return undefined
    core.submittedHardState = { term: core.term, vote: core.vote }
    return core.submittedHardState
  }
}

function hasMadeUpForLoss({ loss, log }: Core): boolean {
  return covers(loss, log.persisted, log.term(log.persisted) ?? 0)
}

function statusOf(core: Core): Status {
  const { log } = core
  return {
    role: core.role,
    term: core.term,
    leader: core.leader,
    commit: log.commit,
    firstIndex: log.firstIndex,
    lastIndex: log.last,
    configuration: log.configurations.active,
    committedInTerm: hasCommittedInTerm(core),
    transferring: isTransferring(core)
  }
}

function isCurrent(status: Status, core: Core): boolean {
  const { log } = core
  return (
    status.commit === log.commit &&
    status.lastIndex === log.last &&
    status.role === core.role &&
    status.term === core.term &&
    status.leader === core.leader &&
    status.firstIndex === log.firstIndex &&
    status.configuration === log.configurations.active &&
    status.committedInTerm === hasCommittedInTerm(core) &&
    status.transferring === isTransferring(core)
  )
}

const isTransferring = ({ leaderState }: Core): boolean =>
  leaderState !== undefined && leaderState.transferTo !== 0

/** Handles a message. It may be late, duplicated, reordered or from before a peer's restart. */
function receive(core: Core, message: Message): void {
  if (message.to !== core.self || message.from === core.self) return
  if (core.loss?.isTermLost) return receiveDuringTermRecovery(core, message)
  if (message.term > core.term && !handleHigherTerm(core, message)) return
  // `message.term` can still be above the local term here, because pre-votes do not change the
  // local term.
  if (message.term < core.term) handleLowerTerm(core, message)
  else dispatch(core, message)
}

/** Adopts the message's term where Raft requires it. Returns false to drop the message. */
function handleHigherTerm(core: Core, message: Message): boolean {
  switch (message.type) {
    case 'vote':
    case 'pre-vote':
      if (!message.transfer && hasActiveLeader(core)) {
        probe('raft: ignores a vote request while the leader is active')
        return false
      }
      if (message.type === 'vote') becomeFollower(core, message.term, 0)
      return true
    case 'append':
    case 'heartbeat':
      becomeFollower(core, message.term, message.from)
      return true
    case 'pre-vote-reply':
      if (message.rejected) {
        probe('raft: a pre-candidate learns of a later term')
        becomeFollower(core, message.term, 0)
      }
      return true
    default:
      becomeFollower(core, message.term, 0)
      return true
  }
}

/**
 * Sends the current term to a stale leader or pre-candidate. Otherwise a replica whose term differs
 * from its peers' could be ignored by them forever (etcd#8501).
 */
function handleLowerTerm(core: Core, message: Message): void {
  const envelope = { from: core.self, to: message.from, term: core.term }
  if (message.type === 'append' || message.type === 'heartbeat') {
    probe('raft: sends the current term to a stale leader')
    const rejection = { rejected: true, index: 0, hintIndex: 0, hintTerm: 0 }
    send(core, { type: 'append-reply', ...envelope, ...rejection })
  } else if (message.type === 'pre-vote') {
    probe('raft: sends the current term to a stale pre-candidate')
    send(core, { type: 'pre-vote-reply', ...envelope, rejected: true })
  }
}

function dispatch(core: Core, message: Message): void {
  switch (message.type) {
    case 'vote':
    case 'pre-vote':
      handleVoteRequest(core, message)
      return
    case 'vote-reply':
    case 'pre-vote-reply':
      handleVoteReply(core, message)
      return
    case 'append':
      if (core.role === 'leader') return
      followLeader(core, message.from)
      handleAppend(core, message)
      return
    case 'heartbeat':
      if (core.role === 'leader') return
      followLeader(core, message.from)
      handleHeartbeat(core, message)
      return
    case 'append-reply':
      if (core.role === 'leader') handleAppendReply(core, message)
      return
    case 'heartbeat-reply':
      if (core.role === 'leader') handleHeartbeatReply(core, message.from)
      return
    case 'timeout-now':
      handleTimeoutNow(core)
      return
    default:
      unreachable(message)
  }
}

function mayChangeTo(core: Core, next: Configuration): boolean {
  const { active } = core.log.configurations
  return mayChangeConfiguration(core) && isValidChange(active, next, core.self)
}
