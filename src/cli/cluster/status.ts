import { changingLogs } from '../../base/protocol/cluster/log-placement.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import { describeOffset } from '../../base/protocol/history/dates.ts'
import type { ClusterStatus } from '../../base/protocol/inspection/api.ts'
import { isServedVersion, SERVED_VERSION_MIN } from '../../base/protocol/links/handshake.ts'
import { settingOf } from '../../base/protocol/settings/values.ts'
import { withoutPeerId } from '../../base/transport/transport.ts'
import { hasLogChanges } from '../../core/placement/log-changes/log-planner.ts'
import { delaysOf } from '../../core/placement/status/advice.ts'
import { clusterStatus } from '../../core/placement/status/cluster-status.ts'
import { hostAndPort } from '../access/changes.ts'
import { withRouter } from '../connection.ts'
import { type CommandResult, doneWith, EXIT, type Invocation } from '../result.ts'
import { escapeControls, formatTable } from '../table.ts'
import { formatAdvice } from './advice.ts'
import { formatHistory, type HistorySummary, summarizeHistory } from './history.ts'
import { formatLoad, type LoadSummary, summarizeLoad } from './load.ts'
import { pollNow, pollUntil } from './poll.ts'
import { formatStandby } from './standby.ts'
import { fetchUsage, formatUsage, topPartitions, usageJson } from './usage.ts'

type Partition = ClusterStatus['partitions'][number]

/** The output of `keymesh status --json`. */
export interface Summary extends Pick<ClusterStatus, 'warnings' | 'delays' | 'clock' | 'standby'> {
  readonly state: ClusterStatus['health']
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
    /** The nodes whose disk does not finish its writes; absent if there are none. */
    readonly stalled?: readonly string[]
    /** The nodes whose network loses packets; absent if there are none. */
    readonly losingPackets?: readonly string[]
    /** The number of nodes that are drained or being removed; absent if there are none. */
    readonly leaving?: number
    /** The running nodes that the setting `spares` keeps empty; absent if there are none. */
    readonly spares?: readonly string[]
  }
  /** The pairs of running nodes that have no link; absent if there are none. */
  readonly brokenLinks?: readonly (readonly [string, string])[]
  readonly partitions: {
    readonly total: number
    readonly withLeader: number
    /** The number of Raft logs that they use. */
    readonly logs: number
    /** The number of under-replicated partitions. */
    readonly degraded: number
    /** The number of partitions with a replica that is not current; absent if there are none. */
    readonly lagging?: number
    /** The number of partitions with a replica that has discarded its data; absent if none has. */
    readonly discarded?: number
    readonly withoutLeader: readonly number[]
  }
  /** Present while splits or merges of logs are due or running. */
  readonly logsChanging?: true
  readonly moves: ClusterStatus['moves']
  /** The system group's state. If it is unavailable, keys are served but the map cannot change. */
  readonly system: ClusterStatus['system']['state']
  /** The nodes with a replica that is not current; absent if there are none. */
  readonly lagging?: readonly string[]
  /** The nodes with a replica that has discarded its data; absent if there are none. */
  readonly discarded?: readonly string[]
  /** The first address of each node that is down, by its id; absent if there are none. */
  readonly downAddresses?: Readonly<Record<string, string>>
  /** The running nodes with an older protocol version than another; absent if there are none. */
  readonly notUpdated?: readonly string[]
  readonly load?: LoadSummary
  /** Absent while history is off. */
  readonly history?: HistorySummary
}

export const LOGS_CHANGING = 'logs are being split or merged'

const DISCARDED_HINT =
  'a replica has deleted its data to make room for a snapshot; if it stays empty, ' +
  'start any node that is down, or free disk space'
const NAME_LENGTH = 8
const LISTED_LINKS_MAX = 5

