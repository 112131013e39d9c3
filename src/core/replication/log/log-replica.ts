import { assert } from '../../../base/platform/assert.ts'
import type { Timers } from '../../../base/platform/clock.ts'
import { probe } from '../../../base/platform/code-probe.ts'
import type { LogChange } from '../../../base/protocol/cluster/log-change.ts'
import type { Placement } from '../../../base/protocol/cluster/map.ts'
import { decodeCommand } from '../../../base/protocol/commands/command.ts'
import {
  type GroupId,
  groupName,
  type LogId,
  type NodeId,
  type ReplicaId,
  SYSTEM_GROUP
} from '../../../base/protocol/ids.ts'
import { isServedVersion } from '../../../base/protocol/links/handshake.ts'
import {
  ELECTION_TICKS,
  LOCAL_COMMIT_MS,
  REQUEST_HOLD_MS,
  TICK_MS
} from '../../../base/protocol/timing.ts'
import type { Raft } from '../../raft/raft.ts'
import type { Entry, Index, Input, Message, Ready, ReplicaLinks, Term } from '../../raft/types.ts'
import { RecentWrites } from '../../state/log/recent-writes.ts'
import type { AppliedEntry, LogState } from '../../state/log-state.ts'
import { StateDamaged } from '../../state/rows/damage.ts'
import type { ApplyResult } from '../../state/state-machine.ts'
import { EntriesDamaged } from '../../storage/errors.ts'
import type { NodeLog } from '../../storage/log/log.ts'
import { ApplyWaits } from '../partition/apply-waits.ts'
import { Proposal, type Proposer } from '../partition/proposals.ts'
import type { Write } from '../partition/write.ts'
import type { ReplicaObserver } from '../ports.ts'
import { Replica, type ReplicaDeps, type ReplicaLog } from '../replica.ts'
import { leaderCommand, type ReplyContent, type Responder, rejected, unknown } from '../replies.ts'
import { GroupClock, type TrustedClock } from '../time/group-clock.ts'
import { type LinkTimes, replicaLinks } from '../time/link-times.ts'
import { LockTable } from '../two-phase-commit/lock-table.ts'
import { PessimisticLocks } from '../two-phase-commit/pessimistic-locks.ts'
import { mustDropAppend } from '../writes/disk-space.ts'
import { LargeWrites } from '../writes/large-writes.ts'
import { withoutEarlyLogChange } from '../writes/log-change-order.ts'
import { EntryPrefetcher, exceedsBacklog } from './entry-prefetcher.ts'
import { ReplicaLocations } from './replica-locations.ts'
import { ThriftyLeader } from './thrifty-leader.ts'
import { type PersistBatch, UnsyncedBatches } from './unsynced-batches.ts'

/*
 * The replica of one Raft log on this node. It connects Raft, which does no I/O, to the node's log
 * on disk, to the network and to the states of the log's partitions.
 *
 * Inputs such as commands, messages and ticks only change memory and mark the replica as dirty. At
 * the end of the turn the node calls `advance`, which proposes the collected commands as one entry
 * and handles Raft's Ready. So all requests of a turn share an entry, and all logs share a sync.
 *
 * Besides its role in Raft, a replica can be:
 * - dormant: split from another log, and not flushed yet. It takes no part in Raft.
 * - installing: its states are being replaced by a snapshot. Committed entries wait.
 * - waiting: committed entries wait for a flush, for their rows to be read from the disk, or for a
 *   log that this one may adopt. Unless they wait only for rows, it does not campaign by itself.
 * - damaged: it applies and serves nothing more, but votes and stores entries. A repair replaces it
 *   with a new LogReplica.
 *
 * Invariants:
 * 1. A message that promises something, such as a vote or an acknowledgement, is sent only after
 *    all that this replica wrote before it is durable.
 * 2. Committed entries are applied in order. Waiting changes when one is applied, never its effect.
 * 3. A proposal that became an entry gets the results of that very entry, or `unknown` if the
 *    leadership ends first. It is never rejected then, because a later leader may commit it.
 */

