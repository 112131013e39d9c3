import { clusterStatus } from '../../http/cluster-status.ts'
import type { ClusterView } from '../../protocol/cluster-map.ts'
import type { ClusterStatus } from '../../protocol/inspection/api.ts'
import { withoutPeerId } from '../../transport/transport.ts'
import { fetchView } from '../connection.ts'
import { type CommandResult, EXIT, type Invocation } from '../result.ts'
import { formatTable } from '../table.ts'

type Partition = ClusterStatus['partitions'][number]

/**
 * - `healthy`: every node is up and has free disk space, and every partition has a leader and as
 *   many replicas as the number of nodes allows.
 * - `degraded`: not healthy, but every partition has a leader.
 * - `unavailable`: at least one partition has no leader.
 */
type Health = 'healthy' | 'degraded' | 'unavailable'

/** The output of `keymesh status --json`. */
export interface Summary {
  readonly state: Health
  readonly clusterId: string
  readonly epoch: number
  /** The configured replication factor. */
  readonly replicas: number
  /** The newest protocol version whose formats the nodes may use. */
  readonly clusterVersion: number
  /** The version that `keymesh cluster upgrade` would set; absent if no upgrade is possible. */
  readonly upgradeTo?: number
  readonly nodes: {
    readonly total: number
    readonly up: number
    readonly down: readonly string[]
    /** The nodes whose disk is full or almost full. */
    readonly withoutRoom: readonly string[]
  }
  readonly partitions: {
    readonly total: number
    readonly withLeader: number
    /** The number of under-replicated partitions. */
    readonly degraded: number
    readonly withoutLeader: readonly number[]
  }
  readonly moves: ClusterStatus['moves']
  /** The system group's state. If it is unavailable, keys are served but the map cannot change. */
  readonly system: ClusterStatus['system']['state']
}

const NAME_LENGTH = 8

export async function status({ connection, signal }: Invocation): Promise<CommandResult> {
  return statusResult(summarize(statusOf(await fetchView(connection, signal))))
}

/** The exit code is 1 if any partition has no leader. */
export function statusResult(summary: Summary): CommandResult {
  return {
    json: () => summary,
    plain: () => formatSummary(summary).join('\n'),
    exitCode: summary.state === 'unavailable' ? EXIT.no : EXIT.done
  }
}

function formatSummary(summary: Summary): readonly string[] {
  const { state, clusterId, epoch, replicas, nodes, partitions, moves } = summary
  const { clusterVersion, upgradeTo } = summary
  const name = shortNames([...nodes.down, ...nodes.withoutRoom])
  const formatNodes = (label: string, ids: readonly string[]): string =>
    ids.length === 0 ? '' : `; ${label}: ${ids.map(name).join(', ')}`
  const nodeProblems =
    formatNodes('down', nodes.down) + formatNodes('low on disk space', nodes.withoutRoom)
  const tooFewNodes =
    nodes.total < replicas
      ? `, but the cluster has only ${pluralize(nodes.total, 'node', 'nodes')}`
      : ''
  return [
    `${state}: ${describeProblems(summary).join('; ')}`,
    `cluster     ${clusterId}, epoch ${epoch}`,
    `nodes       ${nodes.up} of ${nodes.total} up${nodeProblems}`,
    `partitions  ${partitions.withLeader} of ${partitions.total} have a leader`,
    `replicas    ${replicas} per partition${tooFewNodes}`,
    ...(upgradeTo === undefined
      ? []
      : [`version     ${clusterVersion}; to enable ${upgradeTo}, run keymesh cluster upgrade`]),
    ...(moves.running + moves.waiting === 0
      ? []
      : [`moves       ${moves.running} running, ${moves.waiting} waiting`]),
    ...(state === 'degraded' && nodes.up >= replicas ? nodes.down : []).map(
      (id) => `hint        if ${name(id)} will not return: keymesh cluster remove ${name(id)}`
    )
  ]
}

function describeProblems({ nodes, partitions, system }: Summary): readonly string[] {
  const { withoutLeader, degraded } = partitions
  const problems: string[] = []
  if (withoutLeader.length > 0) {
    problems.push(
      `${pluralize(withoutLeader.length, 'partition has', 'partitions have')} no leader`
    )
  }
  if (nodes.down.length > 0)
    problems.push(`${pluralize(nodes.down.length, 'node is', 'nodes are')} down`)
  if (nodes.withoutRoom.length > 0) {
    problems.push(`${pluralize(nodes.withoutRoom.length, 'disk is', 'disks are')} almost full`)
  }
  if (degraded > 0) {
    problems.push(
      `${pluralize(degraded, 'partition has', 'partitions have')} fewer replicas than configured`
    )
  }
  if (system !== 'serving') problems.push(`the system group is ${system}`)
  return problems.length > 0 ? problems : ['all nodes are up, all partitions have a leader']
}

function pluralize(n: number, singular: string, plural: string): string {
  return `${n} ${n === 1 ? singular : plural}`
}

