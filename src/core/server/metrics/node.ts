import {
  counter,
  gauge,
  labelled,
  type Metric,
  samplesOf,
  timing
} from '../../../base/platform/metrics.ts'
import { DISK_LEVELS } from '../../../base/protocol/limits.ts'
import type { PeerTraffic } from '../../../base/transport/traffic.ts'
import type { Caller } from '../../mesh/links/seed-and-member-links.ts'
import type { Replica } from '../../replication/replica.ts'
import { ACCESS_METRICS } from './access.ts'
import { COPY_METRIC } from './copies.ts'
import { HEALTH_METRICS } from './health.ts'
import { INPUT_METRICS } from './input.ts'
import { OUTPUT_METRICS } from './output.ts'
import { PARTITION_METRICS } from './partitions.ts'
import { GROUP_METRICS, type MetricsSource, replicaMax, replicaSum } from './replicas.ts'
import { STANDBY_METRICS } from './standby.ts'

const MS_PER_SECOND = 1_000
const CALLERS: readonly Caller[] = ['client', 'peer', 'self']
/** All clients share one label value, because the number of client ids is unbounded. */
const CLIENTS_LABEL = 'clients'

const CLUSTER_METRICS: readonly Metric<MetricsSource>[] = [
  labelled.gauge(
    'keymesh_nodes',
    "Number of nodes in this node's cluster map, by state.",
    ['state'],
    ({ server }) => {
      const nodes = server.membership.map?.nodes ?? []
      const states = Map.groupBy(nodes, ({ state }) => state)
      return [...states].map(([state, { length }]) => ({ labels: [state], value: length }))
    }
  ),
  labelled.gauge(
    'keymesh_moves',
    'Partition moves: running (counted by their leaders) or waiting (counted by the leader ' +
      'of the system group).',
    ['state'],
    ({ server }) => {
      const { moving, waiting } = server.placementLoop.report
      return samplesOf({ running: moving.length, waiting })
    }
  )
]

/** Only leaders report locks, so the sum over all nodes counts each lock once. */
const LOCK_METRICS: readonly Metric<MetricsSource>[] = [
  replicaSum(
    'keymesh_lock_holders',
    'Lock holders in partitions that this node leads; a shared lock counts once per holder.',
    (replica) => ledLocks(replica).holders
  ),
  replicaSum(
    'keymesh_lock_waiters',
    'Queued lock waiters in partitions that this node leads.',
    (replica) => ledLocks(replica).waiters
  ),
  replicaMax(
    'keymesh_group_lock_places_max',
    'Highest number of lock holders and waiters in one partition that this node leads; the ' +
      'limit is 40,000.',
    (replica) => ledLocks(replica).holders + ledLocks(replica).waiters
  ),
  replicaSum(
    'keymesh_lock_waiting',
    'Requests on this node that are waiting for a lock to be granted.',
    (replica) => replica.lockWaits.count + replica.log.pessimisticLocks.waitingIn(replica)
  ),
  counter(
    'keymesh_lock_grants_total',
    'Locks granted by leaders on this node.',
    ({ server }) => server.nodeReplicas.counts.lockGrants
  ),
  counter(
    'keymesh_lock_expirations_total',
    'Lock holders and waiters that expired in partitions that this node leads.',
    ({ server }) => server.nodeReplicas.counts.lockExpirations
  )
]

