import type { LogId, NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { Entry, Message } from '../../raft/types.ts'
import type { LogState } from '../../state/log-state.ts'
import type { NodeLog } from '../../storage/log/log.ts'
import type { ReplicaObserver } from '../ports.ts'
import type { Replica, ReplicaDeps } from '../replica.ts'
import type { TrustedClock } from '../time/group-clock.ts'
import type { LinkTimes } from '../time/link-times.ts'
import type { PersistBatch } from './unsynced-batches.ts'

/** What the replica of a log needs from its node. */
export interface LogDepsOf<Log> extends ReplicaDeps {
  readonly trusted: TrustedClock
  readonly log: NodeLog
  readonly links: LinkTimes
  readonly tickMs: number
  readonly observer: ReplicaObserver | undefined
  /** Queues a message for the end of this turn. */
  send(node: NodeId, group: LogId, message: Message): void
  /** Schedules `log.advance` for the end of this turn. */
  markDirty(log: Log): void
  /** Syncs the node's log at the end of this turn, then calls `log.onPersisted`. */
  persist(log: Log, batch: PersistBatch): void
  snapshotsNeeded(log: Log, to: readonly ReplicaId[]): void
  /** The local replica of the log `group`. */
  getLog(group: LogId): Log | undefined
  /** Whether a log that `log` may adopt is switching to a snapshot. */
  awaitsSource(log: Log): boolean
  /** Whether `log` must apply no entry until more of the state is flushed. */
  awaitsFlush(log: Log): boolean
  /** `replicas` are those that `entries` have advanced. */
  onApplied(log: Log, entries: readonly Entry[], replicas: ReadonlySet<Replica>): void
  onLogLeadershipChanged(log: Log): void
  /** `log` has released its partitions, adopted those of `source`, or split off `states`. */
  onReleased(log: Log): void
  onAdopted(log: Log, source: Log): void
  onSplit(log: Log, states: LogState): void
}