/** A proposal is submitted before the end of the turn once it reaches this size. */
const ENTRY_BYTES_MAX = 512 * 1024

export type SnapshotReceived = Extract<Input, { readonly type: 'snapshot-received' }>

/** What the replica of a log needs from its node. */
export interface LogDeps extends ReplicaDeps {
  readonly timers: Timers
  readonly trusted: TrustedClock
  readonly log: NodeLog
  readonly links: LinkTimes
  readonly tickMs: number
  readonly observer: ReplicaObserver | undefined
  /** The memory for RecentWrites, for each partition of the node. */
  readonly recentWriteBytes: number
  /** Undefined until the node has a cluster map. */
  groupOf(key: Uint8Array): GroupId | undefined
  /** Queues a message for the end of this turn. */
  send(node: NodeId, group: LogId, message: Message): void
  /** Schedules `log.advance` for the end of this turn. */
  markDirty(log: LogReplica): void
  /** Syncs the node's log at the end of this turn, then calls `log.onPersisted`. */
  persist(log: LogReplica, batch: PersistBatch): void
  snapshotsNeeded(log: LogReplica, to: readonly ReplicaId[]): void
  /** The local replica of the log `group`. */
  getLog(group: LogId): LogReplica | undefined
  /** Whether a log that `log` may adopt is switching to a snapshot. */
  awaitsSource(log: LogReplica): boolean
  /** Whether `log` must apply no entry until more of the state is flushed. */
  awaitsFlush(log: LogReplica): boolean
  /** `replicas` are those that `entries` have advanced. */
  onApplied(log: LogReplica, entries: readonly Entry[], replicas: ReadonlySet<Replica>): void
  onLogLeadershipChanged(log: LogReplica): void
  /** `log` has released its partitions, adopted those of `source`, or split off `states`. */
  onReleased(log: LogReplica): void
  onAdopted(log: LogReplica, source: LogReplica): void
  onSplit(log: LogReplica, states: LogState): void
}

interface LogOptions {
  readonly placement: Placement
  readonly id: ReplicaId
  readonly raft: Raft
  readonly states: LogState
  /** The log from which this one was split, and which hands over its replicas. */
  readonly parent?: LogReplica | undefined
}

/** All methods are synchronous. */
export class LogReplica implements ReplicaLog {
  readonly group: LogId
  readonly id: ReplicaId
  readonly raft: Raft
  readonly locations: ReplicaLocations
  readonly waits = new ApplyWaits()
  readonly clock: GroupClock
  readonly largeWrites: LargeWrites
  readonly lockTable: LockTable
  readonly pessimisticLocks: PessimisticLocks
  states: LogState
  isDiscarded = false
  isFull = false
  suspension: ReplicaLog['suspension']
  /** Even a suspended follower applies the entries up to here, as no snapshot may skip them. */
  requiredIndex: Index = 0
  /** Whether the host will call `advance` at the end of this turn. Only the host sets this. */
  isDirty = false
  /**
   * The term in which an operator made this replica the leader. In that term it does not hand over
   * to the preferred leader.
   */
  pinnedTerm: Term = 0
  /** The index of the last entry with which this process saw the log split or adopt partitions. */
  changedAt: Index = 0
  /** How long the last proposal took until it was applied. */
  commitMs = 0
  /** A log from a split takes no part in Raft until its state is flushed, and `wake` is called. */
  #isDormant = false
  #eagerTicks = 0
  readonly #deps: LogDeps
  readonly #links: ReplicaLinks
  readonly #replicas = new Map<GroupId, Replica>()
  #nextProposal: Proposal | undefined
  /** Appended by this leader but not applied yet, in log order. */
  readonly #proposals: Proposal[] = []
  readonly #unsynced = new UnsyncedBatches()
  #lastLeaderTerm: Term = 0
  #hasSeenLeader = false
  #leaderChangeAt = Number.NEGATIVE_INFINITY
  #splitRefusedAt = Number.NEGATIVE_INFINITY
  #damage: string | undefined
  #isStatePartial = false
  #isInstalling = false
  /** Committed entries wait here for the installation of a snapshot, a flush, or their rows. */
  #deferred: readonly Entry[] = []
  #awaitsRows = false
  readonly #prefetcher: EntryPrefetcher
  readonly #thriftyLeader: ThriftyLeader

