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

/** What a replica needs of the node around it. */
export interface ReplicaDeps {
  readonly clock: Clock
  readonly trusted: TrustedClock
  readonly log: NodeLog
  readonly diskSpace: DiskSpace
  readonly observer: ReplicaObserver | undefined
  readonly counts: HostCounts
  /** Queues a message for the end of this turn. */
  send(node: NodeId, group: GroupId, message: Message): void
  /** `replica` has work for the end of this turn. */
  markDirty(replica: Replica): void
  /**
   * Entries, hard state or a reset went to the log: call `replica.persisted` once they are synced.
   */
  persist(replica: Replica, batch: PersistBatch): void
  snapshotsNeeded(replica: Replica, to: readonly ReplicaId[]): void
  /** These entries were applied, in this order: for whoever watches from outside. */
  onApplied(replica: Replica, entries: readonly Entry[]): void
  /** Why the cluster is too old for `operation`, or not ready for it; undefined: it may run. */
  checkOperation(operation: Operation): string | undefined
  /** The newest formats that all nodes know. */
  clusterVersion(): number
  /** An entry with so many commands was proposed. */
  onProposed(commands: number): void
  readonly resolver: IntentResolver
  /** A transaction whose anchor `replica` leads: `asker` is told what becomes of it. */
  coordinate(replica: Replica, command: Transact, responder: Responder): void
  /** A strong read of `key`, from its beginning. */
  readStrong(replica: Replica, key: Uint8Array, responder: Responder): void
  /** We lead this group in a new term, or lead it no longer. */
  onLeadershipChanged(replica: Replica): void
}

/** What one Ready still owes when its records are durable. */
export interface PersistBatch {
  readonly hardState: Ready['hardState']
  readonly index: Index
  readonly term: Term
  readonly messages: Message[]
}

/** How a replica comes to its node or leaves it, besides being opened there. */
export type ReplicaEvent =
  /** The first part of a state arrives. */
  | 'receive'
  /** All of it is here, and takes the place of what was there. */
  | 'install'
  | 'leave'

/**
 * Somebody who is shown what the replicas of a host do, as they do it, and changes nothing: the
 * oracles of the simulation.
 */
export interface ReplicaObserver {
  /** `replica` was opened, from the disk or new. */
  onOpened(replica: Replica): void
  /** `replica` is about to take that step. */
  onEvent(replica: Replica, event: ReplicaEvent): void
  /** `replica` is about to obey `ready`: nothing of it has happened yet. */
  onReady(replica: Replica, ready: Ready): void
  /** A strong read of `replica` came; what is returned takes its place. */
  wrapRead(replica: Replica, read: PendingRead): PendingRead
  /** How replicas ask what became of transactions; what is returned takes its place. */
  wrapResolver(resolver: IntentResolver): IntentResolver
  /** `replica` tells the leader that `asked` names that it still follows it. */
  onConfirm(replica: Replica, request: ConfirmGroup): void
  /** `message` leaves for another node. */
  onSend(group: GroupId, message: Message): void
  /** `replica` ran `entry` just now, and its commands were answered so, in their order. */
  onExecuted(replica: Replica, entry: Entry, results: readonly ApplyResult[]): void
  /** These entries were applied, in this order. */
  onApplied(replica: Replica, entries: readonly Entry[]): void
}

/**
 * What happened at the replicas of a node since it started; for whoever watches. Replicas come and
 * go, and snapshots replace their states: what only grows is counted here, never in them.
 */
export class HostCounts {
  /** Votes a replica here gave itself: each is an election it called. */
  elections = 0
  /** Times a replica here began to lead, or led no longer. */
  leadershipsWon = 0
  leadershipsLost = 0
  /** Entries that leaders here proposed, by the commands each carried. */
  readonly entryCommands = new Histogram(BATCH_SIZES)
  entriesApplied = 0
  /** Keys that replicas here removed because their ttl was over. */
  keysExpired = 0
  /** Locks that leaders here granted. */
  lockGrants = 0
  /** Holders and waiters of locks that leaders here saw expire. */
  lockExpirations = 0
  /** From handing records to the log to their being durable, in ms. */
  readonly persist = new Histogram()
  /** The last of these. */
  readonly persistSpans = new RecentSpans()
  /** When each group that is led here was taken over. */
  readonly leaderSince = new Map<GroupId, number>()

  onPersisted(startedAt: number, now: number): void {
    this.persist.observe(now - startedAt)
    this.persistSpans.record(startedAt, now)
  }

  onLeadershipChanged(group: GroupId, isLeader: boolean, now: number): void {
    // A new term of our own ends the one before.
    if (this.leaderSince.delete(group)) this.leadershipsLost++
    if (!isLeader) return
    this.leadershipsWon++
    this.leaderSince.set(group, now)
  }
}
