import type { ClusterMap, NodeRecord } from '../../../base/protocol/cluster-map.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { candidateNodes } from '../../state/cluster.ts'

/** With fewer well-linked machines, moving replicas to them gains no fault tolerance. */
const MACHINES_MIN = 3

const machineOf = ({ id, machine = id }: NodeRecord): NodeId => machine

/**
 * Returns the nodes that have links to only one other machine, if enough machines with more links
 * can hold their replicas. Relays serve such a node, but it fails together with that machine, so a
 * partition could lose two replicas at once. `unlinked` has an entry for each reachable node.
 */
export function nodesWithSingleLink(
  map: ClusterMap,
  unlinked: ReadonlyMap<NodeId, readonly NodeId[]>
): ReadonlySet<NodeId> {
  const reachable = map.nodes.filter(({ id, state }) => state !== 'removed' && unlinked.has(id))
  const linkedMachines = (node: NodeRecord): number => {
    const machines = new Set<NodeId>()
    for (const other of reachable) {
      if (machineOf(other) === machineOf(node) || unlinked.get(node.id)?.includes(other.id))
        continue
      if (machines.add(machineOf(other)).size > 1) break
    }
    return machines.size
  }
  const single = new Set(reachable.filter((it) => linkedMachines(it) === 1).map(({ id }) => id))
  const others = candidateNodes(reachable).filter(({ id }) => !single.has(id))
  const machinesMin = Math.max(MACHINES_MIN, map.settings.replicas)
  return new Set(others.map(machineOf)).size >= machinesMin ? single : new Set()
}
