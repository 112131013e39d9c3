import type { Disk } from '../../platform/disk.ts'
import { utf8, utf8Text } from '../../protocol/bytes.ts'
import type { ClusterMap } from '../../protocol/cluster-map.ts'
import { type ClusterId, isYounger } from '../../protocol/ids.ts'
import { UnusableData } from '../data/identity.ts'

/*
 * A member that lost its disk and was told to form a cluster forms a second, empty one if nobody
 * calls it in time. Later the members of the first cluster find it at the address of the node that
 * they miss, and say so when they refuse its link. Then it must not serve, now or after a restart.
 */

/** The id of the older cluster: while this file is there, the directory is not served. */
const FILE = 'superseded-by'

/**
 * Whether the cluster that goes by `map` has to end because a member of `other` dialled this node
 * at the address of a node it lost. Only a cluster of one node that formed it by itself ends, and
 * only for an older one: what others claim must not stop a cluster that is more than that.
 */
export function isDuplicateOf(
  other: ClusterId,
  { map, bootstrapMap }: { readonly map: ClusterMap; readonly bootstrapMap: ClusterMap | undefined }
): boolean {
  return (
    bootstrapMap?.nodes.length === 1 && map.nodes.length === 1 && isYounger(map.clusterId, other)
  )
}

/** Durable when it returns. */
export function markSuperseded(disk: Disk, other: ClusterId): void {
  disk.replace(FILE, utf8(other))
}

/** Throws UnusableData if the cluster in this directory, `own`, has ended for an older one. */
export function checkSuperseded(disk: Disk, own: ClusterId): void {
  const size = disk.size(FILE)
  if (size < 0) return
  throw supersededError(own, utf8Text(disk.read(FILE, 0, size)) ?? 'unknown')
}

/** What the operator reads. */
export function supersededError(own: ClusterId, other: ClusterId): UnusableData {
  return new UnusableData(
    `the data directory belongs to cluster ${own}, which this node formed without data. But ` +
      `cluster ${other} is running, and misses the member that had this node's address: was a ` +
      `disk lost, or not mounted? To join ${other}, start the node with that disk, or with an ` +
      `empty data directory. To keep ${own}, remove the lost member from ${other}, and delete ` +
      `log/${FILE} here`
  )
}
