import { targetOf } from '../../placement/placement-driver.ts'
import type { ClusterMap, Placement } from '../../protocol/cluster-map.ts'
import { type GroupId, type NodeId, SYSTEM_GROUP } from '../../protocol/ids.ts'
import { candidateNodes } from '../../state/cluster.ts'
import type { SimulatedCluster } from '../cluster.ts'
import { newestMap } from '../faults/membership.ts'
import type { SimulatedNode } from '../node.ts'

/** What a node may hold above the average; see placement/planner.ts. */
const OVERLOAD = 1.1

/**
 * What of a cluster is not where it should be in the end; undefined: nothing. Each group has the
 * members that the map wants, on those nodes and no others, the map wants what is planned, nobody
 * holds more than its share, and who is to go is gone.
 */
export function unsettled(cluster: SimulatedCluster): string | undefined {
  const map = newestMap(cluster)
  if (map === undefined) return 'there is no map'
  const living = livingMembers(cluster)
  const there = new Set(living.map(({ name }) => name))
  const homes = candidateNodes(map.nodes)
  const missing = homes.find(({ id }) => !there.has(id))
  if (missing !== undefined && cluster.isElastic && homes.length > map.settings.replicas) {
    return `${missing.id} is missing, and nobody takes its place`
  }
  // Whoever goes has to stay for as long as somebody is awaited who would take its replicas.
  const astray = map.nodes.find(
    ({ id, state }) =>
      there.has(id) && (state === 'down' || (state === 'removing' && missing === undefined))
  )
  if (astray !== undefined) return `${astray.id} is ${astray.state} yet`
  for (const placement of map.placements) {
    const ill = misplaced(living, placement, there)
    if (ill !== undefined) return `group ${placement.group}: ${ill}`
  }
  return missing === undefined ? (unplanned(map) ?? overloaded(living, map)) : undefined
}

/** A node whose disk is damaged takes part for as long as it does not notice. */
function livingMembers({ nodes }: SimulatedCluster): readonly SimulatedNode[] {
  return nodes.filter(({ away, machine }) => away === undefined && machine?.membership.isMember)
}

function misplaced(
  living: readonly SimulatedNode[],
  { group, members }: Placement,
  there: ReadonlySet<NodeId>
): string | undefined {
  const wanted = members.map(({ node }) => node).sort()
  // It waits for somebody who is missing and whom nobody can replace.
  if (!wanted.every((node) => there.has(node))) return undefined
  const holders: NodeId[] = []
  for (const { name, machine } of living) {
    const replica = machine?.host.get(group)
    if (replica === undefined) continue
    holders.push(name)
    const { raft } = replica
    const named = raft.configuration.members.map(({ node, voter }) => (voter ? node : `(${node})`))
    const all = named.sort().join(' ')
    if (all !== wanted.join(' ')) {
      return `${name} knows it to be kept by ${all}, and it should be by ${wanted.join(' ')}`
    }
  }
  const held = holders.sort().join(' ')
  return held === wanted.join(' ') ? undefined : `it is on ${held}, not on ${wanted.join(' ')}`
}

function unplanned(map: ClusterMap): string | undefined {
  const target = targetOf(map, candidateNodes(map.nodes))
  for (const { group, members } of map.placements) {
    const placed = members.map(({ node }) => node).join(' ')
    const planned = target.get(group)?.join(' ')
    if (placed !== planned) return `group ${group} is placed on ${placed}, planned for ${planned}`
  }
  return undefined
}

/** Of partitions; the system group is on as many nodes as it needs. */
function overloaded(
  living: readonly SimulatedNode[],
  { settings, nodes }: ClusterMap
): string | undefined {
  const homes = candidateNodes(nodes).length
  const replicas = settings.partitions * Math.min(settings.replicas, homes)
  const most = Math.ceil((replicas / homes) * OVERLOAD - 1e-9)
  for (const { name, machine } of living) {
    const held: GroupId[] = []
    for (const { group } of machine?.host.replicas() ?? []) {
      if (group !== SYSTEM_GROUP) held.push(group)
    }
    if (held.length > most) return `${name} holds ${held.length} partitions, more than ${most}`
  }
  return undefined
}
