import { assert } from '../../base/platform/assert.ts'
import type { Clock } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { Placement } from '../../base/protocol/cluster-map.ts'
import { type Command, decodeCommand, type Operation } from '../../base/protocol/command.ts'
import { DECIDE_SINCE } from '../../base/protocol/formats.ts'
import { type GroupId, groupName, type NodeId, type ReplicaId } from '../../base/protocol/ids.ts'
import type { Raft } from '../raft/raft.ts'
import type { Entry, Index, Input, Message, Ready, Term } from '../raft/types.ts'
import { StateDamaged } from '../state/damage.ts'
import { encodeBody } from '../state/log-entry.ts'
import type { ApplyResult, StateMachine } from '../state/state-machine.ts'
import type { NodeLog } from '../storage/log/log.ts'
import { WritePause } from './backup/write-pause.ts'
import {
  blockerOf,
  commandReply,
  decodeOrReject,
  isTwoPhase,
  lookupResult,
  type ReplyContent,
  type Responder,
  rejected,
  type Transact,
  unknown
} from './commands.ts'
import { type DiskSpace, diskSpaceRejection, mustDropAppend } from './disk-space.ts'
import { GroupClock, type TrustedClock } from './group-clock.ts'
import { type IntentResolver, IntentWaits } from './intent-waits.ts'
import { LeaderReads } from './leader-reads.ts'
import { LockSets } from './lock-sets.ts'
import { LockWaits } from './lock-waits.ts'
import type { HostCounts, ReplicaObserver } from './ports.ts'
import { type OnBlocked, Proposal } from './proposals.ts'
import { ApplyWaits, type ReadIndex } from './read-index.ts'
import { ReplicaLocations } from './replica-locations.ts'
import type { ReplicaView } from './replica-view.ts'
import { StalenessTracker } from './staleness-tracker.ts'

/** A proposal is submitted before the end of the turn once it reaches this size. */
const ENTRY_BYTES_MAX = 512 * 1024
const NONE: readonly Message[] = []
/** The number of entries between saved digests. All replicas save them at the same indexes. */
const CHECKPOINT_ENTRIES = 1_000
const CHECKPOINTS_MAX = 4
/**
 * How long requests may wait for a leadership transfer. This is below the 1 s after which callers
 * try other nodes.
 */
const TRANSFER_WAIT_MS_MAX = 500

export interface ReplicaDeps {
  readonly clock: Clock
  readonly trusted: TrustedClock
  readonly log: NodeLog
  readonly diskSpace: DiskSpace
  readonly observer: ReplicaObserver | undefined
  readonly counts: HostCounts
  readonly readIndex: ReadIndex
  readonly resolver: IntentResolver
  /** Queues a message for the end of this turn. */
  send(node: NodeId, group: GroupId, message: Message): void
  /** Schedules `replica.advance` for the end of this turn. */
  markDirty(replica: Replica): void
  /** Syncs the log at the end of this turn, then calls `replica.onPersisted`. */
  persist(replica: Replica, batch: PersistBatch): void
  snapshotsNeeded(replica: Replica, to: readonly ReplicaId[]): void
  onApplied(replica: Replica, entries: readonly Entry[]): void
  /** Returns a rejection message if the cluster's version or nodes do not allow `operation`. */
  checkOperation(operation: Operation): string | undefined
  clusterVersion(): number
  /** Starts a two-phase commit. `replica` leads the group whose log will hold the decision. */
  coordinate(replica: Replica, command: Transact, responder: Responder): void
  /** Called when `replica` becomes leader in a new term or stops leading. */
  onLeadershipChanged(replica: Replica): void
}

/** What one Ready wrote to the log, and the messages to send once that is durable. */
export interface PersistBatch {
  readonly hardState: Ready['hardState']
  readonly index: Index
  readonly term: Term
  readonly messages: Message[]
}

/**
 * One replica of one group: proposes commands, handles Raft's Ready, applies committed entries and
 * sends the replies. All methods are synchronous; the host calls `advance` to end a turn.
 */
