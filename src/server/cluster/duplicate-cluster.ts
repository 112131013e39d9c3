import type { Disk } from '../../platform/disk.ts'
import { utf8, utf8Text } from '../../protocol/bytes.ts'
import type { ClusterMap } from '../../protocol/cluster-map.ts'
import { type ClusterId, isYounger } from '../../protocol/ids.ts'
import { UnusableData } from '../data/identity.ts'

/*
 * A member that loses its disk and restarts with --bootstrap forms a second, empty cluster unless
 * another member dials it in time. Members of the first cluster later find it at the address of the
 * lost member and refuse the link with that reason. The duplicate must then stop serving, also
 * after a restart.
 */

/** Contains the id of the older cluster. The node does not start while this file exists. */
const FILE = 'superseded-by'

/**
 * Whether this node must stop after cluster `other` has claimed its address. Only a cluster that
 * was bootstrapped with one node and still has one yields, and only to an older cluster: an outside
 * claim must never stop a larger cluster.
 */
export function isDuplicateOf(
  other: ClusterId,
  { map, bootstrapMap }: { readonly map: ClusterMap; readonly bootstrapMap: ClusterMap | undefined }
): boolean {
  return (
    bootstrapMap?.nodes.length === 1 && map.nodes.length === 1 && isYounger(map.clusterId, other)
  )
}

/** The marker is durable when this function returns. */
export function markSuperseded(disk: Disk, other: ClusterId): void {
  disk.replace(FILE, utf8(other))
}

export function checkSuperseded(disk: Disk, own: ClusterId): void {
  const size = disk.size(FILE)
  if (size < 0) return
  throw supersededError(own, utf8Text(disk.read(FILE, 0, size)) ?? 'unknown')
}

export function supersededError(own: ClusterId, other: ClusterId): UnusableData {
  return new UnusableData(
    `the data directory belongs to cluster ${own}, which this node formed without data, but ` +
      `cluster ${other} is running and is missing the member at this address. A disk may be ` +
      `lost or not mounted. To join ${other}, start the node with that disk or with an empty ` +
      `data directory. To keep ${own}, remove the lost member from ${other} and delete ` +
      `log/${FILE} in the data directory`
  )
}
