import { systemReplicas } from '../placement/planner.ts'
import type { ClusterView, NodeRecord, Placement } from '../protocol/cluster-map.ts'
import { type NodeId, partitionOfGroup, SYSTEM_GROUP } from '../protocol/ids.ts'
import type { DiskLevel } from '../protocol/limits.ts'
import { candidateNodes } from '../state/cluster.ts'

interface GroupStatus {
  /** Node id; null: nobody who can be reached leads, as far as the answering node knows. */
  readonly leader: string | null
  /** Those that are there, as far as known. */
  readonly replicas: readonly { readonly node: string; readonly voter: boolean }[]
  readonly state: 'serving' | 'degraded' | 'unavailable'
  /** On its way to other nodes; absent: it stays where it is. */
  readonly moving?: { readonly to: readonly string[]; readonly sentBytes: number }
}

/** A node with what it does. */
export type NodeStatus = Omit<NodeRecord, 'storeId'> & {
  readonly disk: DiskLevel
  /** Partitions it leads, and partitions it has a replica of. */
  readonly leads: number
  readonly replicas: number
  /** The newest cluster version that it knows; absent: nobody who is linked to it told. */
  readonly version?: number
}

/** What `GET /v1/cluster` answers. */
export interface ClusterStatus {
  readonly clusterId: string
  readonly epoch: number
  readonly settings: SettingsStatus
  /** All nodes know this version, which is newer than that of the cluster. */
  readonly upgradeTo?: number
  /** `down`: meant to be `up`, and not reachable from the answering node. */
  readonly nodes: readonly NodeStatus[]
  /** Groups that move, and that wait for their turn. */
  readonly moves: { readonly running: number; readonly waiting: number }
  readonly system: GroupStatus
  readonly partitions: readonly (GroupStatus & { readonly partition: number })[]
}

export type SettingsStatus = ClusterView['map']['settings'] & { readonly clusterVersion: number }

/** As one node sees it. */
export function clusterStatus(
  view: ClusterView,
  isReachable: (node: NodeId) => boolean = () => true
): ClusterStatus {
  const { map, moving, waiting } = view
  const candidates = candidateNodes(map.nodes).length
  const statusOf = groupReader(view, isReachable)
  const system = map.placements.find(({ group }) => group === SYSTEM_GROUP)
  const partitions = map.placements
    .filter((placement) => placement !== system)
    .map((placement) => {
      const status = statusOf(placement, Math.min(map.settings.replicas, candidates))
      return { partition: partitionOfGroup(placement.group), ...status }
    })
  return {
    clusterId: map.clusterId,
    epoch: map.epoch,
    settings: settingsStatus(view),
    ...upgradeOf(view),
    nodes: nodesOf(view, partitions, isReachable),
    moves: { running: moving.length, waiting },
    system:
      system === undefined
        ? { leader: null, replicas: [], state: 'unavailable' }
        : statusOf(system, systemReplicas(candidates)),
    partitions
  }
}

export function settingsStatus({ map }: ClusterView): SettingsStatus {
  return { ...map.settings, clusterVersion: map.clusterVersion }
}

/** `wanted`: so many replicas the group should have. */
function groupReader(
  { leaders, moving }: ClusterView,
  isReachable: (node: NodeId) => boolean
): (placement: Placement, targetReplicas: number) => GroupStatus {
  const moves = new Map(moving.map((move) => [move.group, move]))
  return ({ group, members }, targetReplicas) => {
    const knownLeader = leaders[group] || null
    const leader = knownLeader !== null && isReachable(knownLeader) ? knownLeader : null
    const move = moves.get(group)
    const replicas = (move ?? { members }).members.map(({ node, voter }) => ({ node, voter }))
    const isFullyReplicated = replicas.filter(({ voter }) => voter).length >= targetReplicas
    const state = leader === null ? 'unavailable' : isFullyReplicated ? 'serving' : 'degraded'
    if (move === undefined) return { leader, replicas, state }
    const to = members.map(({ node }) => node)
    return { leader, replicas, state, moving: { to, sentBytes: move.sentBytes } }
  }
}

function nodesOf(
  { map, low, full, versions }: ClusterView,
  partitions: readonly GroupStatus[],
  isReachable: (node: NodeId) => boolean
): readonly NodeStatus[] {
  const leads = new Map<string, number>()
  const replicas = new Map<string, number>()
  for (const partition of partitions) {
    if (partition.leader !== null) increment(leads, partition.leader)
    for (const { node } of partition.replicas) increment(replicas, node)
  }
  return map.nodes.map(({ id, addresses, http, zone, state }) => ({
    id,
    addresses: addresses.map((address) => `${address}/p2p/${id}`),
    http,
    zone,
    state: state === 'up' && !isReachable(id) ? 'down' : state,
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