export async function status(invocation: Invocation): Promise<CommandResult> {
  const view = await pollUntil(invocation, obstacleToWait)
  const waits = invocation.values.get('wait') === true
  const { connection, signal } = invocation
  const history =
    settingOf(view.map, 'historyMs') > 0 &&
    (await withRouter(connection, signal, (router) => summarizeHistory(router, view)))
  const summary = { ...summarizeView(view), ...(history && { history }) }
  const usage = invocation.values.get('usage') === true && (await fetchUsage(invocation, view.map))
  const result = {
    ...statusResult(summary, waits),
    ...(usage && {
      json: () => ({ ...summary, usage: usageJson(usage) }),
      plain: () => [...formatSummary(summary), '', formatUsage(usage)].join('\n')
    })
  }
  return waits && obstacleToWait(view) !== undefined ? { ...result, exitCode: EXIT.no } : result
}

export function summarizeView(view: ClusterView): Summary {
  const status = clusterStatus(view)
  const { warnings, delays, clock, standby } = status
  const summary = summarize(status)
  const down = status.nodes.filter(({ id }) => summary.nodes.down.includes(id))
  const addresses = down.flatMap(({ id, addresses: [first] }) =>
    first === undefined ? [] : [[id, hostAndPort(withoutPeerId(first))]]
  )
  const newest = Math.max(...status.nodes.map(({ version = 0 }) => version))
  const notUpdated = status.nodes.filter(({ version = newest }) => version < newest)
  return {
    ...summary,
    ...(addresses.length > 0 && { downAddresses: Object.fromEntries(addresses) }),
    ...(notUpdated.length > 0 && { notUpdated: notUpdated.map(({ id }) => id) }),
    ...(standby && { standby }),
    ...(warnings && { warnings }),
    ...(delays && { delays }),
    ...(clock && { clock }),
    ...(hasLogChanges(view.map) && { logsChanging: true }),
    ...(view.loads && { load: summarizeLoad(view) })
  }
}

/**
 * `--wait` does not wait for moves, which can take hours, or for merges that follow them or are
 * blocked.
 */
export function obstacleToWait(view: ClusterView): string | undefined {
  const summary = summarize(clusterStatus(view))
  if (summary.state !== 'healthy') return describeProblems(summary).join('; ')
  const isMoving = summary.moves.running + summary.moves.waiting > 0
  const isBlocked = delaysOf(view).some(({ blocked }) => blocked)
  const isChanging =
    isMoving || isBlocked ? changingLogs(view.map).size > 0 : hasLogChanges(view.map)
  return isChanging ? LOGS_CHANGING : undefined
}

/** The exit code is 1 if any partition has no leader, or if `needsHealthy` is not met. */
export function statusResult(summary: Summary, needsHealthy = false): CommandResult {
  const isGood = needsHealthy ? summary.state === 'healthy' : summary.state !== 'unavailable'
  return doneWith(summary, formatSummary(summary).join('\n'), isGood)
}

const isSpare = ({ spare, state }: ClusterStatus['nodes'][number]): boolean =>
  spare === true && state === 'up'

/** An offset that is not recorded has a warning instead. */
function formatClock({ clock }: Summary): readonly string[] {
  if (clock?.correctedAt === undefined) return []
  const when = new Date(clock.correctedAt).toISOString()
  return [
    `clock       dates corrected at ${when}; cluster time is ${describeOffset(clock.offsetMs)}`
  ]
}

function formatVersion(
  { clusterVersion, upgradeTo, notUpdated }: Summary,
  name: (id: string) => string
): readonly string[] {
  if (!isServedVersion(clusterVersion)) {
    const goal = `until they have upgraded the cluster to ${SERVED_VERSION_MIN}`
    return [
      `version     ${clusterVersion}; updated nodes serve no data ${goal}`,
      'hint        start the nodes that are down, or update the others too'
    ]
  }
  if (notUpdated !== undefined) {
    const names = notUpdated.map(name).join(', ')
    return [
      `version     ${clusterVersion}; the nodes run different releases; not updated: ${names}`
    ]
  }
  if (upgradeTo === undefined) return []
  return [`version     ${clusterVersion}; to enable ${upgradeTo}, run keymesh cluster upgrade`]
}

