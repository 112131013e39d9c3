import type { Clock, Timers } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { DiskFault } from '../../base/platform/disk.ts'
import type { GroupId, NodeId, ReplicaId } from '../../base/protocol/ids.ts'
import type { ConfirmGroup } from '../../base/protocol/node-messages.ts'
import type { Result } from '../../base/protocol/result.ts'
import type { TransactionId } from '../../base/protocol/transaction.ts'
import type { Entry, Message } from '../raft/types.ts'
import type { NodeLog } from '../storage/log/log.ts'
import type { Responder, Transact } from './commands.ts'
import type { DiskSpace } from './disk-space.ts'
import { FollowerReads } from './follower-reads.ts'
import type { TrustedClock } from './group-clock.ts'
import type { IntentResolver } from './intent-waits.ts'
import { HostCounts, type ReplicaObserver } from './ports.ts'
import { followsLeader, ReadIndex } from './read-index.ts'
import type { PersistBatch, Replica, ReplicaDeps } from './replica.ts'
import { type HistoryLimits, Watches } from './watches.ts'

/** Batches outgoing messages per peer. */
export interface Outbox {
  raft(node: NodeId, group: GroupId, message: Message): void
  confirm(node: NodeId, round: number, groups: readonly ConfirmGroup[]): void
  /** Sends everything queued. Called at the end of each turn. */
  flush(): void
}

export interface TransactionDeps extends IntentResolver {
  /**
   * The status of a transaction. `replica` must be the confirmed leader of the group that decides
   * it.
   */
  outcome(replica: Replica, id: TransactionId): Result
  coordinate(replica: Replica, command: Transact, responder: Responder): void
  onLeadershipChanged(replica: Replica): void
}

export interface HostOptions {
  readonly self: NodeId
  readonly clock: Clock
  readonly trusted: TrustedClock
  readonly timers: Timers
  readonly log: NodeLog
  readonly diskSpace: DiskSpace
  readonly outbox: Outbox
  readonly snapshotsNeeded: (replica: Replica, to: readonly ReplicaId[]) => void
  /** Stops the node: after a failed write or sync, the contents of the disk are unknown. */
  readonly fatal: (fault: Error) => void
  readonly observer?: ReplicaObserver | undefined
  readonly transactions: TransactionDeps
  readonly checkOperation: ReplicaDeps['checkOperation']
  readonly clusterVersion: ReplicaDeps['clusterVersion']
  readonly onElected: (group: GroupId) => void
  /** Admits queued requests after a turn's replies. Returns whether it admitted any. */
  readonly admitQueued: () => boolean
  readonly limits: HistoryLimits & Readonly<Record<'busyEntriesPerTick' | 'heartbeatTicks', number>>
  /** Leaders step down if a sync takes longer than this (one election timeout). */
  readonly syncStallMs: number
}

/** All replicas of a node. Batches their work per event-loop turn into one log write and sync. */
export class ReplicaHost implements ReplicaDeps {
  readonly clock: Clock
  readonly trusted: TrustedClock
  readonly log: NodeLog
  readonly diskSpace: DiskSpace
  readonly readIndex: ReadIndex
  readonly counts = new HostCounts()
  readonly followerReads: FollowerReads
  readonly watches: Watches
  readonly observer: ReplicaObserver | undefined
  readonly resolver: IntentResolver
  readonly transactions: TransactionDeps
  readonly checkOperation: ReplicaDeps['checkOperation']
  readonly clusterVersion: ReplicaDeps['clusterVersion']
  readonly #options: HostOptions
  readonly #replicas = new Map<GroupId, Replica>()
  /** Removed replicas whose state is still in the store. */
  readonly #retired = new Map<GroupId, Replica>()
  #dirty: Replica[] = []
  #batches: { readonly replica: Replica; readonly batch: PersistBatch }[] = []
  /** When each unfinished log sync was requested, oldest first. */
  readonly #syncStartTimes: number[] = []
  #lastTick = { entries: 0, reads: 0 }
  #ticks = 0
  #turnDue = false
  #stopped = false

