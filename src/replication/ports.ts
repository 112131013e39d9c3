import type { Clock } from '../platform/clock.ts'
import { BATCH_SIZES, Histogram, RecentSpans } from '../platform/metrics.ts'
import type { Operation } from '../protocol/command.ts'
import type { GroupId, NodeId, ReplicaId } from '../protocol/ids.ts'
import type { ConfirmGroup } from '../protocol/node-messages.ts'
import type { Entry, Index, Message, Ready, Term } from '../raft/types.ts'
import type { ApplyResult } from '../state/state-machine.ts'
import type { NodeLog } from '../storage/log.ts'
import type { Responder, Transact } from './commands.ts'
import type { DiskSpace } from './disk-space.ts'
import type { TrustedClock } from './group-clock.ts'
import type { IntentResolver } from './intent-waits.ts'
import type { PendingRead } from './read-index.ts'
import type { Replica } from './replica.ts'

/** What a replica needs from its host. */
export interface ReplicaDeps {
  readonly clock: Clock
  readonly trusted: TrustedClock
  readonly log: NodeLog
  readonly diskSpace: DiskSpace
  readonly observer: ReplicaObserver | undefined
  readonly counts: HostCounts
  /** Queues a message for the end of this turn. */
  send(node: NodeId, group: GroupId, message: Message): void
  /** Schedules `replica.advance` for the end of this turn. */
  markDirty(replica: Replica): void
  /** Syncs the log at the end of this turn, then calls `replica.onPersisted`. */
  persist(replica: Replica, batch: PersistBatch): void
  snapshotsNeeded(replica: Replica, to: readonly ReplicaId[]): void
  onApplied(replica: Replica, entries: readonly Entry[]): void
  /** Returns the reason if the cluster's version or nodes do not allow `operation` yet. */
  checkOperation(operation: Operation): string | undefined
  /** The newest format version that all nodes support. */
  clusterVersion(): number
  onProposed(commands: number): void
  readonly resolver: IntentResolver
  /** Starts the two-phase commit of a transaction whose anchor `replica` leads. */
  coordinate(replica: Replica, command: Transact, responder: Responder): void
  readStrong(replica: Replica, key: Uint8Array, responder: Responder): void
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

/** A snapshot starts to arrive, a snapshot is installed, or the replica leaves the node. */
export type ReplicaEvent = 'receive' | 'install' | 'leave'

/** Hooks for the simulator's invariant checks. An observer must not change anything. */
export interface ReplicaObserver {
  onOpened(replica: Replica): void
  /** Called before the event takes effect. */
  onEvent(replica: Replica, event: ReplicaEvent): void
  /** Called before any part of `ready` is handled. */
  onReady(replica: Replica, ready: Ready): void
  /** Called when a strong read arrives. */
  wrapRead(replica: Replica, read: PendingRead): PendingRead
  wrapResolver(resolver: IntentResolver): IntentResolver
  /** Called when `replica` confirms that it still follows the leader in `request`. */
  onConfirm(replica: Replica, request: ConfirmGroup): void
  onSend(group: GroupId, message: Message): void
  /** Called after each command entry, with one result per command. */
  onExecuted(replica: Replica, entry: Entry, results: readonly ApplyResult[]): void
  /** Called after each batch of applied entries. */
  onApplied(replica: Replica, entries: readonly Entry[]): void
}

/** Counters since the node started. They live here because replicas and states get replaced. */
export class HostCounts {
  /** Elections that local replicas started. */
  elections = 0
  leadershipsWon = 0
  leadershipsLost = 0
  /** Commands per proposed entry. */
  readonly entryCommands = new Histogram(BATCH_SIZES)
  entriesApplied = 0
  keysExpired = 0
  /** Only leaders count lock grants and expirations. */
  lockGrants = 0
  lockExpirations = 0
  /** The time from a log commit to the end of its sync, in ms. */
  readonly persist = new Histogram()
  readonly persistSpans = new RecentSpans()
  readonly leaderSince = new Map<GroupId, number>()

  onPersisted(startedAt: number, now: number): void {
    this.persist.observe(now - startedAt)
    this.persistSpans.record(startedAt, now)
  }

  onLeadershipChanged(group: GroupId, isLeader: boolean, now: number): void {
    // Re-election in a new term also ends the previous leadership.
    if (this.leaderSince.delete(group)) this.leadershipsLost++
    if (!isLeader) return
    this.leadershipsWon++
    this.leaderSince.set(group, now)
  }
}