function formatSummary(summary: Summary): readonly string[] {
  const { state, clusterId, epoch, replicas, nodes, partitions, moves } = summary
  const { brokenLinks = [], load } = summary
  const { warnings = [], delays = [], notUpdated = [], downAddresses = {} } = summary
  const advised = [...warnings, ...delays].flatMap(({ node }) => node ?? [])
  const { spares = [] } = nodes
  const problems = nodesByProblem(summary)
  const listed = [...Object.values(problems), ...brokenLinks, spares, advised, notUpdated].flat()
  const name = shortNames([...listed, ...Object.keys(load?.nodes ?? {})])
  const locate = (id: string): string =>
    id in downAddresses ? `${name(id)} (${escapeControls(String(downAddresses[id]))})` : name(id)
  const nodeProblems = Object.entries(problems)
    .map(([label, ids]) => (ids.length === 0 ? '' : `; ${label}: ${ids.map(locate).join(', ')}`))
    .join('')
  const links = brokenLinks.slice(0, LISTED_LINKS_MAX).map((link) => link.map(name).join(' and '))
  if (brokenLinks.length > links.length) links.push(`${brokenLinks.length - links.length} more`)
  const leaving = nodes.leaving === undefined ? '' : `, ${nodes.leaving} leaving`
  const tooFewNodes =
    nodes.total < replicas
      ? `, but the cluster has only ${pluralize(nodes.total, 'node', 'nodes')}`
      : ''
  return [
    headlineOf(summary),
    `cluster     ${clusterId}, epoch ${epoch}`,
    ...(summary.standby ? formatStandby(summary.standby) : []),
    `nodes       ${nodes.up} of ${nodes.total} up${leaving}${nodeProblems}`,
    ...(spares.length === 0 ? [] : [`spares      ${spares.map(name).join(', ')}`]),
    ...(links.length === 0 ? [] : [`no link     ${links.join('; ')}`]),
    `partitions  ${partitions.withLeader} of ${partitions.total} have a leader`,
    partitions.logs === partitions.total
      ? `logs        ${partitions.logs}, one for each partition`
      : `logs        ${partitions.logs}; the partitions of a log have the same leader`,
    ...(summary.logsChanging ? [`pending     ${LOGS_CHANGING}`] : []),
    `replicas    ${replicas} per partition${tooFewNodes}`,
    ...(summary.history ? [`history     ${formatHistory(summary.history)}`] : []),
    ...formatClock(summary),
    ...formatVersion(summary, name),
    ...(moves.running + moves.waiting === 0
      ? []
      : [`moves       ${moves.running} running, ${moves.waiting} waiting`]),
    ...(state === 'degraded' && nodes.up >= replicas ? nodes.down : []).map(
      (id) => `hint        if ${name(id)} will not return: keymesh cluster remove ${name(id)}`
    ),
    ...(summary.discarded ? [`hint        ${DISCARDED_HINT}`] : []),
    ...formatAdvice('warning', warnings, name),
    ...formatAdvice('waiting', delays, name),
    ...(load === undefined ? [] : formatLoad(load, name))
  ]
}

function nodesByProblem(summary: Summary): Readonly<Record<string, readonly string[]>> {
  const { nodes, lagging = [], discarded = [] } = summary
  return {
    down: nodes.down,
    'low on disk space': nodes.withoutRoom,
    'disk stalled': nodes.stalled ?? [],
    'losing packets': nodes.losingPackets ?? [],
    'data discarded': discarded,
    lagging: lagging.filter((node) => !discarded.includes(node))
  }
}

