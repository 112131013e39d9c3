import type { GroupId, LogId, NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { Raft } from '../../raft/raft.ts'
import type { LogState } from '../../state/log-state.ts'
import type { StateMachine } from '../../state/state-machine.ts'
import type { ReplyContent, Responder } from '../replies.ts'
import type { GroupClock } from '../time/group-clock.ts'
import type { ApplyWaits } from './apply-waits.ts'
import type { HeldRequests } from './held-requests.ts'

/** The members of LogReplica that its components and observers use. */
export interface LogPort {
  readonly clusterVersion: number
  /** The id of the log, which is that of its host partition. */
  readonly group: LogId
  readonly id: ReplicaId
  readonly raft: Raft
  /** Replaced when a snapshot is installed. */
  readonly states: LogState
  readonly clock: GroupClock
  readonly waits: ApplyWaits
  readonly isLeader: boolean
  /** Whether this leader has applied all that earlier leaders have committed. */
  readonly isCurrent: boolean
  /** Whether the replica accepts writes. */
  readonly mayServe: boolean
  /** Whether it accepts strong reads. It does during a transfer too, since they use no lease. */
  readonly mayRead: boolean
  /** Whether the state was deleted to make room for a snapshot. The replica counts as damaged. */
  readonly isDiscarded: boolean
  /** Whether a damaged replica must store no more entries, because it cannot drop any. */
  readonly isFull: boolean
  /** What a follower has stopped for lack of disk space: applying entries, or also storing them. */
  readonly suspension: 'applying' | 'all' | undefined
  nodeOf(replica: ReplicaId): NodeId | undefined
}

/** The members of Replica that its components and observers use. */
export interface ReplicaPort {
  readonly group: GroupId
  readonly log: LogPort
  /** Rises when the partition leaves its log, or is about to. */
  readonly moves: number
  /** Replaced when a snapshot is installed. */
  readonly state: StateMachine
  readonly clock: GroupClock
  readonly isLeader: boolean
  readonly mayServe: boolean
  readonly held: HeldRequests
  notLeader(): ReplyContent
  propose(bytes: Uint8Array, responder: Responder): void
}
