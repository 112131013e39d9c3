import { BATCH_SIZES, Histogram, RecentSpans } from '../../base/platform/metrics.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { ConfirmGroup } from '../../base/protocol/node-messages.ts'
import type { Entry, Message, Ready } from '../raft/types.ts'
import type { ApplyResult } from '../state/state-machine.ts'
import type { IntentResolver } from './intent-waits.ts'
import type { PendingRead } from './read-index.ts'
import type { ReplicaView } from './replica-view.ts'

/** A snapshot starts to arrive, a snapshot is installed, or the replica leaves the node. */
export type ReplicaEvent = 'receive' | 'install' | 'leave'

/** Hooks for the simulator's invariant checks. An observer must not change anything. */
export interface ReplicaObserver {
  onOpened(replica: ReplicaView): void
  /** Called before the event takes effect. */
  onEvent(replica: ReplicaView, event: ReplicaEvent): void
  /** Called before any part of `ready` is handled. */
  onReady(replica: ReplicaView, ready: Ready): void
  /** Called when a strong read arrives. */
  wrapRead(replica: ReplicaView, read: PendingRead): PendingRead
  wrapResolver(resolver: IntentResolver): IntentResolver
  /** Called when `replica` confirms that it still follows the leader in `request`. */
  onConfirm(replica: ReplicaView, request: ConfirmGroup): void
  onSend(group: GroupId, message: Message): void
  /** Called after each command entry, with one result per command. */
  onExecuted(replica: ReplicaView, entry: Entry, results: readonly ApplyResult[]): void
  /** Called after each batch of applied entries. */
  onApplied(replica: ReplicaView, entries: readonly Entry[]): void
}

/** Counters since the node started. They survive the replacement of a replica or its state. */
export class HostCounts {
  elections = 0
  leadershipsWon = 0
  leadershipsLost = 0
  readonly entryCommands = new Histogram(BATCH_SIZES)
  entriesApplied = 0
  keysExpired = 0
  /** Only leaders count lock grants and expirations. */
  lockGrants = 0
  lockExpirations = 0
  /** The time from requesting a log sync to its completion, in ms. */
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