  constructor(options: HostOptions) {
    this.#options = options
    this.clock = options.clock
    this.trusted = options.trusted
    this.log = options.log
    this.diskSpace = options.diskSpace
    this.observer = options.observer
    this.transactions = options.transactions
    this.checkOperation = options.checkOperation
    this.clusterVersion = options.clusterVersion
    this.resolver = options.observer?.wrapResolver(options.transactions) ?? options.transactions
    this.watches = new Watches({ ...options, get: (group) => this.get(group) })
    this.readIndex = new ReadIndex({
      sendConfirm: (node, round, groups) => options.outbox.confirm(node, round, groups),
      wrapRead: (replica, read) => this.observer?.wrapRead(replica, read) ?? read,
      scheduleTurn: () => this.#scheduleTurn()
    })
    this.followerReads = new FollowerReads({
      ...options,
      readIndex: this.readIndex,
      markDirty: (replica) => this.markDirty(replica)
    })
  }

  get(group: GroupId): Replica | undefined {
    return this.#replicas.get(group)
  }

  replicas(): Iterable<Replica> {
    return this.#replicas.values()
  }

  add(replica: Replica): void {
    this.#replicas.set(replica.group, replica)
    this.watches.onOpened(replica)
    this.observer?.onOpened(replica)
    this.markDirty(replica)
  }

  /** Stops a replica that was removed from its group. It must not be installing a snapshot. */
  retire(replica: Replica): void {
    this.observer?.onEvent(replica, 'leave')
    replica.markDamaged('the replica was removed from its partition')
    this.close(replica)
  }

  /** Stops a damaged replica. Its last writes to the log may not be durable yet. */
  close(replica: Replica): void {
    replica.advance()
    replica.waits.failAll()
    replica.isDirty = false
    this.#replicas.delete(replica.group)
    this.#retired.set(replica.group, replica)
    this.watches.onClosed(replica)
  }

  /** Call before the state of a retired or closed replica is dropped or opened again. */
  forgetRetired(group: GroupId): void {
    this.#retired.delete(group)
  }

  getIncludingRetired(group: GroupId): Replica | undefined {
    return this.#replicas.get(group) ?? this.#retired.get(group)
  }

  /** The age of the oldest unfinished sync, or 0 if there is none. */
  get syncAgeMs(): number {
    const oldest = this.#syncStartTimes[0]
    return oldest === undefined ? 0 : this.clock.monotonic() - oldest
  }

  /**
   * Whether the latest tick is one at which all leaders send their heartbeats, so that each peer
   * gets them in one frame. Other messages of such a tick share that network write.
   */
  get isHeartbeatTick(): boolean {
    return this.#ticks % this.#options.limits.heartbeatTicks === 0
  }

  tick(): void {
    this.#ticks++
    const { isHeartbeatTick } = this
    const stalled = this.syncAgeMs > this.#options.syncStallMs
    const now = this.clock.monotonic()
    const appliesInBatches = this.#shouldApplyInBatches()
    for (const replica of this.#replicas.values()) {
      replica.raft.deliverInBatches(appliesInBatches)
      replica.waits.dropExpired(now)
      replica.intentWaits.tick()
      replica.lockWaits.tick()
      replica.lockSets.tick()
      replica.writePause.tick()
      // While the disk hangs, leaders step down, or they would block their groups
      // (hashicorp/raft#503). Followers get no ticks and so do not campaign, because they could not
      // persist their own vote.
      if (!stalled) replica.tick(isHeartbeatTick)
      else if (replica.raft.isLeader) {
        probe('replication: a leader steps down because its disk hangs')
        replica.stepDown()
      }
    }
    this.readIndex.tick(now)
    this.watches.tick(now)
    this.#scheduleTurn()
  }