function headlineOf(summary: Summary): string {
  const { state, warnings = [], delays = [] } = summary
  const count = warnings.length + delays.filter(({ blocked }) => blocked).length
  const headline = `${state}: ${describeProblems(summary).join('; ')}`
  if (state !== 'healthy' || count === 0) return headline
  return `${headline}; ${pluralize(count, 'problem needs', 'problems need')} attention`
}

export function describeProblems(summary: Summary): readonly string[] {
  const { nodes, partitions, system, brokenLinks } = summary
  const { withoutLeader, degraded, lagging = 0, discarded = 0 } = partitions
  const problems: string[] = []
  const add = (count: number | undefined, one: string, many: string, state: string): void => {
    if (count !== undefined && count > 0) problems.push(`${pluralize(count, one, many)} ${state}`)
  }
  add(withoutLeader.length, 'partition has', 'partitions have', 'no leader')
  add(nodes.down.length, 'node is', 'nodes are', 'down')
  add(nodes.withoutRoom.length, 'disk is', 'disks are', 'almost full')
  add(nodes.stalled?.length, 'disk is', 'disks are', 'stalled')
  add(nodes.losingPackets?.length, 'node loses', 'nodes lose', 'packets')
  add(brokenLinks?.length, 'link is', 'links are', 'broken')
  add(discarded, 'partition has', 'partitions have', 'a replica without data')
  add(lagging - discarded, 'partition has', 'partitions have', 'a lagging replica')
  if (lagging === 0 && summary.lagging) problems.push('the system group has a lagging replica')
  add(degraded, 'partition has', 'partitions have', 'fewer replicas than configured')
  if (system !== 'serving') problems.push(`the system group is ${system}`)
  return problems.length > 0 ? problems : ['all nodes are up, all partitions have a leader']
}

export function pluralize(n: number, singular: string, plural: string): string {
  return `${n} ${n === 1 ? singular : plural}`
}

export async function nodes(invocation: Invocation): Promise<CommandResult> {
  return nodesResult(clusterStatus(await pollNow(invocation)))
}

export async function partitions(invocation: Invocation): Promise<CommandResult> {
  if (invocation.values.get('top') === true) return topPartitions(invocation)
  return partitionsResult(clusterStatus(await pollNow(invocation)))
}

export function nodesResult(status: ClusterStatus): CommandResult {
  const name = shortNodeNames(status)
  const hasWeights = status.nodes.some(({ weight }) => weight !== undefined)
  const members = status.nodes.filter(({ state }) => state !== 'removed')
  const table = formatTable(members, {
    NODE: ({ id }) => name(id),
    STATE: (node) => (isSpare(node) ? 'spare' : node.state),
    DISK: diskStateOf,
    ZONE: ({ zone }) => zone,
    ...(hasWeights && { WEIGHT: ({ weight = 1 }) => weight }),
    LEADS: ({ leads }) => leads,
    REPLICAS: ({ replicas }) => replicas,
    HTTP: ({ http }) => http,
    ADDRESS: ({ addresses }) => addresses.map(withoutPeerId).join('\n'),
    VERSION: ({ version }) => version ?? ''
  })
  return doneWith({ nodes: status.nodes }, table)
}

function diskStateOf({ disk, stalled, slowSyncMs }: ClusterStatus['nodes'][number]): string {
  if (stalled) return 'stalled'
  return disk === 'ok' && slowSyncMs !== undefined ? 'slow' : disk
}

