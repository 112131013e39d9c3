import type { Member } from '../../../base/protocol/cluster/map.ts'
import type { NodeId, ReplicaId } from '../../../base/protocol/ids.ts'
import type { ProgressView } from '../../raft/progress.ts'
import type { Configuration, Index } from '../../raft/types.ts'

/** A learner that lags by at most this many entries counts as caught up. */
const LAG_ENTRIES_MAX = 256

/** What the leader of a group knows when it chooses the next step of a move. */
export interface GroupStatus {
  readonly self: ReplicaId
  /** The latest configuration, which must be committed. */
  readonly configuration: Configuration
  readonly configurationIndex: Index
  readonly commit: Index
  readonly lastIndex: Index
  /** Returns undefined for the leader itself. */
  readonly progress: (replica: ReplicaId) => Omit<ProgressView, 'lag'> | undefined
  readonly isDamaged: (node: NodeId) => boolean
  /** Whether the node is reachable, and its disk responds. */
  readonly isWorking: (node: NodeId) => boolean
  /** Whether the node has verified its data since the number of replicas was last changed. */
  readonly isVerified: (node: NodeId) => boolean
  readonly machineOf: (node: NodeId) => NodeId
  /** A machine without a zone counts as its own zone. */
  readonly zoneOf: (node: NodeId) => string
}

export type MembershipStep =
  | { readonly type: 'change'; readonly configuration: Configuration }
  /** Transfers leadership, because the leader itself is the next member to remove. */
  | { readonly type: 'transfer'; readonly to: ReplicaId }

export const isAmong = (members: readonly Member[], { replica }: Member): boolean =>
  members.some((member) => member.replica === replica)

export const isActive = ({ self, progress }: GroupStatus, replica: ReplicaId): boolean =>
  replica === self || progress(replica)?.recentActive === true

/**
 * Whether a follower is active, lags only slightly and has the latest configuration entry.
 * `mayRemoveReplica` relies on every voter having the entry that added it to the group.
 */
export function hasCaughtUp(status: GroupStatus, replica: ReplicaId): boolean {
  const view = status.progress(replica)
  if (view === undefined || !view.recentActive || view.state !== 'replicate') return false
  return view.match >= status.configurationIndex && view.match + LAG_ENTRIES_MAX >= status.lastIndex
}

/** Whether `member` is a learner that may be promoted. */
export const isReady = (status: GroupStatus, { voter, node, replica }: Member): boolean =>
  !voter && !status.isDamaged(node) && hasCaughtUp(status, replica)

/**
 * Transfers the leadership to the first of `voters` that has every committed entry. Skips damaged
 * replicas: they would refuse, and the group serves no requests while a transfer is pending.
 */
export function transferToOneOf(
  status: GroupStatus,
  voters: readonly Member[]
): MembershipStep | undefined {
  const able = voters.filter(({ replica, node }) => {
    return !status.isDamaged(node) && hasCaughtUp(status, replica)
  })
  const successor =
    able.find(({ replica }) => (status.progress(replica)?.match ?? 0) >= status.commit) ?? able[0]
  return successor === undefined ? undefined : { type: 'transfer', to: successor.replica }
}

/** Sorts members as in `desired`, because they campaign in this order when the leader is lost. */
export function inOrderOf(desired: readonly Member[], members: readonly Member[]): Member[] {
  const rank = ({ replica }: Member): number => {
    const found = desired.findIndex((one) => one.replica === replica)
    return found < 0 ? desired.length : found
  }
  return [...members].sort((a, b) => rank(a) - rank(b) || a.replica - b.replica)
}

export function changeTo(members: readonly Member[], desired: readonly Member[]): MembershipStep {
  return { type: 'change', configuration: { members: inOrderOf(desired, members) } }
}
