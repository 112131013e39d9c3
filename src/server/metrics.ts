import { counter, gauge, labelled, type Metric, type Sample, timing } from '../platform/metrics.ts'
import { DISK_LEVELS } from '../protocol/limits.ts'
import type { PeerTraffic } from '../transport/traffic.ts'
import type { Caller } from './cluster/peer-links.ts'
import { readinessProblems } from './node.ts'
import { GROUP_METRICS, type MetricsSource } from './replica-metrics.ts'
import type { RequestLog } from './request-log.ts'

/** Of the cluster and its moves. */
export const CLUSTER_METRICS: readonly Metric<MetricsSource>[] = [
  labelled(
    'gauge',
    {
      name: 'keymesh_nodes',
      help: 'Nodes of the cluster by their state in the map this node goes by.',
      labels: ['state']
    },
    ({ server }) => {
      const nodes = server.membership.map?.nodes ?? []
      const states = Map.groupBy(nodes, ({ state }) => state)
      return [...states].map(([state, { length }]) => ({ labels: [state], value: length }))
    }
  ),
  labelled(
    'gauge',
    {
      name: 'keymesh_moves',
      help: 'Groups that get other replicas: led here, or waiting if the system group is led here.',
      labels: ['state']
    },
    ({ server }) => {
      const { moving, waiting } = server.placementLoop.report
      return [
        { labels: ['running'], value: moving.length },
        { labels: ['waiting'], value: waiting }
      ]
    }
  )
]

/** Of locks, at their leaders: added up over all nodes, each lock counts once. */
export const LOCK_METRICS: readonly Metric<MetricsSource>[] = [
  gauge(
    'keymesh_lock_holders',
    'Held locks of groups led here; a lock counts once for each who shares it.',
    ({ groups }) => groups.locks.holders
  ),
  gauge(
    'keymesh_lock_waiters',
    'Places in the queues of locks of groups led here.',
    ({ groups }) => groups.locks.waiters
  ),
  gauge(
    'keymesh_group_lock_places_max',
    'Holders and waiters of the group led here that has the most; the bound is 20,000.',
    ({ groups }) => groups.locks.entriesMax
  ),
  gauge(
    'keymesh_lock_waiting',
    'Requests at leaders on this node that wait for a grant.',
    ({ groups }) => groups.locks.waiting
  ),
  counter(
    'keymesh_lock_grants_total',
    'Locks granted by leaders on this node.',
    ({ server }) => server.host.counts.lockGrants
  ),
  counter(
    'keymesh_lock_expirations_total',
    'Places at locks, held or waited for, that leaders on this node saw expire.',
    ({ server }) => server.host.counts.lockExpirations
  )
]

/** Of the log and the state on the disk of a node. */
export const STORAGE_METRICS: readonly Metric<MetricsSource>[] = [
  gauge('keymesh_disk_usable_bytes', 'What is free on the disk beside the reserve.', ({ server }) =>
    Math.max(0, server.diskMonitor.usableBytes)
  ),
  gauge(
    'keymesh_disk_level',
    'How the disk is: 0 there is room, 1 low (no writes but deletes are taken), 2 full.',
    ({ server }) => DISK_LEVELS.indexOf(server.diskMonitor.level)
  ),
  gauge(
    'keymesh_disk_reserve_bytes',
    'What the node holds of the disk for bad times.',
    ({ server }) => server.diskMonitor.reserve.reservedBytes
  ),
  gauge(
    'keymesh_log_bytes',
    'Bytes of the log on the disk.',
    ({ server }) => server.services.log.bytes
  ),
  gauge(
    'keymesh_log_segments',
    'Files of the log.',
    ({ server }) => server.services.log.segmentCount
  ),
  counter(
    'keymesh_log_written_bytes_total',
    'Bytes written to the log.',
    ({ server }) => server.services.log.bytesWritten
  ),
  counter(
    'keymesh_log_moved_bytes_total',
    'Bytes of the log written once more, so that its oldest file could go.',
    ({ server }) => server.services.flusher.truncator.movedBytes
  ),
  timing(
    'keymesh_log_sync_duration_seconds',
    'What the disk took to make the log durable, once for each batch.',
    ({ disk }) => disk.sync
  ),
  gauge(
    'keymesh_overlay_bytes',
    'About what the changes hold in memory that are not in the state on the disk yet.',
    ({ server }) => server.services.flusher.unflushedBytes
  ),
  timing(
    'keymesh_flush_duration_seconds',
    'From gathering the changes to their being durable in the state.',
    ({ server }) => server.services.flusher.latency
  ),
  counter(
    'keymesh_flushed_bytes_total',
    'About what the changes held in memory that were flushed.',
    ({ server }) => server.services.flusher.bytes
  )
]

