import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import { type GroupId, groupOfPartition, type NodeId } from '../../../base/protocol/ids.ts'
import type { StandbyStatus } from '../../../base/protocol/inspection/api.ts'

/**
 * The leader of partition 0 decides, because another replica may have missed a promotion. Without a
 * leader, the replica with the latest moment does.
 */
export function standbyOf({
  leaders,
  reports
}: Pick<ClusterView, 'reports'> & { readonly leaders: Readonly<Record<GroupId, NodeId>> }):
  | StandbyStatus
  | undefined {
  const ofLeader = reports?.get(leaders[groupOfPartition(0)] ?? '')
  if (ofLeader !== undefined) return ofLeader.standby
  const all = [...(reports?.values() ?? [])].flatMap(({ standby }) => standby ?? [])
  return all.sort((a, b) => (b.time ?? 0) - (a.time ?? 0))[0]
}