export class Replica implements ReplicaView {
  readonly group: GroupId
  readonly id: ReplicaId
  readonly raft: Raft
  readonly locations: ReplicaLocations
  readonly waits = new ApplyWaits()
  readonly clock: GroupClock
  readonly staleness = new StalenessTracker()
  state: StateMachine
  /** Whether the host will call `advance` at the end of this turn. Only the host sets this. */
  isDirty = false
  /**
   * The term in which an operator made this replica the leader. In that term it does not hand over
   * to the preferred leader.
   */
  pinnedTerm: Term = 0
  readonly checkpoints = new Checkpoints()
  readonly intentWaits: IntentWaits
  readonly lockWaits: LockWaits
  readonly lockSets: LockSets
  readonly leaderReads: LeaderReads
  readonly writePause: WritePause
  readonly #deps: ReplicaDeps
  /** Collects the commands of the current turn. */
  #nextProposal: Proposal | undefined
  /** Appended by this leader but not applied yet, in log order. */
  readonly #proposals: Proposal[] = []
  readonly #unsynced = new UnsyncedBatches()
  #lastLeaderTerm: Term = 0
  #hasSeenLeader = false
  #transferStartedAt = Number.NEGATIVE_INFINITY
  #damage: string | undefined
  /** Whether damage has interrupted an entry, so that the state matches no index. */
  #isStatePartial = false
  #skippedIndex: Index = 0
  /** Committed entries wait here while a snapshot is being installed. */
  #installing: Entry[] | undefined

  constructor(
    options: { readonly placement: Placement; readonly id: ReplicaId },
    raft: Raft,
    state: StateMachine,
    deps: ReplicaDeps
  ) {
    this.group = options.placement.group
    this.id = options.id
    this.raft = raft
    this.locations = new ReplicaLocations(raft, options.placement)
    this.state = state
    this.#deps = deps
    this.clock = new GroupClock(deps.clock, deps.trusted, state.time)
    this.leaderReads = new LeaderReads(this, deps.readIndex, () => deps.markDirty(this))
    const now = (): number => deps.clock.monotonic()
    this.intentWaits = new IntentWaits(this, deps.resolver, now)
    this.writePause = new WritePause(now, (bytes, responder) => this.mutate(bytes, responder))
    this.lockWaits = new LockWaits(this, now, deps.counts)
    this.lockWaits.attach(state)
    this.lockSets = new LockSets(this, now)
  }

