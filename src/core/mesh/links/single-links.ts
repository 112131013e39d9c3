import type { ClusterMap, NodeRecord } from '../../../base/protocol/cluster/map.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import { candidateNodes } from '../../state/cluster-map/cluster.ts'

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
  // A node with a single link lacks links to at least two of the other machines.
  if (![...unlinked.values()].some(({ length }) => length >= MACHINES_MIN - 1)) return new Set()
  const members = map.nodes.filter(({ state }) => state !== 'removed')
  const single = new Set<NodeId>()
  // Also those that this node cannot reach, so that a node with a single link counts as others do.
  const linked = new Set<NodeRecord>()
  for (const node of members) {
    const missing = unlinked.get(node.id)
    if (missing === undefined) continue
    const peers = members.filter(
      (other) => machineOf(other) !== machineOf(node) && !missing.includes(other.id)
    )
    for (const peer of peers) linked.add(peer)
    if (new Set(peers.map(machineOf)).size === 1) single.add(node.id)
  }
  const others = candidateNodes([...linked]).filter(({ id }) => !single.has(id))
  const machinesMin = Math.max(MACHINES_MIN, map.settings.replicas)
  return new Set(others.map(machineOf)).size >= machinesMin ? single : new Set()
}
