import { BATCH_SIZES, Histogram, RecentSpans } from '../../base/platform/metrics.ts'
import type { GroupId, LogId } from '../../base/protocol/ids.ts'
import type { ConfirmGroup } from '../../base/protocol/links/node-messages.ts'
import type { Entry, Message, Ready } from '../raft/types.ts'
import type { AppliedEntry } from '../state/log-state.ts'
import type { PendingRead } from './partition/apply-waits.ts'
import type { IntentResolver } from './partition/intent-resolver.ts'
import type { LogPort, ReplicaPort } from './partition/replica-port.ts'

/**
 * A snapshot starts to arrive, the state is deleted to make room for it, it is installed, the
 * replica leaves the node, or its log is merged into another.
 */
export type ReplicaEvent = 'receive' | 'discard' | 'install' | 'leave' | 'merge'

/** Hooks for the simulator's invariant checks. An observer must not change anything. */
export interface ReplicaObserver {
  onOpened(log: LogPort): void
  /** Called before the event takes effect. */
  onEvent(log: LogPort, event: ReplicaEvent): void
  /** Called before any part of `ready` is handled. */
  onReady(log: LogPort, ready: Ready): void
  /** Called when a strong read arrives. */
  wrapRead(replica: ReplicaPort, read: PendingRead): PendingRead
  wrapResolver(resolver: IntentResolver): IntentResolver
  /** Called when `log` confirms that it still follows the leader in `request`. */
  onConfirm(log: LogPort, request: ConfirmGroup): void
  onSend(group: LogId, message: Message): void
  /** Called after each entry, before the logs that it has created are opened. */
  onExecuted(log: LogPort, entry: Entry, applied: AppliedEntry): void
  /** Called after each batch of applied entries. */
  onApplied(log: LogPort, entries: readonly Entry[]): void
}

/** Counters since the node started. They survive the replacement of a replica or its state. */
export class ReplicaCounts {
  elections = 0
  /** The elections that a leader asked for, to transfer its leadership. */
  plannedElections = 0
  leadershipsWon = 0
  leadershipsLost = 0
  readonly entryCommands = new Histogram(BATCH_SIZES)
  entriesApplied = 0
  /** Each write of a batch counts. */
  commandsApplied = 0
  /** Counts an entry once for each partition that it concerns. */
  partitionEntriesApplied = 0
  keysExpired = 0
  /** Only leaders count lock grants and expirations. */
  lockGrants = 0
  lockExpirations = 0
  /** The time from requesting a log sync to its completion, in ms. */
  readonly persist = new Histogram()
  readonly persistSpans = new RecentSpans()
  readonly leaderSince = new Map<GroupId, number>()

  onElection(messages: readonly Message[]): void {
    this.elections++
    if (messages.some((one) => one.type === 'vote' && one.transfer)) this.plannedElections++
  }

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
