import { assert } from '../../base/platform/assert.ts'
import type { Clock, TimeDeps, Timers } from '../../base/platform/clock.ts'
import { probe } from '../../base/platform/code-probe.ts'
import type { DiskFault } from '../../base/platform/disk.ts'
import { logOf, placementOf } from '../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import {
  type GroupId,
  groupName,
  groupOfPartition,
  type LogId,
  type NodeId,
  type ReplicaId
} from '../../base/protocol/ids.ts'
import { partitionOf } from '../../base/protocol/keys/partitioning.ts'
import type {
  ConfirmGroup,
  IndexQuery,
  IndexReply
} from '../../base/protocol/links/node-messages.ts'
import { ELECTION_MS } from '../../base/protocol/timing.ts'
import type { Configuration, Entry, Message } from '../raft/types.ts'
import type { LogState } from '../state/log-state.ts'
import type { NodeLog } from '../storage/log/log.ts'
import { FollowerReads } from './follower-reads.ts'
import type { LogDeps, LogReplica, SnapshotReceived } from './log/log-replica.ts'
import type { PersistBatch } from './log/unsynced-batches.ts'
import type { IntentResolver } from './partition/intent-resolver.ts'
import { ReplicaCounts, type ReplicaObserver } from './ports.ts'
import { IndexQueries } from './reads/index-queries.ts'
import { isAddressedInTerm, ReadIndex } from './reads/read-index.ts'
import type { Replica, ReplicaDeps } from './replica.ts'
import type { TrustedClock } from './time/group-clock.ts'
import type { LinkTimes } from './time/link-times.ts'
import { StampClock } from './time/stamp-clock.ts'
import { StampCloser } from './time/stamp-closer.ts'
import type { RecentChangesLimits } from './watches/recent-changes-budget.ts'
import { Watches } from './watches/watches.ts'
import type { DiskSpace } from './writes/disk-space.ts'

/** Batches outgoing messages per peer. */
export interface Outbox {
  raft(node: NodeId, group: LogId, message: Message): void
  confirm(node: NodeId, round: number, groups: readonly ConfirmGroup[]): void
  queryIndex(node: NodeId, query: Omit<IndexQuery, 'nonce'>): void
  replyIndex(node: NodeId, reply: IndexReply): void
  requestClose(node: NodeId, group: GroupId, stamp: Stamp): void
  /** Sends everything queued. Called at the end of each turn. */
  flush(): void
}

export interface TransactionDeps
  extends IntentResolver,
    Pick<ReplicaDeps['transactions'], 'commit'> {
  onLeadershipChanged(replica: Replica): void
}

/** What the node does when partitions change their log. See LogDeps. */
export type LogListener = Pick<LogDeps, 'onReleased' | 'onAdopted' | 'onSplit'>

export interface NodeReplicasOptions extends TimeDeps {
  readonly self: NodeId
  readonly trusted: TrustedClock
  readonly log: NodeLog
  readonly diskSpace: DiskSpace
  readonly map: () => ClusterMap | undefined
  readonly outbox: Outbox
  readonly links: LinkTimes
  readonly snapshotsNeeded: (log: LogReplica, to: readonly ReplicaId[]) => void
  readonly cache: ReplicaDeps['cache'] & Readonly<Record<'dirtyBytes' | 'flushSpaceBytes', number>>
  readonly locationBytes: () => number
  readonly onFault: ReplicaDeps['onFault']
  readonly logListener: () => LogListener
  /** Stops the node: after a failed write or sync, the contents of the disk are unknown. */
  readonly fatal: (fault: Error) => void
  readonly observer?: ReplicaObserver | undefined
  readonly transactions: TransactionDeps
  readonly checkCommand: ReplicaDeps['checkCommand']
  readonly clusterVersion: ReplicaDeps['clusterVersion']
  readonly onElected: (group: GroupId) => void
  /** Admits queued requests after a turn's replies. Returns whether it admitted any. */
  readonly admitQueued: () => boolean
  readonly limits: RecentChangesLimits &
    Readonly<
      Record<
        | 'busyEntriesPerTick'
        | 'heartbeatTicks'
        | 'tickMs'
        | 'unflushedBytesMax'
        | 'recentWriteBytesMax',
        number
      >
    >
}