  constructor({ placement, id, raft, states, parent }: LogOptions, deps: LogDeps) {
    this.group = placement.group
    this.id = id
    this.raft = raft
    this.locations = new ReplicaLocations(raft, placement)
    this.states = states
    this.#deps = deps
    this.#links = replicaLinks(deps, this)
    this.clock = new GroupClock(deps.clock, deps.trusted, states.time)
    this.largeWrites = new LargeWrites(this, deps.clock)
    const now = (): number => deps.clock.monotonic()
    this.lockTable = new LockTable(this, deps.resolver, now)
    this.pessimisticLocks = new PessimisticLocks(this, this.lockTable, now)
    this.#prefetcher = new EntryPrefetcher(deps.cache, () => this.#onRowsFetched())
    this.#thriftyLeader = new ThriftyLeader({
      clock: deps.clock,
      timers: deps.timers,
      raft,
      proposals: this.#proposals,
      markDirty: () => deps.markDirty(this)
    })
    if (parent === undefined) this.#matchReplicas()
    else {
      this.#isDormant = true
      // The leader of a log that has split keeps campaigning in the new one.
      this.#eagerTicks = parent.isLeader ? ELECTION_TICKS : 0
      this.#hasSeenLeader = parent.#hasSeenLeader
      this.#takeReplicas(parent, states)
    }
  }

  get isDormant(): boolean {
    return this.#isDormant
  }

  /** Call once the node's log has a record of this replica. */
  wake(): void {
    this.#isDormant = false
    this.#campaignEagerly()
  }

  /** Repeats the campaign, because members drop vote requests until they have flushed the split. */
  #campaignEagerly(): void {
    if (this.#eagerTicks === 0) return
    this.#eagerTicks =
      this.raft.leader === 0 && this.#damage === undefined ? this.#eagerTicks - 1 : 0
    if (this.#eagerTicks > 0 && this.raft.status.role !== 'candidate') this.campaign()
  }

  get(group: GroupId): Replica | undefined {
    return this.#replicas.get(group)
  }

  replicaOf(key: Uint8Array): Replica | undefined {
    const group = this.#deps.groupOf(key)
    return group === undefined ? undefined : this.get(group)
  }

  replicas(): Iterable<Replica> {
    return this.#replicas.values()
  }

  get isStatePartial(): boolean {
    return this.#isStatePartial
  }

  /** Whether this leader has applied all that earlier leaders have committed. */
  get isCurrent(): boolean {
    return this.isLeader && this.states.applied.term === this.raft.currentTerm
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

  /**
   * Stops serving, leading and applying entries for good. The replica still votes and stores
   * entries, because its log is intact and its group may need it for a majority.
   */
  markDamaged(reason: string, successor?: ReplicaId): void {
    this.#damage ??= reason
    const handsOver = successor !== undefined && this.raft.isLeader
    this.raft.step(handsOver ? { type: 'transfer', to: successor } : { type: 'step-down' })
    this.#deps.markDirty(this)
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
    if (this.#isSuspended) return
    this.lockTable.tick()
    this.pessimisticLocks.tick()
    this.#campaignEagerly()
    this.proposeDeferred()
    this.applyDeferred()
    const isPassive = this.#isPassive
    const { members, log } = this.locations.placement
    const planned = log === undefined ? members : undefined
    this.raft.step({ type: 'tick', sendsHeartbeats, isPassive, links: this.#links, planned })
    this.#afterStep()
  }

  /** Whether it takes no part in Raft. In an old cluster, partitions wait for VersionRaiser. */
  get #isSuspended(): boolean {
    return this.#isDormant || (this.group !== SYSTEM_GROUP && !isServedVersion(this.clusterVersion))
  }

  /** Whether it must neither campaign nor accept a leadership transfer. */
  get #isPassive(): boolean {
    return this.#damage !== undefined || (this.#deferred.length > 0 && !this.#awaitsRows)
  }

  campaign(): void {
    if (this.#isSuspended) return
    this.raft.step({ type: 'campaign' })
    this.#deps.markDirty(this)
  }

  leaderGone(): void {
    if (this.#isDormant) return
    this.#leaderChangeAt = this.#deps.clock.monotonic()
    this.raft.step({ type: 'leader-gone' })
    this.#deps.markDirty(this)
  }

  stepDown(): void {
    this.raft.step({ type: 'step-down' })
    this.#deps.markDirty(this)
  }

  transfer(to: ReplicaId): void {
    this.#proposeCommands()
    if (this.mayServe) this.#leaderChangeAt = this.#deps.clock.monotonic()
    this.raft.step({ type: 'transfer', to })
    this.#deps.markDirty(this)
  }

  /**
   * Whether this replica has just begun a leadership transfer or a merge, or has seen its leader
   * exit, and does not know the result.
   */
  get awaitsNewLeader(): boolean {
    const { raft, states } = this
    if (!raft.transferring && raft.leader !== 0 && states.release === undefined) return false
    return this.#deps.clock.monotonic() - this.#leaderChangeAt < REQUEST_HOLD_MS
  }

  get mayServe(): boolean {
    return this.mayRead && !this.raft.transferring
  }

  get mayRead(): boolean {
    if (!this.raft.isLeader || this.#damage !== undefined) return false
    return !this.#deps.trusted.isWaiting && this.states.release === undefined
  }

  receive(from: NodeId, message: Message): void {
    if (message.to !== this.id || this.#isSuspended) return
    if (this.#isPassive && message.type === 'timeout-now') return
    // Drop appends that the disk cannot take. To the leader they look like lost messages, and the
    // entries can still commit if a majority has space.
    if (mustDropAppend(this, message, this.#deps.diskSpace)) return
    if (this.#awaitsRows && exceedsBacklog(this.#deferred, message)) return
    this.locations.record(message.from, from)
    const storable = withoutEarlyLogChange(this, message, this.#deps.diskSpace)
    this.raft.step({ type: 'receive', message: storable })
    if (message.type === 'append') this.raft.pauseDelivery()
    this.#afterStep()
  }

  onPersisted(batch: PersistBatch): void {
    const { hardState, index, term, messages } = batch
    this.#unsynced.onSynced(batch)
    this.raft.step({ type: 'persisted', hardState, index, term })
    for (const message of messages) this.#send(message)
    this.#afterStep()
  }

  add(proposer: Proposer, responder: Responder, write?: Write): Proposal {
    const proposal = this.#collect(proposer, responder, write)
    proposal.isDue = true
    return proposal
  }

  defer(proposer: Proposer, write: Write): void {
    probe('replication: a RESOLVE waits for the next entry')
    this.#collect(proposer, write.responder, write)
  }

  proposeDeferred(): void {
    if (this.#nextProposal === undefined) return
    this.#nextProposal.isDue = true
    this.#deps.markDirty(this)
  }

  #collect(proposer: Proposer, responder: Responder, write?: Write): Proposal {
    this.#nextProposal ??= new Proposal(this.raft.currentTerm)
    const proposal = this.#nextProposal
    proposal.add(proposer, responder, write)
    if (proposal.bytes >= ENTRY_BYTES_MAX) this.#proposeCommands()
    this.#deps.markDirty(this)
    return proposal
  }

  /** Proposes a step of this log's split or merge. Calls `done` when it is applied or lost. */
  proposeChange(change: LogChange, done: () => void): void {
    // Deferred entries get an append of their own, or `withoutEarlyLogChange` would cut this off.
    if (this.raft.defersFollowers) {
      this.#thriftyLeader.release()
      this.#handleAllReady()
    }
    const bytes = leaderCommand({ type: 'change-log', ...change })
    const responder = { respond: done, isExpired: () => false }
    const write = { bytes, command: decodeCommand(bytes), responder, submit: done }
    const onResult = (): void => {
      const isRefused = change.step === 'split' && this.states.rangeIntents.size > 0
      this.#splitRefusedAt = isRefused ? this.#deps.clock.monotonic() : Number.NEGATIVE_INFINITY
      done()
    }
    this.add({ group: this.group, onResult }, responder, write)
  }

  get awaitsSplit(): boolean {
    return this.#deps.clock.monotonic() - this.#splitRefusedAt < REQUEST_HOLD_MS
  }

  get unapplied(): readonly Proposal[] {
    return this.#nextProposal ? [...this.#proposals, this.#nextProposal] : this.#proposals
  }

  recentWrites(): RecentWrites {
    const { states } = this
    states.recentWrites ??= new RecentWrites(
      states.stamp,
      () => states.size * this.#deps.recentWriteBytes
    )
    return states.recentWrites
  }

  /** Ends a turn: submits the turn's proposal and handles every Ready. */
  advance(): void {
    this.#thriftyLeader.advance()
    do {
      if (!this.#collectsCommands) this.#proposeCommands()
      this.#handleAllReady()
      this.#checkLeadership()
      this.largeWrites.release()
    } while (this.#nextProposal !== undefined && !this.#collectsCommands)
    if (this.raft.committedInTerm) this.waits.releaseCommitWaiters(true)
  }

  get bytesInFlight(): number {
    return this.#proposals.reduce((sum, { bytes }) => sum + bytes, this.#nextProposal?.bytes ?? 0)
  }

  get #collectsCommands(): boolean {
    if (this.#nextProposal?.isDue === false && this.mayServe) return true
    const isShared = this.states.size > 1
    // Commands wait for the entry in flight to share a sync, unless commits are slow.
    return isShared && this.#proposals.length > 0 && this.commitMs < LOCAL_COMMIT_MS
  }

  get installing(): boolean {
    return this.#isInstalling
  }

  /** Committed entries are deferred until `finishInstall`. */
  beginInstall(): void {
    assert(!this.#isInstalling, 'a snapshot is already being installed')
    this.#isInstalling = true
  }

  /**
   * Switches to the states of the received snapshot. `onSwitched` is called before the deferred
   * entries are applied.
   */
  finishInstall(states: LogState, received: SnapshotReceived, onSwitched: () => void): void {
    assert(this.#isInstalling, 'no snapshot is being installed')
    this.#isInstalling = false
    this.states = states
    this.#matchReplicas()
    this.raft.step(received)
    onSwitched()
    this.clock.observe(states.time)
    this.#deferred = this.#deferred.filter((entry) => entry.index > states.applied.index)
    this.#apply([], new Set(this.#replicas.values()))
    this.#deps.markDirty(this)
  }

  /** Call when `awaitsSource` or `awaitsFlush` may have become false. */
  applyDeferred(): void {
    if (this.#deferred.length > 0) this.#apply([])
  }

  onSnapshotSent(to: ReplicaId, ok: boolean, index: Index): void {
    this.raft.step({ type: 'snapshot-sent', to, ok, index })
    this.#deps.markDirty(this)
  }

  /** Gives each of `states` a replica, and forgets the other replicas. */
  #matchReplicas(): void {
    this.#deps.stamps.observe(this.states.stamp)
    for (const [group, replica] of this.#replicas) {
      if (this.states.get(group) !== undefined) continue
      replica.close()
      replica.moves++
      this.#replicas.delete(group)
    }
    for (const state of this.states.partitions) {
      const replica = this.#replicas.get(state.group)
      if (replica !== undefined) replica.setState(state)
      else this.#replicas.set(state.group, new Replica(this, state, this.#deps))
    }
  }

  #takeReplicas(from: LogReplica, states: LogState): void {
    this.clock.observe(from.clock.peek())
    const replicas = states.groups.flatMap((group) => from.get(group) ?? [])
    for (const replica of replicas) {
      from.#replicas.delete(replica.group)
      this.#replicas.set(replica.group, replica)
    }
    for (const replica of replicas) replica.moveTo(this, from.#lastLeaderTerm !== 0)
    // An expiry hold must not outlast a time in which one of its keys was in another log.
    for (const { pessimisticLocks } of [from, this]) pessimisticLocks.endAll()
  }

  #proposeCommands(): void {
    const proposal = this.#nextProposal
    if (proposal === undefined) return
    this.#nextProposal = undefined
    proposal.dropExpired(this.#deps.clock.monotonic())
    if (!proposal.isEmpty) this.#propose(proposal)
    else {
      probe('replication: all requests of a proposal expire')
      proposal.isDone = true
    }
  }

  #propose(proposal: Proposal): void {
    this.#checkLeadership()
    // Its commits were validated against the entries of its own term.
    if (this.#damage !== undefined || proposal.term !== this.raft.currentTerm)
      return proposal.respondAll((group) => this.#notLeader(group))
    const head = this.#deps.stamps.headAt(this.clock.now())
    const data = proposal.encode(head, this.states.layout !== undefined)
    const result = this.raft.propose(data)
    if (result.accepted) {
      proposal.index = result.index
      proposal.proposedAt = this.#deps.clock.monotonic()
      this.#proposals.push(proposal)
      this.#thriftyLeader.onProposed(proposal)
      this.#deps.counts.entryCommands.observe(proposal.size)
    } else if (result.reason === 'overloaded')
      proposal.respondAll((group) => this.#overloaded(group))
    else proposal.respondAll((group) => this.#notLeader(group))
  }

  #notLeader(group: GroupId): ReplyContent {
    const replica = this.get(group)
    return replica?.notLeader() ?? rejected('not_leader', `${groupName(group)} changed its log`)
  }

  #overloaded(group: GroupId): ReplyContent {
    const details = { waitMs: TICK_MS, applied: this.states.get(group)?.applied.index ?? 0 }
    return rejected('overloaded', `${groupName(group)} has too many uncommitted writes`, details)
  }

  #completeProposal({ index, term }: Entry, results: readonly ApplyResult[]): void {
    const proposal = this.#proposals[0]
    if (proposal === undefined || proposal.index > index) return
    this.#proposals.shift()
    // A new leader may overwrite the proposal's entry, but that cannot trip this assertion: the
    // replacement is applied only after a sync, and by then `#abandonProposals` has emptied
    // `#proposals`.
    assert(proposal.index === index && proposal.term === term, 'a pending proposal was overwritten')
    this.commitMs = this.#deps.clock.monotonic() - proposal.proposedAt
    this.largeWrites.onCommitted(this.commitMs, proposal.bytes)
    proposal.complete(results, this.states.release !== undefined)
  }

  /** Replies `unknown` to all pending proposals, because a later leader may still commit them. */
  #abandonProposals(): void {
    if (this.#proposals.length === 0) return
    probe('replication: a leader steps down with unconfirmed writes')
    const replyFor = (group: GroupId): ReplyContent =>
      unknown(`${groupName(group)} changed its leader before the write was confirmed`)
    for (const proposal of this.#proposals.splice(0)) proposal.respondAll(replyFor)
  }

  /**
   * Like `raft.ready`, but survives a damaged log record. If Raft cannot read the entries for a
   * follower, `onFault` may compact the log past them, and the follower then gets a snapshot.
   * Calling `ready` again is safe, because the failed call has handed out nothing.
   */
  #nextReady(): Ready | undefined {
    try {
      return this.raft.ready()
    } catch (error) {
      if (!(error instanceof EntriesDamaged)) throw error
      this.#deps.onFault(error)
      if (error.index >= this.raft.status.firstIndex) throw error
      return this.#nextReady()
    }
  }

  #handleAllReady(): void {
    for (let ready = this.#nextReady(); ready; ready = this.#nextReady()) this.#handleReady(ready)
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

  #apply(committed: readonly Entry[], touched = new Set<Replica>()): void {
    const entries = this.#deferred.length === 0 ? committed : [...this.#deferred, ...committed]
    this.#awaitsRows = false
    if (this.#isInstalling || this.#deps.awaitsSource(this)) {
      probe('replication: entries are committed during a snapshot install')
      this.#deferred = entries
      if (touched.size > 0) this.#onApplied([], touched)
      return
    }
    if (this.#deferred.length > 0) this.#deferred = []
    try {
      if (this.#damage === undefined) this.#applyToStates(entries, touched)
    } catch (error) {
      if (!(error instanceof StateDamaged)) throw error
      probe('replication: an entry meets a damaged row')
      this.#isStatePartial = true
      this.#deps.onFault(error)
    }
  }

  #applyToStates(entries: readonly Entry[], touched: Set<Replica>): void {
    const { counts, observer, stamps } = this.#deps
    let count = 0
    for (const entry of entries) {
      if (this.#deps.awaitsFlush(this)) break
      this.#awaitsRows = this.#prefetcher.holdsBack(entries, count, this.states)
      if (this.#awaitsRows) break
      count++
      const wasReleased = this.states.release !== undefined
      const applied = this.states.apply(entry, this.#findLog)
      stamps.observe(this.states.stamp)
      for (const result of applied.results) counts.commandsApplied += commandsIn(result)
      counts.partitionEntriesApplied += applied.touched.length
      for (const state of applied.touched) {
        const replica = this.#replicas.get(state.group) as Replica
        replica.checkpoints.record(state)
        counts.keysExpired += state.expiries.expiredCount
        state.expiries.expiredCount = 0
        touched.add(replica)
      }
      observer?.onExecuted(this, entry, applied)
      if (applied.created.length + applied.adopted.length > 0) this.#onChanged(applied)
      if (!wasReleased && this.states.release !== undefined) this.#onReleased()
      this.#completeProposal(entry, applied.results)
    }
    this.clock.observe(this.states.time)
    if (count < entries.length) this.#deferred = entries.slice(count)
    this.#onApplied(count < entries.length ? entries.slice(0, count) : entries, touched)
  }

  #onRowsFetched(): void {
    if (!this.#awaitsRows || this.#deps.isStopped || this.#deps.getLog(this.group) !== this) return
    this.applyDeferred()
    this.#deps.markDirty(this)
  }

  #onApplied(entries: readonly Entry[], touched: ReadonlySet<Replica>): void {
    this.#deps.onApplied(this, entries, touched)
    for (const replica of touched) replica.onApplied()
    this.pessimisticLocks.advance()
    this.waits.onApplied(this.states.applied.index)
  }

  readonly #findLog = (group: LogId): LogState | undefined => {
    const log = this.#deps.getLog(group)
    return log?.damage === undefined ? log?.states : undefined
  }

  #onChanged({ created, adopted }: AppliedEntry): void {
    this.changedAt = this.states.applied.index
    for (const states of adopted) {
      const source = this.#deps.getLog(states.group) as LogReplica
      this.#takeReplicas(source, states)
      this.#deps.onAdopted(this, source)
    }
    for (const states of created) this.#deps.onSplit(this, states)
    this.proposeEmpty()
  }

  #onReleased(): void {
    this.#leaderChangeAt = this.#deps.clock.monotonic()
    for (const replica of this.#replicas.values()) replica.moves++
    this.#deps.onReleased(this)
    this.proposeEmpty()
  }

  /** Tells the followers of the latest commit at once, which a split or merge waits for. */
  proposeEmpty(): void {
    if (this.isLeader) this.raft.propose(new Uint8Array(0), 'empty')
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
    if (term === 0) this.states.recentWrites = undefined
    this.#abandonProposals()
    this.waits.releaseCommitWaiters(false)
    this.#deps.onLogLeadershipChanged(this)
    for (const replica of this.#replicas.values()) replica.onLeadershipChanged()
    this.pessimisticLocks.endAll()
  }

  #send(message: Message): void {
    const node = this.nodeOf(message.to)
    if (node !== undefined) this.#deps.send(node, this.group, message)
  }
}

const commandsIn = (applied: AppliedEntry['results'][number]): number =>
  applied.type === 'result' && applied.result.type === 'batched' ? applied.result.results.length : 1