const STORAGE_METRICS: readonly Metric<MetricsSource>[] = [
  gauge('keymesh_disk_usable_bytes', 'Free disk space, excluding the reserve.', ({ server }) =>
    Math.max(0, server.diskMonitor.usableBytes)
  ),
  gauge(
    'keymesh_disk_room_bytes',
    'How much more the disk can take before it is low.',
    ({ server }) => server.diskMonitor.roomBytes
  ),
  gauge(
    'keymesh_disk_level',
    'Disk space level: 0 ok, 1 low (writes other than deletes are rejected), 2 full.',
    ({ server }) => DISK_LEVELS.indexOf(server.diskMonitor.level)
  ),
  gauge(
    'keymesh_disk_reserve_bytes',
    'Preallocated space that the node can release when the disk fills up.',
    ({ server }) => server.diskMonitor.reserve.reservedBytes
  ),
  gauge(
    'keymesh_value_file_bytes',
    'Size of the files that hold large values.',
    ({ server }) => server.services.cache.values.fileBytes
  ),
  gauge(
    'keymesh_value_garbage_bytes',
    'Deleted and replaced values in those files.',
    ({ server }) => server.services.cache.values.garbageBytes
  ),
  gauge(
    'keymesh_key_index_complete',
    'Whether the key index is built. Until it is, short scans are slower.',
    ({ server }) => Number(server.services.cache.keyIndex.isComplete)
  ),
  gauge(
    'keymesh_log_bytes',
    'Size of the Raft log on disk.',
    ({ server }) => server.services.log.bytes
  ),
  gauge(
    'keymesh_log_segments',
    'Number of segment files of the Raft log.',
    ({ server }) => server.services.log.segmentCount
  ),
  counter(
    'keymesh_log_written_bytes_total',
    'Bytes written to the Raft log.',
    ({ server }) => server.services.log.bytesWritten
  ),
  counter(
    'keymesh_log_moved_bytes_total',
    'Bytes of the Raft log that were rewritten so that an old segment could be deleted.',
    ({ server }) => server.services.flusher.truncator.movedBytes
  ),
  timing(
    'keymesh_log_sync_duration_seconds',
    'Duration of each disk sync of the Raft log.',
    ({ disk }) => disk.sync
  ),
  gauge(
    'keymesh_overlay_bytes',
    'Approximate size of the unflushed changes in the write-back cache.',
    ({ server }) => server.services.flusher.unflushedBytes
  ),
  timing(
    'keymesh_flush_duration_seconds',
    'Duration of each flush of the write-back cache to the state store.',
    ({ server }) => server.services.flusher.latency
  ),
  counter(
    'keymesh_flushed_bytes_total',
    'Approximate bytes flushed from the write-back cache.',
    ({ server }) => server.services.flusher.bytes
  )
]

/** These cover two-phase commits only; a single-partition transaction is a plain write. */
const TRANSACTION_METRICS: readonly Metric<MetricsSource>[] = [
  counter(
    'keymesh_transactions_started_total',
    'Multi-partition transactions that this node started, in one entry or two phases.',
    ({ server }) => server.transactions.counts.started
  ),
  counter(
    'keymesh_transactions_two_phase_total',
    'Two-phase commits that this node started.',
    ({ server }) => server.transactions.counts.twoPhase
  ),
  counter(
    'keymesh_transactions_committed_total',
    'Multi-partition transactions that this node committed.',
    ({ server }) => server.transactions.counts.committed
  ),
  counter(
    'keymesh_transactions_one_entry_total',
    'Multi-partition transactions that this node committed without two-phase commit.',
    ({ server }) => server.transactions.counts.oneEntry
  ),
  labelled.counter(
    'keymesh_transactions_aborted_total',
    'Multi-partition transactions that this node aborted, by reason.',
    ['reason'],
    ({ server }) => samplesOf(Object.fromEntries(server.transactions.counts.aborted))
  ),
  counter(
    'keymesh_transactions_recovered_total',
    'Unfinished transactions that this node took over from a previous leader.',
    ({ server }) => server.transactions.counts.recovered
  ),
  counter(
    'keymesh_transactions_pushed_total',
    'Stalled transactions of other coordinators that this node forced to a decision.',
    ({ server }) => server.transactions.resolver.pushed
  ),
  gauge(
    'keymesh_transactions_running',
    'Two-phase commits that this node is coordinating.',
    ({ server }) => server.transactions.running
  ),
  labelled.timing(
    'keymesh_transaction_duration_seconds',
    'Duration of the prepare, decide and resolve steps of two-phase commits.',
    ['phase'],
    ({ server }) => {
      const { preparedMs, decidedMs, resolvedMs } = server.transactions.counts
      return samplesOf({ prepare: preparedMs, decide: decidedMs, resolve: resolvedMs })
    }
  ),
  replicaSum(
    'keymesh_transaction_records',
    'Transaction records in the replicas on this node.',
    ({ state }) => [...state.transactions.records()].length
  ),
  replicaSum(
    'keymesh_transaction_intents',
    'Keys on this node with a pending write of an undecided transaction.',
    (replica) => holdsOf(replica).filter(({ type }) => type === 'write').length
  ),
  replicaSum(
    'keymesh_transaction_read_locks',
    'Keys on this node that an undecided transaction has read, and protects from writes.',
    (replica) => holdsOf(replica).filter(({ type }) => type !== 'write').length
  ),
  replicaSum(
    'keymesh_transaction_waiting',
    'Requests on this node that are blocked by an undecided transaction.',
    ({ intentWaits }) => intentWaits.count
  ),
  replicaMax(
    'keymesh_transaction_oldest_age_seconds',
    'Age of the oldest prepared transaction or transaction record on this node.',
    (replica) => oldestTransactionMs(replica) / 1_000
  )
]

