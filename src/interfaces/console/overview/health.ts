import { reasonOf } from '../../../base/protocol/inspection/advice.ts'
import type {
  ClusterStatus,
  GroupStatus,
  NodeStatus
} from '../../../base/protocol/inspection/api.ts'
import { downNodes, membersOf, type NameOf } from '../cluster/nodes.ts'
import { count, duration, list, plural, sentence } from '../text/format.ts'

interface Health {
  readonly tone: 'ok' | 'warn' | 'bad' | 'busy'
  /** Says whether all data is available. */
  readonly headline: string
  readonly consequence: string
  /** The text of a link to the cluster view. */
  readonly action?: string
}

type Problem = readonly [problem: string, consequence: string]

const NAMES_MAX = 2

const votersOf = ({ replicas }: GroupStatus) => replicas.filter(({ voter }) => voter)

/** How many more replicas may fail. It is negative if the majority is lost. */
const spareOf = (group: GroupStatus): number =>
  group.liveReplicas - (group.discarded?.length ?? 0) - Math.floor(votersOf(group).length / 2) - 1

const toleranceOf = ({ partitions }: ClusterStatus): number => Math.min(...partitions.map(spareOf))

export function healthOf(cluster: ClusterStatus, nameOf: NameOf): Health {
  const { partitions, moves } = cluster
  const names = (nodes: readonly NodeStatus[]): string =>
    nodes.length > NAMES_MAX ? `${nodes.length} nodes` : list(nodes.map(({ id }) => nameOf(id)))
  const down = downNodes(cluster)
  const areDown = `${names(down)} ${down.length === 1 ? 'is' : 'are'} down`
  if (toleranceOf(cluster) < 0) {
    const emptied = membersOf(cluster).filter((node) => node.discarded)
    const causes = [
      ...(down.length > 0 || emptied.length === 0 ? [areDown] : []),
      ...(emptied.length > 0 ? [`replicas on ${names(emptied)} have deleted their data`] : [])
    ]
    return majorityLost(cluster, causes.join(', and '))
  }
  const leaderless = partitions.filter(({ leader }) => leader === null).length
  if (leaderless > 0) {
    return {
      tone: 'busy',
      headline: `${share(leaderless, cluster)} no leader at the moment.`,
      consequence: `${down.length > 0 ? `${areDown}. ` : ''}Requests to them wait for an election.`
    }
  }
  if (cluster.standby?.incomplete && cluster.standby.time === undefined) {
    return {
      tone: 'busy',
      headline: 'The standby does not have all data yet.',
      consequence: `${down.length > 0 ? `${areDown}. ` : ''}The copier prints its progress.`
    }
  }
  if (down.length > 0) return degraded(cluster, areDown)
  const [problem, consequence = ''] = problemOf(cluster, names) ?? adviceOf(cluster, nameOf) ?? []
  if (problem !== undefined) {
    const headline = `All data is available, but ${problem}.`
    return { tone: 'warn', headline, consequence, action: 'See the nodes' }
  }
  const moving = moves.running + moves.waiting
  if (moving === 0)
    return { tone: 'ok', headline: 'All data is available.', ...redundancy(cluster) }
  return {
    tone: cluster.health === 'healthy' ? 'ok' : 'busy',
    headline: 'All data is available while replicas move.',
    consequence: `${plural(moving, 'move')} to go.`,
    action: 'See the progress'
  }
}