  get lastWriteIndex(): Index {
    const { lastIndex, committedInTerm } = this.raft.status
    if (this.#nextProposal?.onlyResolves === false) return lastIndex + 1
    if (!committedInTerm) return lastIndex
    return this.#proposals.findLast(({ onlyResolves }) => !onlyResolves)?.index ?? 0
  }

  get isReadable(): boolean {
    const { damage, installing, state } = this
    return damage === undefined && !installing && state.applied.index > 0
  }

  get clusterVersion(): number {
    return this.#deps.clusterVersion()
  }

  get hasSeenLeader(): boolean {
    return this.#hasSeenLeader
  }

  get damage(): string | undefined {
    return this.#damage
  }

  /** The last committed entry that was not applied because the replica is damaged, or 0. */
  get skippedIndex(): Index {
    return this.#skippedIndex
  }

  /**
   * Stops serving, leading and applying entries for good. The replica still votes and stores
   * entries, because its log is intact and its group may need it for a majority.
   */
  markDamaged(reason: string): void {
    this.#damage ??= reason
    this.stepDown()
  }

  digestAt(index: Index): string | undefined {
    if (this.state.applied.index === index && !this.#isStatePartial) return this.state.digest()
    return this.checkpoints.digestAt(index)
  }

  /** A damaged replica can lead in Raft, but only to hand over its log (see DamagedReplicas). */
  get isLeader(): boolean {
    return this.raft.isLeader && this.#damage === undefined
  }

  get leaderNode(): NodeId | undefined {
    const { leader } = this.raft
    const isUnusable = leader === 0 || (leader === this.id && this.#damage !== undefined)
    return isUnusable ? undefined : this.nodeOf(leader)
  }

  nodeOf(replica: ReplicaId): NodeId | undefined {
    return this.locations.nodeOf(replica)
  }

  tick(sendsHeartbeats = false): void {
    this.raft.step({ type: 'tick', sendsHeartbeats, isPassive: this.#damage !== undefined })
    this.#afterStep()
  }

  campaign(): void {
    this.raft.step({ type: 'campaign' })
    this.#deps.markDirty(this)
  }

  leaderGone(): void {
    this.raft.step({ type: 'leader-gone' })
    this.#deps.markDirty(this)
  }

  stepDown(): void {
    this.raft.step({ type: 'step-down' })
    this.#deps.markDirty(this)
  }

  transfer(to: ReplicaId): void {
    if (this.mayServe) this.#transferStartedAt = this.#deps.clock.monotonic()
    this.raft.step({ type: 'transfer', to })
    this.#deps.markDirty(this)
  }

  /** Whether this replica has just begun a leadership transfer, and does not know the result. */
  get awaitsNewLeader(): boolean {
    if (!this.raft.transferring && this.raft.leader !== 0) return false
    return this.#deps.clock.monotonic() - this.#transferStartedAt < TRANSFER_WAIT_MS_MAX
  }

  receive(from: NodeId, message: Message): void {
    if (message.to !== this.id) return
    // A damaged replica must not accept a leadership transfer.
    if (this.#damage !== undefined && message.type === 'timeout-now') return
    // Drop appends that the disk cannot take. To the leader they look like lost messages, and the
    // entries can still commit if a majority has space.
    if (mustDropAppend(this, message, this.#deps.diskSpace)) return
    this.locations.record(message.from, from)
    this.raft.step({ type: 'receive', message })
    if (message.type === 'append') this.raft.pauseLargeDelivery()
    this.#afterStep()
  }

  onPersisted(batch: PersistBatch): void {
    const { hardState, index, term, messages } = batch
    this.#unsynced.onSynced(batch)
    this.raft.step({ type: 'persisted', hardState, index, term })
    for (const message of messages) this.#send(message)
    this.#afterStep()
  }

  /**
   * Adds a command to this turn's proposal. The reply is sent when the command is applied or
   * rejected, or when a leader change makes its outcome unknown.
   */
  mutate(bytes: Uint8Array, responder: Responder): void {
    if (!this.mayServe) {
      responder.respond(this.notLeader())
      return
    }
    const command = decodeOrReject(bytes, decodeCommand, responder)
    if (command === undefined) return
    if (this.clusterVersion >= DECIDE_SINCE && this.intentWaits.onCommand(command)) {
      this.intentWaits.defer(() => this.mutate(bytes, responder))
      return
    }
    const storedResult = lookupResult(this.state, command)
    if (storedResult !== undefined) {
      probe('replication: a retry is answered from the session')
      responder.respond(commandReply(this.state.applied.index, storedResult))
      return
    }
    const problem = this.#deps.checkOperation(command.operation)
    if (problem !== undefined) {
      responder.respond(rejected('too_few_nodes', problem))
      return
    }
    const { diskSpace } = this.#deps
    const noSpace = diskSpace.isLow
      ? diskSpaceRejection(this, command.operation, diskSpace)
      : undefined
    const rejection = noSpace ?? this.intentWaits.rejectionOf(command.operation)
    if (rejection !== undefined) {
      responder.respond(rejection)
      return
    }
    if (this.writePause.defer(command.operation, bytes, responder)) return
    if (this.lockSets.intercepts(bytes, responder, command)) return
    const blocker = blockerOf(this.state, command.operation)
    if (blocker !== undefined && !this.intentWaits.canFollow(blocker, responder))
      this.#waitFor(blocker, bytes, responder)
    else if (isTwoPhase(command)) this.#deps.coordinate(this, command, responder)
    else this.#accept(command, bytes, responder)
  }

  #accept(command: Command, bytes: Uint8Array, responder: Responder): void {
    this.#addCommand(bytes, responder, command.operation.type === 'resolve')
    this.writePause.onProposed(command.operation)
    for (const write of this.lockWaits.takeUnblocked(command)) {
      if (this.lockSets.intercepts(write.bytes, write.responder)) continue
      this.#addCommand(write.bytes, write.responder)
    }
    this.lockSets.onProposed(command)
  }

  #addCommand(bytes: Uint8Array, responder: Responder, isResolve = false): void {
    if (this.#nextProposal === undefined) {
      this.#nextProposal = new Proposal()
      this.#deps.markDirty(this)
    }
    this.#nextProposal.add(bytes, responder)
    this.#nextProposal.onlyResolves &&= isResolve
    if (this.#nextProposal.bytes >= ENTRY_BYTES_MAX) this.#proposeCommands()
  }

  readonly #waitFor: OnBlocked = (blocker, bytes, responder) => {
    if ('lockedKey' in blocker) {
      this.lockWaits.waitForUnlock(blocker.lockedKey, { bytes, responder })
    } else
      this.intentWaits.waitToWrite(blocker, bytes, responder, () => this.mutate(bytes, responder))
  }

  /** Ends a turn: submits the turn's proposal and handles every Ready. */
  advance(): void {
    this.#proposeCommands()
    const timeProposal = this.leaderReads.takeTimeProposal()
    if (timeProposal !== undefined) this.#propose(timeProposal)
    for (;;) {
      const ready = this.raft.ready()
      if (ready === undefined) break
      this.#handleReady(ready)
    }
    this.#checkLeadership()
    if (this.raft.committedInTerm) this.waits.releaseCommitWaiters(true)
  }

  get installing(): boolean {
    return this.#installing !== undefined
  }

  /** Committed entries are deferred until `finishInstall`. */
  beginInstall(): void {
    assert(this.#installing === undefined, 'a snapshot is already being installed')
    this.#installing = []
  }

  /** Switches to the state of the received snapshot and applies the deferred entries. */
  finishInstall(
    state: StateMachine,
    received: Extract<Input, { readonly type: 'snapshot-received' }>
  ): void {
    const deferred = this.#installing
    assert(deferred !== undefined, 'no snapshot is being installed')
    this.#installing = undefined
    this.state = state
    this.lockWaits.attach(state)
    this.raft.step(received)
    this.#apply(deferred.filter((entry) => entry.index > state.applied.index))
    this.#deps.markDirty(this)
  }

  onSnapshotSent(to: ReplicaId, ok: boolean, index: Index): void {
    this.raft.step({ type: 'snapshot-sent', to, ok, index })
    this.#deps.markDirty(this)
  }

  get mayServe(): boolean {
    const { isLeader, transferring } = this.raft
    return isLeader && !transferring && this.#damage === undefined && !this.#deps.trusted.isWaiting
  }

  notLeader(): ReplyContent {
    const leader = this.isLeader ? '' : (this.leaderNode ?? '')
    return rejected('not_leader', `this node does not lead ${groupName(this.group)}`, { leader })
  }

  #proposeCommands(): void {
    const proposal = this.#nextProposal
    if (proposal === undefined) return
    this.#nextProposal = undefined
    proposal.dropExpired(this.#deps.clock.monotonic())
    if (proposal.commands.length > 0) this.#propose(proposal)
    else probe('replication: all requests of a proposal expire')
  }

  #propose(proposal: Proposal): void {
    this.#checkLeadership()
    if (this.#damage !== undefined) {
      proposal.respondAll(this.notLeader())
      return
    }
    const { commands } = proposal
    const clusterVersion = this.#deps.clusterVersion()
    const result = this.raft.propose(encodeBody(this.clock.now(), commands, clusterVersion))
    if (result.accepted) {
      proposal.index = result.index
      proposal.term = result.term
      this.#proposals.push(proposal)
      this.#deps.counts.entryCommands.observe(commands.length)
    } else if (result.reason === 'overloaded') {
      const message = `${groupName(this.group)} has too many uncommitted writes`
      const details = { waitMs: 100, applied: this.state.applied.index }
      proposal.respondAll(rejected('overloaded', message, details))
    } else proposal.respondAll(this.notLeader())
  }

  #completeProposal({ index, term }: Entry, results: readonly ApplyResult[]): void {
    const proposal = this.#proposals[0]
    if (proposal === undefined || proposal.index > index) return
    this.#proposals.shift()
    // A new leader may overwrite the proposal's entry, but that cannot trip this assertion: the
    // replacement is applied only after a sync, and by then `#abandonProposals` has emptied
    // `#proposals`.
    assert(proposal.index === index && proposal.term === term, 'a pending proposal was overwritten')
    proposal.complete(results, this.#waitFor)
  }

  /** Replies `unknown` to all pending proposals, because a later leader may still commit them. */
  #abandonProposals(): void {
    if (this.#proposals.length === 0) return
    probe('replication: a leader steps down with unconfirmed writes')
    const message = `${groupName(this.group)} changed its leader before the write was confirmed`
    for (const proposal of this.#proposals.splice(0)) proposal.respondAll(unknown(message))
  }

  #handleReady(ready: Ready): void {
    const { log, observer } = this.#deps
    observer?.onReady(this, ready)
    const { reset, entries, hardState, messagesAfterPersist } = ready
    if (reset !== undefined) log.reset(this.group, reset)
    if (entries.length > 0) log.append(this.group, entries)
    if (hardState !== undefined) log.setHardState(this.group, hardState)
    for (const message of ready.messages) this.#send(message)
    const batch = this.#unsynced.add(ready)
    if (batch !== undefined) this.#deps.persist(this, batch)
    else
      for (const message of this.#unsynced.deferUntilSynced(messagesAfterPersist))
        this.#send(message)
    if (ready.snapshotsNeeded.length > 0) {
      this.#deps.snapshotsNeeded(this, ready.snapshotsNeeded)
    }
    if (ready.committed.length > 0) this.#apply(ready.committed)
  }

  #apply(entries: readonly Entry[]): void {
    if (this.#installing !== undefined) {
      probe('replication: entries are committed during a snapshot install')
      this.#installing.push(...entries)
      return
    }
    try {
      if (this.#damage === undefined) this.#applyToState(entries)
    } catch (error) {
      if (!(error instanceof StateDamaged)) throw error
      probe('replication: an entry meets a damaged row')
      this.#isStatePartial = true
    }
    if (this.#damage !== undefined) this.#skippedIndex = entries.at(-1)?.index ?? this.#skippedIndex
  }

  #applyToState(entries: readonly Entry[]): void {
    const { expiredCount } = this.state.expiries
    for (const entry of entries) {
      const { index, term, kind, data } = entry
      if (kind === 'command') {
        const results = this.state.apply(index, term, data)
        this.#deps.observer?.onExecuted(this, entry, results)
        this.#completeProposal(entry, results)
      } else {
        if (kind === 'configuration') this.state.setConfiguration(data, index)
        this.state.skip(index, term)
        this.#completeProposal(entry, [])
      }
      this.checkpoints.record(index, this.state)
    }
    this.#deps.counts.keysExpired += this.state.expiries.expiredCount - expiredCount
    this.clock.observe(this.state.time)
    this.#deps.onApplied(this, entries)
    this.intentWaits.onApplied()
    this.lockWaits.onApplied()
    this.lockSets.advance()
    this.waits.onApplied(this.state.applied.index)
  }

  get #leaderTerm(): Term {
    return this.isLeader ? this.raft.currentTerm : 0
  }

  #afterStep(): void {
    const hasChanged =
      this.#leaderTerm !== this.#lastLeaderTerm || (!this.#hasSeenLeader && this.raft.leader !== 0)
    if (hasChanged || this.raft.hasWork) this.#deps.markDirty(this)
  }

  #checkLeadership(): void {
    if (this.raft.leader !== 0) this.#hasSeenLeader = true
    const term = this.#leaderTerm
    if (term === this.#lastLeaderTerm) return
    this.#lastLeaderTerm = term
    this.#abandonProposals()
    this.waits.releaseCommitWaiters(false)
    this.intentWaits.rejectAll(this.notLeader())
    this.lockSets.rejectAll(this.notLeader())
    this.writePause.rejectAll(this.notLeader())
    this.lockWaits.onLeadershipChanged()
    this.#deps.onLeadershipChanged(this)
  }

  #send(message: Message): void {
    const node = this.nodeOf(message.to)
    if (node !== undefined) this.#deps.send(node, this.group, message)
  }
}

/** The batches that one replica wrote to the log and that are not durable yet, oldest first. */
class UnsyncedBatches {
  readonly #batches: PersistBatch[] = []

  add({ reset, entries, hardState, messagesAfterPersist }: Ready): PersistBatch | undefined {
    if (reset === undefined && entries.length === 0 && hardState === undefined) return undefined
    const last = entries.at(-1) ?? reset
    const batch: PersistBatch = {
      hardState,
      index: last?.index ?? 0,
      term: last?.term ?? 0,
      messages: [...messagesAfterPersist]
    }
    this.#batches.push(batch)
    return batch
  }

  /**
   * Attaches `messages` to the newest unsynced batch, because they may acknowledge its contents. If
   * every batch is synced, returns them for immediate sending.
   */
  deferUntilSynced(messages: readonly Message[]): readonly Message[] {
    const last = this.#batches.at(-1)
    if (last === undefined) return messages
    last.messages.push(...messages)
    return NONE
  }

  onSynced(batch: PersistBatch): void {
    const first = this.#batches.shift()
    assert(first === batch, 'a batch was synced before an earlier one')
  }
}

/** The state digests at the last few multiples of CHECKPOINT_ENTRIES. */
class Checkpoints {
  /** Oldest first. */
  readonly #digests: { readonly index: Index; readonly digest: string }[] = []

  get latest(): { readonly index: Index; readonly digest: string } | undefined {
    return this.#digests.at(-1)
  }

  digestAt(index: Index): string | undefined {
    return this.#digests.find((checkpoint) => checkpoint.index === index)?.digest
  }

  record(index: Index, state: StateMachine): void {
    if (index % CHECKPOINT_ENTRIES !== 0) return
    this.#digests.push({ index, digest: state.digest() })
    if (this.#digests.length > CHECKPOINTS_MAX) this.#digests.shift()
  }
}