const WATCH_METRICS: readonly Metric<MetricsSource>[] = [
  counter(
    'keymesh_watch_changes_told_total',
    'Changes sent to watches, counted once per watch.',
    ({ server }) => server.nodeReplicas.watches.counts.delivered
  ),
  counter(
    'keymesh_watch_compacted_total',
    'Times a watch requested changes that were no longer in the history.',
    ({ server }) => server.nodeReplicas.watches.counts.compacted
  ),
  gauge(
    'keymesh_watch_waiting',
    'Watch requests that are waiting for a change; the limit is 12,000.',
    ({ server }) => server.nodeReplicas.watches.waiting
  ),
  gauge(
    'keymesh_watch_history_changes',
    'Changes that this node keeps in memory for watches.',
    ({ server }) => server.nodeReplicas.watches.recentSize.changes
  ),
  gauge(
    'keymesh_watch_history_bytes',
    'Size of the changes in memory for watches; the limit is at most 64 MiB.',
    ({ server }) => server.nodeReplicas.watches.recentSize.bytes
  )
]

const GENERAL_METRICS: readonly Metric<MetricsSource>[] = [
  labelled.gauge(
    'keymesh_node_info',
    'Always 1; the labels contain the node id and the cluster id.',
    ['node', 'cluster'],
    ({ server }) => {
      const { nodeId, clusterId } = server.membership.identity
      return [{ labels: [nodeId, clusterId], value: 1 }]
    }
  ),
  gauge('keymesh_ready', 'Whether /readyz returns 200 (1) or not (0).', ({ server }) =>
    server.readiness.problems.length === 0 ? 1 : 0
  ),
  gauge(
    'keymesh_map_epoch',
    "Epoch of this node's cluster map.",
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
  gauge(
    'keymesh_tls_certificate_expiry_days',
    'Days until the first certificate of the TLS chain expires.',
    ({ certificates }) => certificates?.daysLeft
  ),
  gauge(
    'keymesh_tls_certificate_expiry_timestamp_seconds',
    'When the first certificate of the TLS chain expires, in Unix time.',
    ({ certificates }) => certificates && certificates.expiresAt / MS_PER_SECOND
  ),
  gauge(
    'keymesh_tls_certificate_lifetime_seconds',
    'The validity period of the certificate that expires first.',
    ({ certificates }) => certificates && certificates.lifetimeMs / MS_PER_SECOND
  ),
  gauge(
    'keymesh_tls_client_ca_expiry_timestamp_seconds',
    'When the first client CA expires, in Unix time.',
    ({ certificates }) => certificates?.clientCa && certificates.clientCa.expiresAt / MS_PER_SECOND
  ),
  gauge(
    'keymesh_tls_client_ca_lifetime_seconds',
    'The validity period of the client CA that expires first.',
    ({ certificates }) => certificates?.clientCa && certificates.clientCa.lifetimeMs / MS_PER_SECOND
  ),
  counter(
    'keymesh_tls_handshakes_failed_total',
    'TLS handshakes that failed, including refused certificates.',
    ({ certificates }) => certificates?.failedHandshakes ?? 0
  ),
  gauge(
    'keymesh_tls_reload_failed',
    'Whether the last attempt to reload the TLS files failed (1) or not (0).',
    ({ certificates }) => certificates && Number(certificates.hasReloadFailed)
  ),
  counter(
    'keymesh_peers_refused_total',
    'Links to nodes or clients that this node refused.',
    ({ server }) => server.linkLog.refusedCount
  ),
  counter(
    'keymesh_log_lines_dropped_total',
    'Log lines dropped because the log output was not read fast enough.',
    ({ logLinesDropped }) => logLinesDropped
  )
]

const REQUEST_METRICS: readonly Metric<MetricsSource>[] = [
  labelled.counter(
    'keymesh_requests_total',
    'Requests that this node answered, by origin (the "door" label), kind and result code.',
    ['door', 'kind', 'code'],
    ({ server }) => CALLERS.flatMap((caller) => server.requestLog.stats[caller].counts(caller))
  ),
  labelled.counter(
    'keymesh_request_results_total',
    'Results of the requests of clients, and of the calls made for HTTP, Redis and S3.',
    ['code'],
    ({ server }) =>
      [...server.requestLog.results].map(([code, value]) => ({ labels: [code], value }))
  ),
  labelled.timing(
    'keymesh_request_duration_seconds',
    'Time from receiving a request to answering it.',
    ['door', 'kind'],
    ({ server }) => CALLERS.flatMap((caller) => server.requestLog.stats[caller].durations(caller))
  ),
  gauge(
    'keymesh_requests_inside',
    'Requests in progress, including queued ones.',
    ({ server }) => server.requestHandler.inFlight
  ),
  gauge(
    'keymesh_requests_waiting',
    'Admitted requests that are queued because the event loop lags.',
    ({ server }) => server.requestHandler.waiting
  ),
  gauge(
    'keymesh_requests_inside_bytes',
    'Total size of the requests in progress.',
    ({ server }) => server.requestHandler.inFlightBytes
  ),
  labelled.gauge(
    'keymesh_requests_limit',
    'Current adaptive limit on requests in progress, for reads and for mutations.',
    ['class'],
    ({ server }) => samplesOf(server.requestHandler.limits)
  ),
  gauge(
    'keymesh_requests_limit_bytes',
    'Current adaptive limit on the total size of mutations in progress.',
    ({ server }) => server.requestHandler.bytesLimit
  ),
  gauge(
    'keymesh_gateway_calls_waiting',
    'Unanswered calls that the HTTP API or this process made through the local client.',
    ({ server }) => server.localClient.inFlight
  )
]

const LINK_METRICS: readonly Metric<MetricsSource>[] = [
  perPeer('gauge', 'keymesh_peer_links', 'Open links.', (peer) => peer.links),
  gauge(
    'keymesh_client_links_limit',
    'Library clients beyond this number are refused. The token port allows as many again.',
    ({ server }) => server.deps.transport.clientsMax
  ),
  perPeer(
    'gauge',
    'keymesh_peer_queued_bytes',
    'Bytes waiting in the send queue.',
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
    'Frames refused because the send queue was full, which closes the link.',
    ({ framesDropped }) => framesDropped
  )
]

export const NODE_METRICS: readonly Metric<MetricsSource>[] = [
  ...GENERAL_METRICS,
  ...CLUSTER_METRICS,
  ...HEALTH_METRICS,
  ...STANDBY_METRICS,
  COPY_METRIC,
  ...REQUEST_METRICS,
  ...PARTITION_METRICS,
  ...INPUT_METRICS,
  ...OUTPUT_METRICS,
  ...GROUP_METRICS,
  ...STORAGE_METRICS,
  ...TRANSACTION_METRICS,
  ...LOCK_METRICS,
  ...WATCH_METRICS,
  ...ACCESS_METRICS,
  ...LINK_METRICS
]

const ledLocks = ({ isLeader, state }: Replica) =>
  isLeader ? state.locks.counts : { holders: 0, waiters: 0 }

const holdsOf = ({ state }: Replica) =>
  [...state.transactions.parts()].flatMap(({ holds }) => holds)

function oldestTransactionMs({ state: { transactions }, clock }: Replica): number {
  const now = clock.peek()
  const open = [...transactions.records(), ...transactions.parts()]
  return open.reduce((oldest, { time }) => Math.max(oldest, now - time), 0)
}

/** The series of a node end when it has left the cluster and has no link. */
function perPeer(
  type: 'gauge' | 'counter',
  name: string,
  help: string,
  read: (traffic: PeerTraffic) => number
): Metric<MetricsSource> {
  return labelled[type](name, help, ['peer'], ({ server, traffic }) => {
    const members = new Set(server.membership.others)
    return traffic
      .filter(({ peer, links }) => peer === '' || links > 0 || members.has(peer))
      .map((entry) => ({ labels: [entry.peer || CLIENTS_LABEL], value: read(entry) }))
  })
}
