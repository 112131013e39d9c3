import { changingLogs, logOf, placementOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { Placement } from '../../../base/protocol/cluster/map.ts'
import type { PlacementTarget } from '../../../base/protocol/cluster/operation.ts'
import type { GroupId, LogId, NodeId } from '../../../base/protocol/ids.ts'
import { candidateNodes } from '../../state/cluster-map/cluster.ts'
import type { ClusterHealth } from '../cluster-health.ts'
import type { PlannedNode } from '../consistent-hashing/balancing.ts'
import { plan, zoneOf } from '../consistent-hashing/planner.ts'
import type { Target } from '../target.ts'
import type { CopyRoom } from './copy-room.ts'

/**
 * While lost replicas can be replaced, reduces `moves` to the copies that replace them. Other
 * copies would compete with those for the bandwidth of the few nodes that have the data.
 */
export function repairsFirst(
  health: ClusterHealth,
  target: Target,
  moves: readonly PlacementTarget[],
  room: CopyRoom
): readonly PlacementTarget[] {
  const { map, isSettled, isWorking, hasDiskSpace } = health
  if (map.destinations === undefined) return moves
  const candidates = candidateNodes(map.nodes)
  const leaving = map.nodes.filter((node) => node.state !== 'removed' && !candidates.includes(node))
  const lost = new Set(leaving.map(({ id }) => id).filter((id) => !isWorking(id)))
  if (lost.size === 0 || moves.length === 0) return moves
  const canReceive = (node: NodeId): boolean => isWorking(node) && hasDiskSpace(node)
  const canTake = (node: NodeId, log: LogId): boolean =>
    canReceive(node) && room.fits(node, room.bytesOfLog(log))
  const nodesOf = (group: GroupId): readonly NodeId[] =>
    placementOf(map, group)?.members.map(({ node }) => node) ?? []
  const needsRepair = (group: GroupId): boolean => nodesOf(group).some((node) => lost.has(node))
  const changing = changingLogs(map)
  // A repair that cannot proceed holds nothing up. The map does not tell a running repair from
  // other moves, so any running move counts as one.
  const isRepairing = (placement: Placement): boolean => {
    const [log, held] = [logOf(placement), nodesOf(placement.group)]
    if (!needsRepair(log)) return isSettled(log) === false && held.every(canReceive)
    const added = target.get(placement.group)?.filter((node) => !held.includes(node)) ?? []
    const awaitsLeader = changing.has(log) && 2 * held.filter(isWorking).length > held.length
    return (isSettled(log) !== undefined || awaitsLeader) && added.every((id) => canTake(id, log))
  }
  /** Keeps the remaining replicas, and adds only nodes that the log needs in the end. */
  const repairOf = ({ group, nodes: wanted }: PlacementTarget): PlacementTarget => {
    const held = nodesOf(group)
    const nodes = candidates.filter(({ id }) => wanted.includes(id) || held.includes(id))
    if (nodes.length === wanted.length) return { group, nodes: wanted }
    const settings = { partitions: 1, replicas: wanted.length }
    const usable = nodes.filter(({ id }) => held.includes(id) || canTake(id, group))
    // Waiting is better than putting a second replica into a zone.
    const among = countZones(usable) >= wanted.length ? usable : nodes
    return { group, nodes: plan({ nodes: among, settings, current: [held] })[0] ?? wanted }
  }
  const repairs = moves.filter(({ group }) => needsRepair(group)).map(repairOf)
  if (map.placements.some(isRepairing)) return repairs
  return [...repairs, ...moves.filter(({ group }) => !needsRepair(group))]
}

const countZones = (nodes: readonly PlannedNode[]): number => new Set(nodes.map(zoneOf)).size
