import type { GroupId, NodeId, ReplicaId } from '../../base/protocol/ids.ts'
import type { Raft } from '../raft/raft.ts'
import type { StateMachine } from '../state/state-machine.ts'
import type { ReplyContent, Responder } from './commands.ts'
import type { GroupClock } from './group-clock.ts'

/** The members of Replica that its components and observers use. */
export interface ReplicaView {
  readonly group: GroupId
  readonly id: ReplicaId
  readonly raft: Raft
  /** Replaced when a snapshot is installed. */
  readonly state: StateMachine
  readonly clock: GroupClock
  readonly isLeader: boolean
  /** Whether the replica accepts writes and strong reads. */
  readonly mayServe: boolean
  nodeOf(replica: ReplicaId): NodeId | undefined
  notLeader(): ReplyContent
  mutate(bytes: Uint8Array, responder: Responder): void
}