/** Describes why a cluster whose nodes all run is not healthy, and what follows from that. */
function problemOf(
  cluster: ClusterStatus,
  names: (nodes: readonly NodeStatus[]) => string
): Problem | undefined {
  const members = membersOf(cluster)
  const groups = [cluster.system, ...cluster.partitions]
  const risk = 'Stopping another node can stop reads and writes.'
  const stalled = members.filter((node) => node.stalled)
  if (stalled.length > 0) return [`the disk hangs on ${names(stalled)}`, risk]
  const unlinked = members.filter((node) => node.unlinked !== undefined)
  if (unlinked.length > 0)
    return [`a link is broken between ${names(unlinked)}`, 'Check the firewall and the addresses.']
  const lossy = members.filter((node) => node.losesPackets)
  if (lossy.length > 0)
    return [`packets are lost on ${names(lossy)}`, 'Check the network card, cable and switch.']
  const discarded = members.filter((node) => node.discarded)
  if (discarded.length > 0)
    return [
      `replicas on ${names(discarded)} have deleted their data to make room for a snapshot`,
      risk
    ]
  const full = members.filter(({ disk }) => disk !== 'ok')
  if (full.length > 0)
    return [
      `disk space is short on ${names(full)}`,
      'Writes may be refused until you free some space.'
    ]
  const laggingIds = new Set(groups.flatMap(({ lagging = [] }) => lagging))
  const lagging = members.filter(({ id }) => laggingIds.has(id))
  if (lagging.length > 0) return [`replicas lag on ${names(lagging)}`, risk]
  const isMoving = cluster.moves.running + cluster.moves.waiting > 0
  return cluster.health === 'healthy' || isMoving ? undefined : ['replicas are missing', risk]
}

function adviceOf({ warnings, delays }: ClusterStatus, nameOf: NameOf): Problem | undefined {
  const advice = delays?.find(({ blocked }) => blocked) ?? warnings?.[0]
  return advice && [reasonOf(advice, nameOf), sentence(advice.remedy)]
}

const share = (affected: number, { partitions }: ClusterStatus): string =>
  `${count(affected)} of ${plural(partitions.length, 'partition')} ` +
  (affected === 1 ? 'has' : 'have')

function majorityLost(cluster: ClusterStatus, cause: string): Health {
  const lost = cluster.partitions.filter((partition) => spareOf(partition) < 0).length
  const amount = lost === cluster.partitions.length ? 'No' : 'Not all'
  return {
    tone: 'bad',
    headline: `${amount} data is available: ${cause}.`,
    consequence:
      `As seen from this node, ${share(lost, cluster)} no majority. ` +
      'Writes and strong reads fail there until enough nodes return.',
    action: 'Bring a node back'
  }
}

function degraded(cluster: ClusterStatus, areDown: string): Health {
  const { partitions, settings, nodes, system } = cluster
  const affected = partitions.filter((group) => group.liveReplicas < votersOf(group).length).length
  const usable = nodes.filter(({ state, reachable }) => state === 'up' && reachable).length
  const isRebuilt = affected > 0 && usable >= settings.replicas && spareOf(system) >= 0
  const sentences = [
    affected > 0
      ? `${share(affected, cluster)} a replica out of reach.`
      : 'No replica is affected.',
    toleranceOf(cluster) === 0 && 'One more failure can stop reads and writes.',
    isRebuilt && `Other nodes take over after ${duration(settings.replaceAfterMs)} of downtime.`
  ]
  return {
    tone: 'warn',
    headline: `All data is available, but ${areDown}.`,
    consequence: sentences.filter(Boolean).join(' '),
    action: 'Restart or replace a node'
  }
}

function redundancy(cluster: ClusterStatus): Pick<Health, 'consequence' | 'action'> {
  const { length } = membersOf(cluster)
  const replicas = Math.min(...cluster.partitions.map(({ liveReplicas }) => liveReplicas))
  const up = length === 1 ? 'The only node is up' : `All ${length} nodes are up`
  const facts = `${up} and every partition has ${plural(replicas, 'replica')}`
  const tolerance = toleranceOf(cluster)
  if (tolerance === 0) {
    return {
      consequence: `${facts}. It takes 3 replicas to survive a failure.`,
      action: length < 3 ? 'Add a node' : 'Add replicas'
    }
  }
  const one = survivesZone(cluster) ? 'one zone' : 'one node'
  return { consequence: `${facts}, so any ${tolerance > 1 ? `${tolerance} nodes` : one} can fail.` }
}

function survivesZone(cluster: ClusterStatus): boolean {
  const zones = new Map(cluster.nodes.map(({ id, zone }) => [id, zone]))
  return cluster.partitions.every((group) => {
    const byZone = Map.groupBy(votersOf(group), ({ node }) => zones.get(node))
    return [...byZone.values()].every(({ length }) => length <= spareOf(group))
  })
}