  /**
   * Applying several entries of a group in a row is cheaper, because its state stays in the CPU
   * cache. Followers do that while the node is busy and nobody reads or watches their state.
   */
  #shouldApplyInBatches(): boolean {
    const { counts, followerReads, watches } = this
    const before = this.#lastTick
    const entries = counts.entriesApplied
    const reads = followerReads.count + watches.counts.delivered
    this.#lastTick = { entries, reads }
    const isObserved = reads > before.reads || watches.waiting > 0
    const isBusy = entries - before.entries >= this.#options.limits.busyEntriesPerTick
    if (isBusy && !isObserved) probe('replication: followers apply in batches')
    return isBusy && !isObserved
  }

  /** The follower's side of ReadIndex: whether the local replica still follows the sender. */
  confirmLeader(request: ConfirmGroup): boolean {
    const replica = this.#replicas.get(request.group)
    if (replica === undefined || !followsLeader(replica, request)) return false
    this.observer?.onConfirm(replica, request)
    return true
  }

  onConfirmReply(node: NodeId, round: number, failed: readonly GroupId[]): void {
    this.readIndex.onReply(node, round, new Set(failed), this.clock.monotonic())
    this.#scheduleTurn()
  }

  /** Called when the process of `node` exits. The groups that it led start an election early. */
  leaderGone(node: NodeId): void {
    for (const replica of this.#replicas.values()) {
      if (replica.leaderNode === node) replica.leaderGone()
    }
  }

  /** No new work may start once the node has stopped. */
  get isStopped(): boolean {
    return this.#stopped
  }

  stop(): void {
    this.#stopped = true
  }

  send(node: NodeId, group: GroupId, message: Message): void {
    this.observer?.onSend(group, message)
    this.#options.outbox.raft(node, group, message)
  }

  markDirty(replica: Replica): void {
    if (replica.isDirty) return
    replica.isDirty = true
    this.#dirty.push(replica)
    this.#scheduleTurn()
  }

  persist(replica: Replica, batch: PersistBatch): void {
    if (batch.hardState?.vote === replica.id) this.counts.elections++
    this.#batches.push({ replica, batch })
  }

  snapshotsNeeded(replica: Replica, to: readonly ReplicaId[]): void {
    this.#options.snapshotsNeeded(replica, to)
  }

  onApplied(replica: Replica, entries: readonly Entry[]): void {
    this.counts.entriesApplied += entries.length
    this.followerReads.onApplied(replica)
    this.watches.onApplied(replica)
    this.observer?.onApplied(replica, entries)
  }

  onLeadershipChanged(replica: Replica): void {
    this.counts.onLeadershipChanged(replica.group, replica.isLeader, this.clock.monotonic())
    this.readIndex.onLeadershipChanged(replica)
    this.transactions.onLeadershipChanged(replica)
    if (replica.isLeader) this.#options.onElected(replica.group)
  }

  coordinate(replica: Replica, command: Transact, responder: Responder): void {
    this.transactions.coordinate(replica, command, responder)
  }

  #scheduleTurn(): void {
    if (this.#turnDue || this.#stopped) return
    this.#turnDue = true
    this.#options.timers.soon(() => {
      this.#turnDue = false
      if (!this.#stopped) this.#endTurn()
    })
  }

  #endTurn(): void {
    do {
      for (const replica of this.#dirty) {
        if (!replica.isDirty) continue
        replica.isDirty = false
        replica.advance()
      }
      this.#dirty = []
      this.readIndex.endTurn(this.clock.monotonic())
    } while (this.#options.admitQueued() || this.#dirty.length > 0)
    if (this.#batches.length > 0) this.#commit()
    this.#options.outbox.flush()
  }

  #commit(): void {
    const batches = this.#batches
    this.#batches = []
    const startedAt = this.clock.monotonic()
    this.#syncStartTimes.push(startedAt)
    this.log.commit((fault: DiskFault | undefined) => {
      if (this.#stopped) return
      if (fault !== undefined) {
        this.#options.fatal(fault)
        return
      }
      this.#syncStartTimes.shift()
      this.counts.onPersisted(startedAt, this.clock.monotonic())
      for (const { replica, batch } of batches) {
        if (this.#replicas.get(replica.group) !== replica) continue
        replica.onPersisted(batch)
        if (replica.raft.isDeliveryPaused) this.#applyAfterSending(replica)
      }
      // Schedule a turn even if no replica has more work, to send the messages that waited for this
      // sync.
      this.#scheduleTurn()
    })
  }

  /** This turn sends the follower's acknowledgement. It applies its entries in the next one. */
  #applyAfterSending(replica: Replica): void {
    probe('replication: a follower acknowledges before it applies')
    this.#options.timers.nextTurn(() => {
      replica.raft.resumeDelivery()
      if (this.#replicas.get(replica.group) === replica) this.markDirty(replica)
    })
  }
}
