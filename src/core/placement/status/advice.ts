// The reasons and remedies in the status, which the command line and the console both show.

import { sum } from '../../../base/platform/sum.ts'
import { formatRoundedDuration, formatRoundedSize } from '../../../base/platform/units.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import { SAFEGUARDS, type Safeguard } from '../../../base/protocol/health/access.ts'
import { type Delay, type DelayCause, isBlocked } from '../../../base/protocol/health/delays.ts'
import type { FullTable, SharedTable } from '../../../base/protocol/health/full-tables.ts'
import { describeOffset } from '../../../base/protocol/history/dates.ts'
import { groupName, type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { DelayStatus, NodeStatus, Warning } from '../../../base/protocol/inspection/api.ts'
import { candidateNodes } from '../../state/cluster-map/cluster.ts'
import { costsOf, IMBALANCE_BYTES_MIN, RATIO_MAX } from '../sizes/costs.ts'
import { layoutInputOf } from '../target.ts'
import { Majorities } from './majorities.ts'
import { standbyOf } from './standby-status.ts'

/** With fewer zones or replicas, no placement survives the loss of every zone. */
const SPREAD_MIN = 3
/** Elections in either cluster delay a copier by much less. */
const STANDBY_LAG_MS_MAX = 60_000
const LOOPBACK = /^\/(ip4\/127\.|ip6\/::1\/)/
const TLS_ADVICE = {
  files: [
    'cannot use its TLS files, and still serves its earlier certificate',
    'correct the files before you restart it; its log names the problem'
  ],
  expiry: [
    'has a TLS certificate or client CA that expires soon or has expired',
    'replace the files; the node loads them without a restart'
  ]
} as const
const SLOW_DISK_REMEDY = 'check the disk and what else uses it, or replace the node'

/** A reason follows the name of the node, if the delay has one. */
const ADVICE: Readonly<Record<DelayCause, readonly [reason: string, remedy: string]>> = {
  queued: ['other changes come first', 'wait, or raise the settings moves and move-rate'],
  verifying: ['is verifying its data', 'wait until it has finished'],
  'node-down': ['is down', 'start it, or replace it if it will not return'],
  'stalled-disk': ['has a stalled disk', SLOW_DISK_REMEDY],
  'single-link': ['reaches only one other machine', 'check its firewall and its addresses'],
  'low-disk': ['is low on disk space', 'free space there, or replace the node'],
  'slow-disk': ['has a slow disk, which would stall writes', SLOW_DISK_REMEDY],
  'damaged-replica': ['has a damaged replica', 'replace the node if it is not repaired soon'],
  'no-leader': ['a partition has no leader', 'bring back a majority of its nodes'],
  'last-relay': ['is the last relay of a broken link', 'repair that link'],
  'timed-out': [
    'a replica answered too late in several attempts',
    'look for a slow disk, link or node; attempts are up to 10 minutes apart'
  ],
  'no-progress': [
    'nothing has been copied for a minute',
    'check the links, disks and log messages of the receiving nodes'
  ],
  'lagging-replica': ['has a lagging replica', 'check its disk and links if it does not catch up'],
  'snapshot-restarts': [
    'needs a snapshot that keeps starting over',
    'look for a lack of disk space, restarts and broken links; under heavy writes, ' +
      'set move-rate to a high fixed rate'
  ],
  'no-intact-copy': [
    'has damaged keys, and finds no intact copy',
    'start any node that is down; otherwise scan all keys, and replace each that the error names'
  ]
}

const TABLE_REMEDIES: Readonly<Record<SharedTable, string>> = {
  sessions: 'reuse clients, or spread their writes over more partitions',
  'stored results': 'make fewer writes at a time',
  locks: 'release locks, or use shorter TTLs; those of a removed user end with their TTL',
  'pessimistic locks': 'run fewer conflicting transactions at a time',
  'idempotency keys': 'send fewer requests with an Idempotency-Key; each is kept for 12 minutes',
  backups: 'run fewer backups at a time',
  snapshots: 'close each snapshot that is no longer read, or share one among readers',
  queues: 'use fewer queues, or spread them over more partitions',
  watches: 'watch fewer keys and ranges, or add nodes',
  'waiting requests': 'look for locks and transactions that block many requests',
  WebSockets: 'spread the clients over more nodes, or raise a low limit on open files',
  'HTTP watches': 'spread the watches over more nodes, or use the client over a WebSocket',
  'client links': 'reuse clients, or connect them over WebSockets'
}

const SAFEGUARD_ADVICE: Readonly<Record<Safeguard, readonly [lack: string, flags: string]>> = {
  token: ['a token', '--http-token-file'],
  tls: ['TLS', '--tls-cert and --tls-key'],
  'client-certificate': ['a client certificate', '--tls-client-ca']
}

export const OPEN_CLUSTER: Warning = {
  type: 'open-cluster',
  reason:
    'authentication is disabled, so a visitor who omits the token can read and write all keys ' +
    'on any node that requires no token',
  remedy: 'give each program a token, then run "keymesh auth enable"'
}

/** Each node knows its own repairs, and only the leader of the system group all other work. */
export function delaysOf({ reports, leaders }: ClusterView): readonly DelayStatus[] {
  return [...(reports ?? [])].flatMap(([node, { delays = [], missingRoom }]) =>
    delays
      .filter(({ work }) => work === 'repair' || node === leaders[SYSTEM_GROUP])
      .map((delay) => explain(delay, missingRoom?.get(delay.node ?? '')))
  )
}

function explain(delay: Delay, missingBytes: number | undefined): DelayStatus {
  const { work, count, cause, node } = delay
  const [text, remedy] =
    work === 'move' && cause === 'low-disk' && missingBytes !== undefined
      ? [
          `needs ${formatRoundedSize(missingBytes)} more disk space for its new replicas`,
          'free space there, enlarge its disk, or add a node'
        ]
      : ADVICE[cause]
  const subject = count === 1 ? `1 ${work} waits` : `${count} ${work}s wait`
  const reason = `${subject} because ${node === undefined ? '' : `node ${node} `}${text}`
  return { ...delay, blocked: isBlocked(delay), reason, remedy }
}

export function warningsOf(view: ClusterView, nodes: readonly NodeStatus[]): readonly Warning[] {
  const tables = [...(view.reports ?? [])].flatMap(([node, { fullTables = [] }]) =>
    fullTables.map((full) => fullTableWarning(node, full))
  )
  return [
    ...accessWarnings(view),
    ...tlsWarnings(view),
    ...loopbackWarnings(nodes),
    ...standbyWarnings(view),
    ...nodes.flatMap(slowDiskWarning),
    ...zoneWarnings(view),
    ...tables,
    ...historyWarnings(view),
    ...clockWarnings(view),
    ...largePartitionWarnings(view)
  ]
}

function accessWarnings({ reports }: ClusterView): readonly Warning[] {
  const nodes = [...(reports ?? [])].map(([node, { access }]) => ({ node, ...access }))
  const required = SAFEGUARDS.filter((name) => nodes.some((one) => one[name]))
  const openNodes = required.flatMap((name) => {
    const [lack, flags] = SAFEGUARD_ADVICE[name]
    return nodes
      .filter((one) => one[name] === false)
      .map(({ node }): Warning => {
        const reason = `node ${node} admits callers without ${lack}, but other nodes refuse them`
        return { type: 'open-node', node, reason, remedy: `restart it with ${flags}` }
      })
  })
  return nodes.some((one) => one.hasIssuerWithoutAuth) ? [OPEN_CLUSTER, ...openNodes] : openNodes
}

function tlsWarnings({ reports }: ClusterView): readonly Warning[] {
  return [...(reports ?? [])].flatMap(([node, { tlsProblem }]) => {
    if (tlsProblem === undefined) return []
    const [reason, remedy] = TLS_ADVICE[tlsProblem]
    return { type: `tls-${tlsProblem}`, node, reason: `node ${node} ${reason}`, remedy } as const
  })
}

/** Such a node still works, because it dials the others. Two on different machines cannot link. */
function loopbackWarnings(nodes: readonly NodeStatus[]): readonly Warning[] {
  const members = nodes.filter(({ state, addresses }) => state === 'up' && addresses.length > 0)
  const hidden = members.filter(({ addresses }) => addresses.every((one) => LOOPBACK.test(one)))
  if (hidden.length === members.length) return []
  const remedy = 'restart it with --listen and an address of its machine'
  return hidden.map(({ id }) => {
    const reason = `node ${id} has only a loopback address, so other machines cannot connect to it`
    return { type: 'loopback-node', node: id, reason, remedy }
  })
}

function standbyWarnings(view: ClusterView): readonly Warning[] {
  const { lagMs = 0 } = standbyOf(view) ?? {}
  if (lagMs <= STANDBY_LAG_MS_MAX) return []
  const reason = `the standby is ${formatRoundedDuration(lagMs)} behind its source`
  const remedy = 'check that "keymesh standby follow" is running, and read its messages'
  return [{ type: 'standby-lag', reason, remedy }]
}

/** Such a partition alone is more than its nodes should hold, wherever it is placed. */
function largePartitionWarnings({ map }: ClusterView): readonly Warning[] {
  const { bytes = [] } = map.balance ?? {}
  const total = sum(bytes)
  if (total < IMBALANCE_BYTES_MIN || candidateNodes(map.nodes).length === 0) return []
  const share = total * costsOf(layoutInputOf(map), { bytes }).setShare
  const remedy =
    'find its cause with "keymesh cluster partitions --top"; then spread that Redis database, ' +
    'give that table more shards, or divide that tag or queue'
  return bytes.flatMap((size, partition) => {
    if (size <= RATIO_MAX * share || size - share < IMBALANCE_BYTES_MIN) return []
    const [own, wanted] = [formatRoundedSize(size), formatRoundedSize(share)]
    const sizes = `it has ${own}, and a node's share is ${wanted}`
    const reason = `partition ${partition} is too large to balance: ${sizes}`
    return { type: 'large-partition', partition, reason, remedy }
  })
}

/** Each leader reports what it has dropped. The warning names the node that was short of space. */
function historyWarnings({ reports }: ClusterView): readonly Warning[] {
  const drops = [...(reports?.values() ?? [])].flatMap(({ space }) => space?.historyDrops ?? [])
  const remedy = 'free space on that node or enlarge its disk, or lower the setting history-size'
  return Array.from(
    Map.groupBy(drops, ({ node }) => node),
    ([node, all]) => {
      const size = formatRoundedSize(all.reduce((sum, { bytes }) => sum + bytes, 0))
      const cause = `node ${node} was short of disk space`
      const reason = `the oldest ${size} of the history were dropped early, because ${cause}`
      return { type: 'history-dropped', node, reason, remedy }
    }
  )
}

function fullTableWarning(node: NodeId, full: FullTable): Warning {
  const { table, group, capacity, used, user, isOfVisitors, held } = full
  const place = `${group === undefined ? '' : `${groupName(group)} on `}node ${node}`
  const holder = user === '' ? 'no known user' : `${isOfVisitors ? 'visitors of ' : ''}user ${user}`
  const usage = `${used} of ${capacity} are in use, ${held} by ${holder}`
  const reason = `${place} is short of room for ${table}: ${usage}`
  return { type: 'full-table', node, reason, remedy: TABLE_REMEDIES[table] }
}

function clockWarnings({ unrecordedOffsetMs }: ClusterView): readonly Warning[] {
  if (unrecordedOffsetMs === undefined) return []
  const offset = `cluster time is ${describeOffset(unrecordedOffsetMs)}`
  const reason = `${offset}; until that is recorded, reads and restores at a date are refused`
  const remedy = 'check the clocks; if they are right, the system group records it within seconds'
  return [{ type: 'clock', reason, remedy }]
}

function slowDiskWarning({ id, slowSyncMs }: NodeStatus): readonly Warning[] {
  if (slowSyncMs === undefined) return []
  const reason = `node ${id} has a slow disk: recent syncs took ${slowSyncMs} ms`
  return [{ type: 'slow-disk', node: id, reason, remedy: SLOW_DISK_REMEDY }]
}

function zoneWarnings(view: ClusterView): readonly Warning[] {
  return Array.from(new Majorities(view).groupsByCriticalZone(), ([zone, groups]) => {
    const { length } = groups.filter((group) => group !== SYSTEM_GROUP)
    const stopped = describeGroups(length, length < groups.length)
    const reason = `the loss of zone ${zone} would stop ${stopped}`
    return { type: 'critical-zone', zone, reason, remedy: zoneRemedy(view) }
  })
}

/** Returns text such as "3 partitions and the system group", or '' if there are no groups. */
export function describeGroups(partitions: number, hasSystemGroup: boolean): string {
  return [
    ...(partitions > 0 ? [`${partitions} partition${partitions === 1 ? '' : 's'}`] : []),
    ...(hasSystemGroup ? ['the system group'] : [])
  ].join(' and ')
}

function zoneRemedy({ map, moving, waiting }: ClusterView): string {
  const zones = new Set(
    candidateNodes(map.nodes).map(({ id, zone, machine = id }) => zone || machine)
  )
  const { replicas } = map.settings
  if (zones.size < SPREAD_MIN) return 'add, start or undrain nodes, so that three zones have some'
  if (replicas < SPREAD_MIN) return `set replicas to ${SPREAD_MIN}`
  if (moving.length + waiting > 0) return 'let the moves finish'
  return replicas % 2 === 0 ? 'set replicas to an odd number' : 'add nodes in the other zones'
}