export function partitionsResult(status: ClusterStatus): CommandResult {
  const name = shortNodeNames(status)
  const states = new Map(status.nodes.map(({ id, state }) => [id, state]))
  const isShared = status.partitions.some(({ partition, log }) => log !== partition)
  const replicasOf = ({ replicas, moving, lagging, discarded }: Partition): string => {
    const labels = replicas.map(({ node, voter }) => {
      const state = states.get(node) ?? 'gone'
      const notes = [
        ...(state === 'up' ? [] : [state]),
        ...(voter ? [] : ['learner']),
        ...(discarded?.includes(node) ? ['discarded'] : lagging?.includes(node) ? ['lagging'] : []),
        ...(moving === undefined || moving.to.includes(node) ? [] : ['leaving'])
      ]
      return notes.length === 0 ? name(node) : `${name(node)} (${notes.join(', ')})`
    })
    return labels.join(' ')
  }
  return {
    json: () => ({ partitions: status.partitions }),
    plain: () =>
      formatTable(status.partitions, {
        PARTITION: ({ partition }) => partition,
        STATE: ({ state }) => state,
        LEADER: ({ leader }) => (leader === null ? '' : name(leader)),
        REPLICAS: replicasOf,
        ...(isShared && { LOG: ({ log }) => log })
      })
  }
}

export function summarize(status: ClusterStatus): Summary {
  const { clusterId, epoch, settings, partitions, moves, system } = status
  const nodes = status.nodes.filter(({ state }) => state !== 'removed')
  const holders = holdersOf(status)
  // A drained node may be switched off.
  const down = nodes
    .filter(({ id, state, reachable }) => state === 'down' || (!reachable && holders.has(id)))
    .map(({ id }) => id)
  const stalled = nodes.filter((node) => node.stalled).map(({ id }) => id)
  const losingPackets = nodes.filter((node) => node.losesPackets).map(({ id }) => id)
  const brokenLinks = nodes.flatMap(({ id, unlinked = [] }) =>
    unlinked.filter((other) => id < other).map((other) => [id, other] as const)
  )
  const behind = summarizeBehind(status)
  const leaving = nodes.filter(({ state }) => state === 'draining' || state === 'removing').length
  const logs = new Set(partitions.map(({ log }) => log)).size
  const withoutRoom = nodes.filter(({ disk }) => disk !== 'ok').map(({ id }) => id)
  const withoutLeader = partitions.flatMap((one) => (one.leader === null ? [one.partition] : []))
  const degraded = partitions.filter(({ state }) => state === 'degraded').length
  return {
    state: status.health,
    clusterId,
    epoch,
    replicas: settings.replicas,
    clusterVersion: settings.clusterVersion,
    ...(status.upgradeTo === undefined ? {} : { upgradeTo: status.upgradeTo }),
    nodes: {
      total: nodes.length,
      up: nodes.filter(({ state }) => state === 'up').length,
      down,
      withoutRoom,
      ...(stalled.length > 0 && { stalled }),
      ...(losingPackets.length > 0 && { losingPackets }),
      ...(nodes.some(isSpare) && { spares: nodes.filter(isSpare).map(({ id }) => id) }),
      ...(leaving > 0 && { leaving })
    },
    ...(brokenLinks.length > 0 && { brokenLinks }),
    partitions: {
      total: partitions.length,
      withLeader: partitions.length - withoutLeader.length,
      logs,
      degraded,
      ...behind.partitions,
      withoutLeader
    },
    moves,
    system: system.state,
    ...behind.nodes
  }
}

const holdersOf = ({ system, partitions }: ClusterStatus): ReadonlySet<string> =>
  new Set([system, ...partitions].flatMap(({ replicas }) => replicas.map(({ node }) => node)))

type Behind = 'lagging' | 'discarded'

/** The replicas that are not current: the number of their partitions, and their nodes. */
function summarizeBehind(status: ClusterStatus) {
  const partitions: Partial<Record<Behind, number>> = {}
  const nodes: Partial<Record<Behind, readonly string[]>> = {}
  for (const kind of ['lagging', 'discarded'] as const) {
    const { length } = status.partitions.filter((partition) => partition[kind] !== undefined)
    const ids = new Set([status.system, ...status.partitions].flatMap((group) => group[kind] ?? []))
    if (length > 0) partitions[kind] = length
    if (ids.size > 0) nodes[kind] = [...ids]
  }
  return { partitions, nodes }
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
