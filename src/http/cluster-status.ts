import { systemReplicas } from '../placement/planner.ts'
import type { ClusterView, Placement } from '../protocol/cluster-map.ts'
import { type NodeId, partitionOfGroup, SYSTEM_GROUP } from '../protocol/ids.ts'
import type { ClusterStatus, GroupStatus, NodeStatus } from '../protocol/inspection/api.ts'
import { candidateNodes } from '../state/cluster.ts'

/**
 * When a node fails, `isLinked` turns false at once, and `isReachable` only after a grace period.
 */
export function clusterStatus(
  view: ClusterView,
  isReachable: (node: NodeId) => boolean = () => true,
  isLinked = isReachable
): ClusterStatus {
  const { map, moving, waiting } = view
  const candidates = candidateNodes(map.nodes)
  const statusOf = groupReader(view, isReachable, isLinked)
  const system = map.placements.find(({ group }) => group === SYSTEM_GROUP)
  const partitions = map.placements
    .filter((placement) => placement !== system)
    .map((placement) => {
      const status = statusOf(placement, Math.min(map.settings.replicas, candidates.length))
      return { partition: partitionOfGroup(placement.group), ...status }
    })
  return {
    clusterId: map.clusterId,
    epoch: map.epoch,
    settings: settingsStatus(view),
    ...upgradeOf(view),
    nodes: nodesOf(view, partitions, isReachable, isLinked),
    moves: { running: moving.length, waiting },
    system:
      system === undefined
        ? { leader: null, replicas: [], liveReplicas: 0, state: 'unavailable' }
        : statusOf(system, systemReplicas(candidates, map.settings.replicas)),
    partitions
  }
}

export function settingsStatus({ map }: ClusterView): ClusterStatus['settings'] {
  return { ...map.settings, clusterVersion: map.clusterVersion }
}

function groupReader(
  { leaders, moving }: ClusterView,
  isReachable: (node: NodeId) => boolean,
  isLinked: (node: NodeId) => boolean
): (placement: Placement, targetReplicas: number) => GroupStatus {
  const moves = new Map(moving.map((move) => [move.group, move]))
  return ({ group, members }, targetReplicas) => {
    const knownLeader = leaders[group] || null
    const leader = knownLeader !== null && isReachable(knownLeader) ? knownLeader : null
    const move = moves.get(group)
    const replicas = (move ?? { members }).members.map(({ node, voter }) => ({ node, voter }))
    const isFullyReplicated = replicas.filter(({ voter }) => voter).length >= targetReplicas
    const state = leader === null ? 'unavailable' : isFullyReplicated ? 'serving' : 'degraded'
    const liveReplicas = replicas.filter(({ node, voter }) => voter && isLinked(node)).length
    if (move === undefined) return { leader, replicas, liveReplicas, state }
    const to = members.map(({ node }) => node)
    return { leader, replicas, liveReplicas, state, moving: { to, sentBytes: move.sentBytes } }
  }
}

function nodesOf(
  { map, low, full, versions }: ClusterView,
  partitions: readonly GroupStatus[],
  isReachable: (node: NodeId) => boolean,
  isLinked: (node: NodeId) => boolean
): readonly NodeStatus[] {
  const leads = new Map<string, number>()
  const replicas = new Map<string, number>()
  for (const partition of partitions) {
    if (partition.leader !== null) increment(leads, partition.leader)
    for (const { node } of partition.replicas) increment(replicas, node)
  }
  return map.nodes.map(({ id, addresses, http, zone, machine, state }) => ({
    id,
    addresses: addresses.map((address) => `${address}/p2p/${id}`),
    http,
    zone,
    ...(machine === undefined ? {} : { machine }),
    state: state === 'up' && !isReachable(id) ? 'down' : state,
    reachable: isLinked(id),
    disk: full.includes(id) ? 'full' : low.includes(id) ? 'low' : 'ok',
    leads: leads.get(id) ?? 0,
    replicas: replicas.get(id) ?? 0,
    ...versionOf(versions?.get(id))
  }))
}

const versionOf = (version: number | undefined): { readonly version?: number } =>
  version === undefined ? {} : { version }

function upgradeOf({ map, versions }: ClusterView): { readonly upgradeTo?: number } {
  const nodes = map.nodes.filter(({ state }) => state !== 'removed')
  const upgradeTo = Math.min(...nodes.map(({ id }) => versions?.get(id) ?? 0))
  return nodes.length > 0 && upgradeTo > map.clusterVersion ? { upgradeTo } : {}
}

function increment(counts: Map<string, number>, id: string): void {
  counts.set(id, (counts.get(id) ?? 0) + 1)
}
