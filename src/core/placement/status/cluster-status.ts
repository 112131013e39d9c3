import { Tally } from '../../../base/platform/tally.ts'
import { logOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { Placement } from '../../../base/protocol/cluster/map.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import { dateOf } from '../../../base/protocol/history/dates.ts'
import { type NodeId, partitionOfGroup, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type {
  ClusterStatus,
  GroupStatus,
  NodeStatus
} from '../../../base/protocol/inspection/api.ts'
import { settingsOf } from '../../../base/protocol/settings/values.ts'
import { candidateNodes } from '../../state/cluster-map/cluster.ts'
import { systemReplicas } from '../consistent-hashing/planner.ts'
import { spareNodes } from '../target.ts'
import { delaysOf, warningsOf } from './advice.ts'
import { Majorities } from './majorities.ts'
import { standbyOf } from './standby-status.ts'

const NO_SYSTEM_GROUP = {
  leader: null,
  replicas: [],
  liveReplicas: 0,
  state: 'unavailable'
} as const

export function clusterStatus(view: ClusterView): ClusterStatus {
  const { map, moving, waiting } = view
  const candidates = candidateNodes(map.nodes)
  const majorities = new Majorities(view)
  const statusOf = groupReader(view, majorities)
  const placement = map.placements.find(({ group }) => group === SYSTEM_GROUP)
  const system =
    placement === undefined
      ? NO_SYSTEM_GROUP
      : statusOf(placement, systemReplicas(candidates, map.settings.replicas))
  const partitions = map.placements
    .filter(({ group }) => group !== SYSTEM_GROUP)
    .map((each) => {
      const status = statusOf(each, Math.min(map.settings.replicas, candidates.length))
      return {
        partition: partitionOfGroup(each.group),
        log: partitionOfGroup(logOf(each)),
        ...status
      }
    })
  const nodes = nodesOf(view, partitions, majorities)
  const [warnings, delays] = [warningsOf(view, nodes), delaysOf(view)]
  const standby = standbyOf(view)
  return {
    clusterId: map.clusterId,
    epoch: map.epoch,
    health: healthOf({ nodes, system, partitions }),
    ...(standby && { standby }),
    ...(warnings.length > 0 && { warnings }),
    settings: settingsStatus(view),
    ...upgradeOf(view),
    ...clockOf(view),
    nodes,
    moves: { running: moving.length, waiting },
    ...(delays.length > 0 && { delays }),
    system,
    partitions
  }
}

function healthOf({
  nodes,
  system,
  partitions
}: Pick<ClusterStatus, 'nodes' | 'system' | 'partitions'>): ClusterStatus['health'] {
  if (partitions.some(({ leader }) => leader === null)) return 'unavailable'
  const isComplete = ({ state, replicas, liveReplicas, lagging }: GroupStatus): boolean =>
    state === 'serving' &&
    lagging === undefined &&
    liveReplicas === replicas.filter(({ voter }) => voter).length
  const isFine = ({ state, disk, stalled, unlinked, losesPackets }: NodeStatus): boolean =>
    state === 'removed' ||
    (state !== 'down' && disk === 'ok' && !stalled && !unlinked && !losesPackets)
  return [system, ...partitions].every(isComplete) && nodes.every(isFine) ? 'healthy' : 'degraded'
}

export function settingsStatus({ map }: ClusterView): ClusterStatus['settings'] {
  const { leaderZones, ...settings } = settingsOf(map)
  const { partitions, hash } = map.settings
  const zones = leaderZones.length > 0 && { leaderZones }
  return { partitions, ...settings, ...zones, hash, clusterVersion: map.clusterVersion }
}

function groupReader(
  { leaders, moving }: ClusterView,
  majorities: Majorities
): (placement: Placement, targetReplicas: number) => GroupStatus {
  const moves = new Map(moving.map((move) => [move.group, move]))
  return (placement, targetReplicas) => {
    const { group, members } = placement
    const known = leaders[group] ?? ''
    // A leader without a majority serves nothing, even before it notices and steps down.
    const serves =
      known !== '' && majorities.isReachable(known) && majorities.hasMajority(placement)
    const leader = serves ? known : null
    const move = moves.get(group)
    const replicas = (move ?? { members }).members.map(({ node, voter }) => ({ node, voter }))
    const isFullyReplicated = replicas.filter(({ voter }) => voter).length >= targetReplicas
    const state = leader === null ? 'unavailable' : isFullyReplicated ? 'serving' : 'degraded'
    const liveReplicas = replicas.filter((it) => it.voter && majorities.isReachable(it.node)).length
    const voters = serves ? [...new Set(majorities.votersOf(placement).flat())] : []
    const lagging = voters.filter((node) => majorities.isLagging(node, group))
    const discarded = replicas.flatMap(({ node, voter }) =>
      voter && majorities.hasDiscarded(node, placement) ? node : []
    )
    const status = {
      leader,
      replicas,
      liveReplicas,
      ...(lagging.length > 0 && { lagging }),
      ...(discarded.length > 0 && { discarded }),
      state
    } as const
    if (move === undefined) return status
    const to = members.map(({ node }) => node)
    return { ...status, moving: { to, sentBytes: move.sentBytes } }
  }
}

function nodesOf(
  { map, low, full, versions, reports }: ClusterView,
  partitions: readonly GroupStatus[],
  majorities: Majorities
): readonly NodeStatus[] {
  const [leads, replicas] = [new Tally(), new Tally()]
  for (const partition of partitions) {
    if (partition.leader !== null) leads.add(partition.leader, 1)
    for (const { node } of partition.replicas) replicas.add(node, 1)
  }
  const reachable = map.nodes
    .filter(({ id, state }) => state !== 'removed' && majorities.isReachable(id))
    .map(({ id }) => id)
  const problemsOf = (
    id: NodeId
  ): Pick<NodeStatus, 'stalled' | 'discarded' | 'slowSyncMs' | 'unlinked' | 'losesPackets'> => {
    const { slowSyncMs, space, loss } = reports?.get(id) ?? {}
    const others = reachable.includes(id) ? reachable : []
    const unlinked = others.filter((other) => !majorities.areLinked(id, other))
    return {
      ...(majorities.isStalled(id) && { stalled: true }),
      ...(space !== undefined && space.discarded.length > 0 && { discarded: true }),
      ...(slowSyncMs !== undefined && { slowSyncMs }),
      ...(loss?.losesPackets && { losesPackets: true }),
      ...(unlinked.length > 0 && { unlinked })
    }
  }
  const spares = spareNodes(map)
  return map.nodes.map(({ id, addresses, http, zone, machine, weight, state }) => ({
    id,
    addresses: addresses.map((address) => `${address}/p2p/${id}`),
    http,
    zone,
    ...(machine === undefined ? {} : { machine }),
    ...(weight === undefined ? {} : { weight }),
    ...(spares.has(id) && { spare: true }),
    state: state === 'up' && !majorities.isReachable(id) ? 'down' : state,
    reachable: majorities.isReachable(id),
    ...problemsOf(id),
    disk: full.includes(id) ? 'full' : low.includes(id) ? 'low' : 'ok',
    leads: leads.of(id),
    replicas: replicas.of(id),
    ...(versions?.has(id) && { version: versions.get(id) as number })
  }))
}

function clockOf({ map, unrecordedOffsetMs }: ClusterView): Pick<ClusterStatus, 'clock'> {
  if (unrecordedOffsetMs !== undefined) return { clock: { offsetMs: unrecordedOffsetMs } }
  const last = map.clockCorrections?.at(-1)
  return last ? { clock: { offsetMs: last.offsetMs, correctedAt: dateOf(map, last.at) } } : {}
}

function upgradeOf({ map, versions }: ClusterView): { readonly upgradeTo?: number } {
  const nodes = map.nodes.filter(({ state }) => state !== 'removed')
  const upgradeTo = Math.min(...nodes.map(({ id }) => versions?.get(id) ?? 0))
  return nodes.length > 0 && upgradeTo > map.clusterVersion ? { upgradeTo } : {}
}