/** Of transactions over several groups; one that has all its keys in one group is a mutation. */
export const TRANSACTION_METRICS: readonly Metric<MetricsSource>[] = [
  counter(
    'keymesh_transactions_started_total',
    'Transactions that this node began to coordinate.',
    ({ server }) => server.transactions.coordinator.counts.started
  ),
  counter(
    'keymesh_transactions_committed_total',
    'Of these, and of those taken over, how many were committed.',
    ({ server }) => server.transactions.coordinator.counts.committed
  ),
  labelled(
    'counter',
    {
      name: 'keymesh_transactions_aborted_total',
      help: 'How many were aborted, and why.',
      labels: ['reason']
    },
    ({ server }) =>
      [...server.transactions.coordinator.counts.aborted].map(([reason, value]) => ({
        labels: [reason],
        value
      }))
  ),
  counter(
    'keymesh_transactions_recovered_total',
    'Records that an earlier leader left and this node took over.',
    ({ server }) => server.transactions.coordinator.counts.recovered
  ),
  counter(
    'keymesh_transactions_pushed_total',
    'Transactions of other coordinators that were waited for too long here, and ended.',
    ({ server }) => server.transactions.resolver.pushed
  ),
  gauge(
    'keymesh_transactions_running',
    'Transactions that this node coordinates now.',
    ({ server }) => server.transactions.coordinator.running
  ),
  labelled(
    'timing',
    {
      name: 'keymesh_transaction_duration_seconds',
      help: 'Of coordinated ones, by phase: to the last vote, from there to the decision, and on.',
      labels: ['phase']
    },
    ({ server }) => {
      const { preparedMs, decidedMs, resolvedMs } = server.transactions.coordinator.counts
      return [
        { labels: ['prepare'], value: preparedMs },
        { labels: ['decide'], value: decidedMs },
        { labels: ['resolve'], value: resolvedMs }
      ]
    }
  ),
  gauge(
    'keymesh_transaction_records',
    'Records of transactions in replicas on this node.',
    ({ groups }) => groups.transactions.records
  ),
  gauge(
    'keymesh_transaction_intents',
    'Keys in replicas on this node that an undecided transaction will change.',
    ({ groups }) => groups.transactions.intents
  ),
  gauge(
    'keymesh_transaction_read_locks',
    'Keys in replicas on this node that an undecided transaction relies on.',
    ({ groups }) => groups.transactions.readLocks
  ),
  gauge(
    'keymesh_transaction_waiting',
    'Requests at leaders on this node that wait for a transaction.',
    ({ groups }) => groups.transactions.waiting
  ),
  gauge(
    'keymesh_transaction_oldest_age_seconds',
    'Age of the oldest part or record of a transaction in replicas on this node.',
    ({ groups }) => groups.transactions.oldestMs / 1_000
  )
]

/** Of watches, as the replicas of this node see them. */
export const WATCH_METRICS: readonly Metric<MetricsSource>[] = [
  counter(
    'keymesh_watch_changes_told_total',
    'Changes told to watches, once for each watch.',
    ({ server }) => server.host.watches.counts.delivered
  ),
  counter(
    'keymesh_watch_compacted_total',
    'Times a watch asked for changes of a group that are no longer remembered here.',
    ({ server }) => server.host.watches.counts.compacted
  ),
  gauge(
    'keymesh_watch_waiting',
    'Questions of watches that wait for something to happen; the bound is 10,000.',
    ({ server }) => server.host.watches.waiting
  ),
  gauge(
    'keymesh_watch_history_changes',
    'Changes that replicas on this node remember.',
    ({ server }) => server.host.watches.historySize.changes
  ),
  gauge(
    'keymesh_watch_history_bytes',
    'What they take; the bound is 64 MiB.',
    ({ server }) => server.host.watches.historySize.bytes
  )
]

const MS_PER_SECOND = 1_000
const CALLERS: readonly Caller[] = ['client', 'peer', 'self']
/** Clients come and go under ever new names. */
const CLIENTS_LABEL = 'clients'

const GENERAL_METRICS: readonly Metric<MetricsSource>[] = [
  labelled(
    'gauge',
    {
      name: 'keymesh_node_info',
      help: 'Always 1; the labels say which node of which cluster this is.',
      labels: ['node', 'cluster']
    },
    ({ server }) => {
      const { nodeId, clusterId } = server.membership.identity
      return [{ labels: [nodeId, clusterId], value: 1 }]
    }
  ),
  gauge('keymesh_ready', 'Whether /readyz answers 200.', ({ server }) =>
    readinessProblems(server).length === 0 ? 1 : 0
  ),
  gauge(
    'keymesh_map_epoch',
    'Epoch of the cluster map this node goes by.',
    ({ server }) => server.membership.map?.epoch
  ),
  gauge(
    'keymesh_clock_offset_seconds',
    'How far the wall clock of this node is ahead of the median of all nodes.',
    ({ server }) => {
      const ms = server.time.offsetMs
      return ms === undefined ? undefined : ms / MS_PER_SECOND
    }
  ),
  counter(
    'keymesh_peers_refused_total',
    'Links to nodes or clients that were refused.',
    ({ server }) => server.linkLog.refusedCount
  ),
  counter(
    'keymesh_log_lines_dropped_total',
    'Lines of the log that were dropped because nobody took them.',
    ({ logLinesDropped }) => logLinesDropped
  )
]

