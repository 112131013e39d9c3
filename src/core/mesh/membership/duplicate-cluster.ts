import { type Disk, readFile } from '../../../base/platform/disk.ts'
import { utf8, utf8Text } from '../../../base/protocol/bytes.ts'
import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import { type ClusterId, isYounger } from '../../../base/protocol/ids.ts'
import { UnusableData } from '../../runtime/unusable-data.ts'

/*
 * A member that loses its disk and restarts with --bootstrap may form a second, empty cluster: a
 * duplicate. When members of the original cluster dial the lost member's address, they reach the
 * duplicate and refuse the link with LOST_MEMBER_ADDRESS. This refusal is called a claim. The
 * duplicate must then stop serving and stay stopped after a restart.
 */

/** Contains the id of the older cluster. The node does not start while this file exists. */
export const SUPERSEDED_FILE = 'superseded-by'

const SUPERSEDED_BY = 'superseded_by '

/** The code of the link refusal that tells a duplicate of the cluster `older` to stop. */
export const encodeSupersededBy = (older: ClusterId): string => SUPERSEDED_BY + older

/** Returns the older cluster, or undefined for any other link refusal. */
export function decodeSupersededBy(code: string): ClusterId | undefined {
  return code.startsWith(SUPERSEDED_BY) ? code.slice(SUPERSEDED_BY.length) : undefined
}

/**
 * The input of `isDuplicateOf`. It is gathered when another cluster claims that this node's address
 * belongs to one of that cluster's missing members.
 */
interface Claim {
  readonly map: ClusterMap
  readonly bootstrapMap: ClusterMap | undefined
  readonly isFormedByThisProcess: boolean
  /**
   * Whether at least two nodes of the other cluster report that this node's address belongs to one
   * of their missing members.
   */
  readonly hasSecondClaimant: boolean
}

/**
 * Whether this node's cluster is an accidental duplicate of `other` and must stop. If this process
 * formed the cluster, `other` is older, because its missing member had this address first. Two
 * nodes of `other` saying so always suffice. One could be left over from a deliberate rebuild, so
 * it stops only a cluster formed by one node that still has one node, or fewer nodes than replicas.
 * If this process did not form the cluster, the timestamps in the cluster ids decide which is
 * older. They may be wrong, so they stop only a single-node cluster.
 */
export function isDuplicateOf(other: ClusterId, claim: Claim): boolean {
  const { clusterId, nodes, settings } = claim.map
  const isFormedAlone = claim.bootstrapMap?.nodes.length === 1
  if (!claim.isFormedByThisProcess) {
    return isFormedAlone && nodes.length === 1 && isYounger(clusterId, other)
  }
  return claim.hasSecondClaimant || (isFormedAlone && nodes.length < Math.max(2, settings.replicas))
}

export function markSuperseded(disk: Disk, other: ClusterId): void {
  disk.replace(SUPERSEDED_FILE, utf8(other))
}

export function checkSuperseded(disk: Disk, own: ClusterId): void {
  const other = readFile(disk, SUPERSEDED_FILE)
  if (other) throw supersededError(own, utf8Text(other) ?? 'unknown')
}

export function supersededError(own: ClusterId, other: ClusterId): UnusableData {
  return new UnusableData(
    `the data directory belongs to cluster ${own}, which was formed at the address of a missing ` +
      `member of the running cluster ${other}. A disk may be lost or not mounted. To join ` +
      `${other}, start the node with that disk or with an empty data directory. To keep ${own}, ` +
      `stop the nodes of ${other}, and run "keymesh recover --keep-cluster ${own} --data DIR"`
  )
}
