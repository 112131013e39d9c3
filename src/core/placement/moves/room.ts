import { logOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { type NodeId, partitionOfGroup, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { ClusterHealth } from '../cluster-health.ts'

export type RoomReports = Pick<ClusterHealth, 'roomBytesOf' | 'votersInMove'>

/**
 * The room of each node once the running moves have ended. A copy counts in full until its replica
 * votes, so the result may be too small.
 */
export function roomAfterMoves(
  { placements, balance }: ClusterMap,
  { roomBytesOf, votersInMove }: RoomReports
): (node: NodeId) => number {
  const incoming = new Map<NodeId, number>()
  for (const placement of placements) {
    const voters = votersInMove(logOf(placement))
    if (voters === undefined || placement.group === SYSTEM_GROUP) continue
    const bytes = balance?.bytes?.[partitionOfGroup(placement.group)] ?? 0
    for (const { node } of placement.members)
      if (!voters.includes(node)) incoming.set(node, (incoming.get(node) ?? 0) + bytes)
  }
  return (node) => Math.max(0, roomBytesOf(node) - (incoming.get(node) ?? 0))
}