const REQUEST_METRICS: readonly Metric<MetricsSource>[] = [
  labelled(
    'counter',
    {
      name: 'keymesh_requests_total',
      help: 'Requests that replicas of this node answered, by who asked, kind and code.',
      labels: ['door', 'kind', 'code']
    },
    ({ server }) => requestCounts(server.requestLog)
  ),
  labelled(
    'timing',
    {
      name: 'keymesh_request_duration_seconds',
      help: 'From a request coming in to its answer going out.',
      labels: ['door', 'kind']
    },
    ({ server }) => requestDurations(server.requestLog)
  ),
  gauge(
    'keymesh_requests_inside',
    'Requests being worked on.',
    ({ server }) => server.requestHandler.inFlight
  ),
  gauge(
    'keymesh_requests_waiting',
    'Requests among them that wait in line, because turns are long.',
    ({ server }) => server.requestHandler.waiting
  ),
  gauge(
    'keymesh_requests_inside_bytes',
    'Bytes of the requests being worked on.',
    ({ server }) => server.requestHandler.inFlightBytes
  ),
  labelled(
    'gauge',
    {
      name: 'keymesh_requests_limit',
      help: 'How many requests of each class may be worked on, by how fast answers leave.',
      labels: ['class']
    },
    ({ server }) =>
      Object.entries(server.requestHandler.limits).map(([name, value]) => ({
        labels: [name],
        value
      }))
  ),
  gauge(
    'keymesh_requests_limit_bytes',
    'How many bytes of mutations may be worked on, by how fast answers leave.',
    ({ server }) => server.requestHandler.bytesLimit
  ),
  gauge(
    'keymesh_gateway_calls_waiting',
    'Calls of HTTP callers and of this process without an answer yet.',
    ({ server }) => server.localClient.inFlight
  )
]

const LINK_METRICS: readonly Metric<MetricsSource>[] = [
  perPeer('gauge', 'keymesh_peer_links', 'Links that stand.', (peer) => peer.links),
  perPeer(
    'gauge',
    'keymesh_peer_queued_bytes',
    'Bytes sent and not yet taken by the network.',
    (peer) => peer.queuedBytes
  ),
  perPeer(
    'counter',
    'keymesh_peer_sent_frames_total',
    'Frames sent.',
    ({ framesOut }) => framesOut
  ),
  perPeer('counter', 'keymesh_peer_sent_bytes_total', 'Bytes sent.', ({ bytesOut }) => bytesOut),
  perPeer(
    'counter',
    'keymesh_peer_received_frames_total',
    'Frames received.',
    ({ framesIn }) => framesIn
  ),
  perPeer(
    'counter',
    'keymesh_peer_received_bytes_total',
    'Bytes received.',
    ({ bytesIn }) => bytesIn
  ),
  perPeer(
    'counter',
    'keymesh_peer_dropped_frames_total',
    'Frames not sent, because too much waited for the network already.',
    ({ framesDropped }) => framesDropped
  )
]

/** Everything a node tells of itself; docs/metrics.md says what it means. */
export const NODE_METRICS: readonly Metric<MetricsSource>[] = [
  ...GENERAL_METRICS,
  ...CLUSTER_METRICS,
  ...REQUEST_METRICS,
  ...GROUP_METRICS,
  ...STORAGE_METRICS,
  ...TRANSACTION_METRICS,
  ...LOCK_METRICS,
  ...WATCH_METRICS,
  ...LINK_METRICS
]

function requestCounts({ stats }: RequestLog): Sample[] {
  return CALLERS.flatMap((caller) =>
    [...stats[caller].kinds].flatMap(([kind, { outcomes }]) =>
      [...outcomes].map(([code, value]) => ({ labels: [caller, kind, code], value }))
    )
  )
}

function requestDurations({ stats }: RequestLog): Sample[] {
  return CALLERS.flatMap((caller) =>
    [...stats[caller].kinds].map(([kind, { latency }]) => ({
      labels: [caller, kind],
      value: latency
    }))
  )
}

function perPeer(
  type: 'gauge' | 'counter',
  name: string,
  help: string,
  read: (traffic: PeerTraffic) => number
): Metric<MetricsSource> {
  return labelled(type, { name, help, labels: ['peer'] }, ({ traffic }) =>
    traffic.map((entry) => ({ labels: [entry.peer || CLIENTS_LABEL], value: read(entry) }))
  )
}