export async function nodes({ connection, signal }: Invocation): Promise<CommandResult> {
  return nodesResult(statusOf(await fetchView(connection, signal)))
}

export async function partitions({ connection, signal }: Invocation): Promise<CommandResult> {
  return partitionsResult(statusOf(await fetchView(connection, signal)))
}

export function nodesResult(status: ClusterStatus): CommandResult {
  const name = shortNodeNames(status)
  return {
    json: () => ({ nodes: status.nodes }),
    plain: () =>
      formatTable(
        [
          { header: 'NODE', cell: ({ id }) => name(id) },
          { header: 'STATE', cell: ({ state }) => state },
          { header: 'DISK', cell: ({ disk }) => disk },
          { header: 'ZONE', cell: ({ zone }) => zone },
          { header: 'LEADS', cell: ({ leads }) => leads },
          { header: 'REPLICAS', cell: ({ replicas }) => replicas },
          { header: 'HTTP', cell: ({ http }) => http },
          { header: 'ADDRESS', cell: ({ addresses }) => addresses.map(withoutPeerId).join('\n') },
          { header: 'VERSION', cell: ({ version }) => version ?? '' }
        ],
        status.nodes.filter(({ state }) => state !== 'removed')
      ),
    exitCode: EXIT.done
  }
}

export function partitionsResult(status: ClusterStatus): CommandResult {
  const name = shortNodeNames(status)
  const states = new Map(status.nodes.map(({ id, state }) => [id, state]))
  const replicasOf = ({ replicas, moving }: Partition): string => {
    const labels = replicas.map(({ node, voter }) => {
      const state = states.get(node) ?? 'gone'
      const notes = [
        ...(state === 'up' ? [] : [state]),
        ...(voter ? [] : ['learner']),
        ...(moving === undefined || moving.to.includes(node) ? [] : ['leaving'])
      ]
      return notes.length === 0 ? name(node) : `${name(node)} (${notes.join(', ')})`
    })
    return labels.join(' ')
  }
  return {
    json: () => ({ partitions: status.partitions }),
    plain: () =>
      formatTable(
        [
          { header: 'PARTITION', cell: ({ partition }) => partition },
          { header: 'STATE', cell: ({ state }) => state },
          { header: 'LEADER', cell: ({ leader }) => (leader === null ? '' : name(leader)) },
          { header: 'REPLICAS', cell: replicasOf }
        ],
        status.partitions
      ),
    exitCode: EXIT.done
  }
}

/** Builds the same status as the HTTP API, from the viewpoint of the node that sent `view`. */
export function statusOf(view: ClusterView): ClusterStatus {
  const unreachable = new Set(view.unreachable)
  return clusterStatus(view, (node) => !unreachable.has(node))
}

export function summarize(status: ClusterStatus): Summary {
  const { clusterId, epoch, settings, partitions, moves, system } = status
  const nodes = status.nodes.filter(({ state }) => state !== 'removed')
  const down = nodes.filter(({ state }) => state === 'down').map(({ id }) => id)
  const withoutRoom = nodes.filter(({ disk }) => disk !== 'ok').map(({ id }) => id)
  const withoutLeader = partitions
    .filter(({ leader }) => leader === null)
    .map(({ partition }) => partition)
  const degraded = partitions.filter(({ state }) => state === 'degraded').length
  const problemCount = down.length + withoutRoom.length + degraded
  const isHealthy = problemCount === 0 && system.state === 'serving'
  return {
    state: withoutLeader.length > 0 ? 'unavailable' : isHealthy ? 'healthy' : 'degraded',
    clusterId,
    epoch,
    replicas: settings.replicas,
    clusterVersion: settings.clusterVersion,
    ...(status.upgradeTo === undefined ? {} : { upgradeTo: status.upgradeTo }),
    nodes: {
      total: nodes.length,
      up: nodes.filter(({ state }) => state === 'up').length,
      down,
      withoutRoom
    },
    partitions: {
      total: partitions.length,
      withLeader: partitions.length - withoutLeader.length,
      degraded,
      withoutLeader
    },
    moves,
    system: system.state
  }
}

/**
 * Returns a function that shortens an id to a suffix that is unique among `ids`. A prefix would not
 * do, because all peer ids begin with the same characters.
 */
export function shortNames(ids: Iterable<string>): (id: string) => string {
  const all = [...new Set(ids)]
  let length = NAME_LENGTH
  while (new Set(all.map((id) => id.slice(-length))).size < all.length) length++
  return (id) => id.slice(-length)
}

/** Like `shortNames`, for the ids of all nodes that are in the cluster map or hold a replica. */
export function shortNodeNames({ nodes, partitions }: ClusterStatus): (id: string) => string {
  const members = partitions.flatMap((partition) => partition.replicas.map(({ node }) => node))
  return shortNames([...nodes.map(({ id }) => id), ...members])
}