/** All replicas of a node. Batches their work per event-loop turn into one log write and sync. */
export class NodeReplicas implements LogDeps {
  readonly clock: Clock
  readonly timers: Timers
  readonly trusted: TrustedClock
  readonly log: NodeLog
  readonly diskSpace: DiskSpace
  readonly cache: ReplicaDeps['cache']
  readonly links: LinkTimes
  readonly tickMs: number
  readonly stamps: StampClock
  readonly closer: StampCloser
  readonly readIndex: ReadIndex
  readonly indexQueries: IndexQueries
  readonly counts = new ReplicaCounts()
  readonly followerReads: FollowerReads
  readonly watches: Watches
  readonly observer: ReplicaObserver | undefined
  readonly resolver: IntentResolver
  readonly transactions: TransactionDeps
  readonly checkCommand: ReplicaDeps['checkCommand']
  readonly clusterVersion: ReplicaDeps['clusterVersion']
  readonly #options: NodeReplicasOptions
  readonly #replicas = new Map<GroupId, Replica>()
  readonly #logs = new Map<LogId, LogReplica>()
  readonly #installing = new Set<LogReplica>()
  #dirty: LogReplica[] = []
  #batches: { readonly log: LogReplica; readonly batch: PersistBatch }[] = []
  /** When each unfinished log sync was requested, oldest first. */
  readonly #syncStarts: number[] = []
  #lastTick = { entries: 0, reads: 0 }
  #ticks = 0
  #turnDue = false
  #commitDue = false
  #stopped = false

  constructor(options: NodeReplicasOptions) {
    this.#options = options
    this.clock = options.clock
    this.timers = options.timers
    this.trusted = options.trusted
    this.log = options.log
    this.cache = options.cache
    this.links = options.links
    this.tickMs = options.limits.tickMs
    this.diskSpace = options.diskSpace
    this.observer = options.observer
    this.transactions = options.transactions
    this.checkCommand = options.checkCommand
    this.clusterVersion = options.clusterVersion
    this.stamps = new StampClock(options)
    this.closer = new StampCloser({
      stamps: this.stamps,
      now: () => options.clock.monotonic(),
      askLeader: (node, group, stamp) => options.outbox.requestClose(node, group, stamp)
    })
    this.resolver = options.observer?.wrapResolver(options.transactions) ?? options.transactions
    this.watches = new Watches({
      ...options,
      get: (group) => this.get(group),
      onPoll: () => this.indexQueries.withdrawConsent()
    })
    this.readIndex = new ReadIndex({
      clock: options.clock,
      timers: options.timers,
      links: options.links,
      sendConfirm: (node, round, groups) => options.outbox.confirm(node, round, groups),
      wrapRead: (replica, read) => this.observer?.wrapRead(replica, read) ?? read,
      scheduleTurn: () => this.#scheduleTurn()
    })
    this.indexQueries = new IndexQueries({
      clock: options.clock,
      readIndex: this.readIndex,
      observer: this.observer,
      links: options.links,
      logs: () => this.logs(),
      hostOf: (group) => this.getLog(group)?.get(group),
      send: (node, query) => options.outbox.queryIndex(node, query),
      reply: (node, reply) => {
        options.outbox.replyIndex(node, reply)
        this.#scheduleTurn()
      },
      scheduleTurn: () => this.#scheduleTurn(),
      advance: (group) => {
        const log = this.getLog(group)
        if (log !== undefined) this.markDirty(log)
      }
    })
    this.followerReads = new FollowerReads({
      ...options,
      indexQueries: this.indexQueries,
      readIndex: this.readIndex,
      markDirty: ({ group }) => this.markDirty(this.logOf(group) as LogReplica)
    })
  }

