import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import type { NodeId } from '../../../src/base/protocol/ids.ts'
import type { PlannedNode } from '../../../src/core/placement/consistent-hashing/balancing.ts'
import { machineOf, zoneOf } from '../../../src/core/placement/consistent-hashing/planner.ts'
import { candidateNodes } from '../../../src/core/state/cluster-map/cluster.ts'

/**
 * The nodes that may replace a replica beside those on `staying`: no other node shares a zone or a
 * machine with fewer of them.
 */
export function legalReceivers(map: ClusterMap, staying: readonly NodeId[]): readonly NodeId[] {
  const holders = map.nodes.filter(({ id }) => staying.includes(id))
  const free = candidateNodes(map.nodes).filter(({ id }) => !staying.includes(id))
  const isBest = (node: PlannedNode): boolean =>
    [zoneOf, machineOf].every((domainOf) => {
      const neighboursOf = (one: PlannedNode): number =>
        holders.filter((holder) => domainOf(holder) === domainOf(one)).length
      return neighboursOf(node) === Math.min(...free.map(neighboursOf))
    })
  return free.filter(isBest).map(({ id }) => id)
}
