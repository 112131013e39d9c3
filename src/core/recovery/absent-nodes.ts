import { placementOf } from '../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap } from '../../base/protocol/cluster/map.ts'
import { groupOfPartition, type NodeId } from '../../base/protocol/ids.ts'

/** A node whose disk was not given to a recovery, and would improve its result. */
export interface AbsentNode {
  readonly node: NodeId
  readonly addresses: readonly string[]
  /** Its partitions of which the given disks have no intact replica. */
  readonly missing: readonly number[]
  /** Its other partitions that could commit writes without any of the given disks. */
  readonly mayBeNewer: readonly number[]
}

interface PartitionResult {
  readonly partition: number
  readonly isIntact: boolean
}

/** Judges by the placement in `map`, so it can be wrong about a partition that was moving. */
export function absentNodes(
  map: ClusterMap,
  given: readonly NodeId[],
  results: readonly PartitionResult[]
): readonly AbsentNode[] {
  const wanted = results.flatMap((result) => {
    const members = placementOf(map, groupOfPartition(result.partition))?.members ?? []
    const absent = members.filter(({ node }) => !given.includes(node))
    const isComplete = result.isIntact && 2 * absent.length <= members.length
    return isComplete ? [] : absent.map(({ node }) => ({ ...result, node }))
  })
  return Array.from(
    Map.groupBy(wanted, ({ node }) => node),
    ([node, own]) => ({
      node,
      addresses: map.nodes.find(({ id }) => id === node)?.addresses ?? [],
      missing: own.filter(({ isIntact }) => !isIntact).map(({ partition }) => partition),
      mayBeNewer: own.filter(({ isIntact }) => isIntact).map(({ partition }) => partition)
    })
  )
}