  get(group: GroupId): Replica | undefined {
    return this.#replicas.get(group)
  }

  replicas(): Iterable<Replica> {
    return this.#replicas.values()
  }

  /** The replica of the log with the id `group`. */
  getLog(group: LogId): LogReplica | undefined {
    return this.#logs.get(group)
  }

  /** The replica of the log that holds the partition on this node. */
  logOf(group: GroupId): LogReplica | undefined {
    const replica = this.#replicas.get(group)
    return replica && this.#logs.get(replica.log.group)
  }

  configurationOf(group: GroupId): Configuration | undefined {
    const replica = this.get(group)
    if (replica?.hasState) return replica.raft.configuration
    const map = this.#options.map()
    return map && placementOf(map, group)
  }

  groupOf(key: Uint8Array): GroupId | undefined {
    const partitions = this.#options.map()?.settings.partitions
    return partitions === undefined ? undefined : groupOfPartition(partitionOf(key, partitions))
  }

  logIdOf(group: GroupId): LogId {
    const map = this.#options.map()
    const placement = map && placementOf(map, group)
    return this.get(group)?.log.group ?? (placement === undefined ? group : logOf(placement))
  }

  logs(): Iterable<LogReplica> {
    return this.#logs.values()
  }

  get discardedLogs(): readonly LogId[] {
    return [...this.#logs.values()]
      .filter(({ isDiscarded }) => isDiscarded)
      .map(({ group }) => group)
  }

  add(log: LogReplica): void {
    this.#logs.set(log.group, log)
    this.#addReplicas(log)
    this.observer?.onOpened(log)
    this.markDirty(log)
  }

  /**
   * Stops a log that is not installing a snapshot. Its last writes to the node's log may not be
   * durable yet.
   */
  close(log: LogReplica, reason: string): void {
    log.markDamaged(reason)
    log.advance()
    log.waits.failAll()
    log.isDirty = false
    this.#logs.delete(log.group)
    this.#installing.delete(log)
    for (const replica of log.replicas()) this.#remove(replica)
  }

  beginInstall(log: LogReplica): void {
    log.beginInstall()
    if (log.damage === undefined) this.#installing.add(log)
  }

  /** Switches an intact log to the states of a snapshot, which may have other partitions. */
  finishInstall(log: LogReplica, states: LogState, received: SnapshotReceived): void {
    const before = [...log.replicas()]
    this.#installing.delete(log)
    log.finishInstall(states, received, () => {
      for (const replica of before) if (log.get(replica.group) === undefined) this.#remove(replica)
      this.#addReplicas(log)
    })
    for (const other of [...this.#logs.values()]) other.applyDeferred()
  }

  get recentWriteBytes(): number {
    return this.#options.limits.recentWriteBytesMax / this.replicaCount
  }

  get replicaCount(): number {
    return this.#replicas.size
  }

  awaitsSource(log: LogReplica): boolean {
    for (const { states, damage } of this.#installing) {
      if (states.release?.target === log.group && damage === undefined) return true
    }
    return false
  }

  /**
   * Whether a follower must wait for a flush before it applies more entries. While it catches up,
   * it could otherwise copy gigabytes into the history in one turn. A suspended follower always
   * waits, because its disk has no room for further flushes. A leader never does: it must apply
   * what it has committed, and limits its proposals instead.
   */
  awaitsFlush({ raft, states, suspension, requiredIndex }: LogReplica): boolean {
    if (suspension && !raft.isLeader && states.applied.index >= requiredIndex) return true
    if (!states.host.history.isRecording || raft.isLeader) return false
    const { cache, limits } = this.#options
    return cache.dirtyBytes > limits.unflushedBytesMax && this.diskSpace.fits(cache.flushSpaceBytes)
  }

  #addReplicas(log: LogReplica): void {
    for (const replica of log.replicas()) {
      const known = this.#replicas.get(replica.group)
      if (known === replica) continue
      assert(known === undefined, `two logs hold ${groupName(replica.group)}`)
      this.#replicas.set(replica.group, replica)
      this.watches.onOpened(replica)
    }
  }

  #remove(replica: Replica): void {
    this.#replicas.delete(replica.group)
    this.watches.onClosed(replica)
  }

  /** The age of the oldest unfinished sync, or 0 if there is none. */
  get syncAgeMs(): number {
    const oldest = this.#syncStarts[0]
    return oldest === undefined ? 0 : this.clock.monotonic() - oldest
  }

  tick(): void {
    this.#ticks++
    // All leaders send their heartbeats at the same tick, so that each peer gets them in one frame.
    const isHeartbeatTick = this.#ticks % this.#options.limits.heartbeatTicks === 0
    const now = this.clock.monotonic()
    const isSyncLate = this.syncAgeMs > ELECTION_MS
    const { isBusy, isObserved } = this.#activitySinceLastTick()
    // Applying several entries in a row is cheaper, because the state stays in the CPU cache.
    const appliesInBatches = isBusy && !isObserved
    if (appliesInBatches) probe('replication: followers apply in batches')
    for (const replica of this.#replicas.values()) replica.tick()
    for (const log of this.#logs.values()) {
      log.raft.deliverInBatches(appliesInBatches, log.states.size)
      log.waits.dropExpired(now)
      // An idle leader needs an entry to find out whether its followers have faster disks.
      if (isSyncLate && log.raft.commit === log.raft.status.lastIndex) log.proposeEmpty()
      log.tick(isHeartbeatTick)
    }
    this.readIndex.tick(now)
    this.indexQueries.tick(now, isHeartbeatTick, isObserved)
    this.watches.tick(now)
    this.closer.tick()
    this.#scheduleTurn()
  }

  /** The node is observed if a read or a watch may have used the state of a follower. */
  #activitySinceLastTick(): { readonly isBusy: boolean; readonly isObserved: boolean } {
    const { counts, followerReads, watches } = this
    const before = this.#lastTick
    const entries = counts.partitionEntriesApplied
    const reads = followerReads.count + watches.counts.delivered
    this.#lastTick = { entries, reads }
    const isObserved = reads > before.reads || watches.waiting > 0
    const isBusy = entries - before.entries >= this.#options.limits.busyEntriesPerTick
    return { isBusy, isObserved }
  }

  /** The follower's side of ReadIndex: whether the local replica still follows the sender. */
  confirmLeader(request: ConfirmGroup): boolean {
    const log = this.#logs.get(request.group)
    if (log === undefined || log.isDormant || !isAddressedInTerm(log, request)) return false
    this.observer?.onConfirm(log, request)
    return true
  }

  onConfirmReply(node: NodeId, round: number, failed: readonly LogId[]): void {
    this.readIndex.onReply(node, round, new Set(failed), this.clock.monotonic())
    this.#scheduleTurn()
  }

  /** Called when the process of `node` exits. The groups that it led start an election early. */
  leaderGone(node: NodeId): void {
    for (const log of this.#logs.values()) if (log.leaderNode === node) log.leaderGone()
    this.indexQueries.failOverdue(this.clock.monotonic())
  }

  /** No new work may start once the node has stopped. */
  get isStopped(): boolean {
    return this.#stopped
  }

  stop(): void {
    this.#stopped = true
  }

  send(node: NodeId, group: LogId, message: Message): void {
    this.observer?.onSend(group, message)
    this.#options.outbox.raft(node, group, message)
  }

  markDirty(log: LogReplica): void {
    if (log.isDirty) return
    log.isDirty = true
    this.#dirty.push(log)
    this.#scheduleTurn()
  }

  persist(log: LogReplica, batch: PersistBatch): void {
    if (batch.hardState?.vote === log.id) this.counts.onElection(batch.messages)
    this.#batches.push({ log, batch })
  }

  snapshotsNeeded(log: LogReplica, to: readonly ReplicaId[]): void {
    this.#options.snapshotsNeeded(log, to)
  }

  onApplied(log: LogReplica, entries: readonly Entry[], replicas: ReadonlySet<Replica>): void {
    this.counts.entriesApplied += entries.length
    this.observer?.onApplied(log, entries)
    this.watches.onApplied(replicas)
    for (const replica of replicas) this.followerReads.onApplied(replica)
    this.closer.onApplied(log)
  }

  onLogLeadershipChanged(log: LogReplica): void {
    this.readIndex.onLeadershipChanged(log)
  }

  onLeadershipChanged(replica: Replica): void {
    this.counts.onLeadershipChanged(replica.group, replica.isLeader, this.clock.monotonic())
    this.transactions.onLeadershipChanged(replica)
    if (replica.isLeader) this.#options.onElected(replica.group)
  }

  onReleased(log: LogReplica): void {
    this.#options.logListener().onReleased(log)
  }

  onAdopted(log: LogReplica, source: LogReplica): void {
    this.#options.logListener().onAdopted(log, source)
  }

  onSplit(log: LogReplica, states: LogState): void {
    this.#options.logListener().onSplit(log, states)
  }

  onFault(fault: Error): void {
    this.#options.onFault(fault)
  }

  /** Runs `work` outside the entry that is being applied. */
  afterTurn(work: () => void): void {
    this.timers.soon(() => {
      if (!this.#stopped) work()
    })
  }

  #scheduleTurn(): void {
    if (this.#turnDue || this.#stopped) return
    this.#turnDue = true
    this.timers.soon(() => {
      this.#turnDue = false
      if (!this.#stopped) this.#endTurn()
    })
  }

  #endTurn(): void {
    do {
      for (const log of this.#dirty) {
        if (!log.isDirty) continue
        log.isDirty = false
        if (this.#isOpen(log)) log.advance()
      }
      this.#dirty = []
      this.readIndex.endTurn(this.clock.monotonic())
      this.indexQueries.endTurn()
    } while (this.#options.admitQueued() || this.#dirty.length > 0)
    this.#options.outbox.flush()
    if (this.#batches.length === 0 || this.#commitDue) return
    // The followers' path is the longer one, so their frames leave before the leader writes.
    this.#commitDue = true
    this.timers.afterOutput(this.#commit)
  }

  readonly #commit = (): void => {
    this.#commitDue = false
    if (this.#stopped) return
    const batches = this.#batches
    this.#batches = []
    const startedAt = this.clock.monotonic()
    this.#syncStarts.push(startedAt)
    this.log.commit((fault: DiskFault | undefined) => {
      if (this.#stopped) return
      if (fault !== undefined) {
        this.#options.fatal(fault)
        return
      }
      this.#syncStarts.shift()
      this.counts.onPersisted(startedAt, this.clock.monotonic())
      for (const { log, batch } of batches) {
        if (!this.#isOpen(log)) continue
        log.onPersisted(batch)
        if (log.raft.isDeliveryPaused) this.#applyAfterSending(log)
      }
      // Schedule a turn even if no replica has more work, to send the messages that waited for this
      // sync.
      this.#scheduleTurn()
    })
    // A follower applies a few entries while its disk works.
    for (const { log } of batches)
      if (log.raft.isDeliveryPaused && !log.raft.holdsLargeBatch) this.#resumeDelivery(log)
  }

  /** This turn sends the follower's acknowledgement. It applies its entries in the next one. */
  #applyAfterSending(log: LogReplica): void {
    probe('replication: a follower acknowledges before it applies')
    this.timers.nextTurn(() => this.#resumeDelivery(log))
  }

  #resumeDelivery(log: LogReplica): void {
    log.raft.resumeDelivery()
    this.markDirty(log)
  }

  #isOpen(log: LogReplica): boolean {
    return this.#logs.get(log.group) === log
  }
}
