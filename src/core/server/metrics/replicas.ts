import {
  counter,
  gauge,
  histogram,
  labelled,
  type Metric,
  samplesOf,
  timing
} from '../../../base/platform/metrics.ts'
import { sumOf } from '../../../base/platform/sum.ts'
import { timeOfStamp } from '../../../base/protocol/history/stamp.ts'
import { type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import type { PeerTraffic } from '../../../base/transport/traffic.ts'
import type { NodeReplicas } from '../../replication/node-replicas.ts'
import type { LogPort } from '../../replication/partition/replica-port.ts'
import type { Replica } from '../../replication/replica.ts'
import type { DiskCounts } from '../../storage/disk/disk-metrics.ts'
import type { NodeServer } from '../node.ts'

/** The inputs of the node's metrics, collected once per scrape. */
export interface MetricsSource {
  readonly server: NodeServer
  readonly traffic: readonly PeerTraffic[]
  readonly disk: DiskCounts
  readonly logLinesDropped: number
  readonly certificates?:
    | {
        readonly daysLeft: number
        readonly expiresAt: number
        readonly lifetimeMs: number
        readonly clientCa: { readonly expiresAt: number; readonly lifetimeMs: number } | undefined
        readonly failedHandshakes: number
        readonly hasReloadFailed: boolean
      }
    | undefined
}

type ReadReplica = (replica: Replica) => number

/** Counts a log once, at its host. */
function perLog(read: (log: LogPort) => number): ReadReplica {
  return ({ group, log }) => (group === log.group ? read(log) : 0)
}

const commitLag = perLog(({ raft: { status } }) => status.lastIndex - status.commit)
const applyLag = perLog(({ raft, states }) => raft.status.commit - states.applied.index)

export const GROUP_METRICS: readonly Metric<MetricsSource>[] = [
  replicaSum(
    'keymesh_groups',
    'Groups (partitions and the system group) with a replica on this node.',
    () => 1
  ),
  replicaSum(
    'keymesh_logs',
    'Raft logs with a replica on this node, including that of the system group.',
    perLog(() => 1)
  ),
  replicaSum('keymesh_groups_led', 'Groups that this node leads, which may be all.', ({ raft }) =>
    Number(raft.status.role === 'leader')
  ),
  replicaSum(
    'keymesh_groups_leaderless',
    'Replicas on this node that have no known leader.',
    ({ raft }) => Number(raft.status.leader === 0)
  ),
  replicaSum(
    'keymesh_groups_damaged',
    'Replicas on this node that are marked as damaged, or have keys in quarantine.',
    ({ damage, log, state }) =>
      Number((damage ?? state.quarantine) !== undefined && !log.isDiscarded)
  ),
  counter(
    'keymesh_damage_reports_total',
    'Times a replica or a file on this node seemed damaged.',
    ({ server: { services } }) => services.damaged.counts.marks + services.scrubber.damagedFiles
  ),
  counter(
    'keymesh_rows_repaired_total',
    'Damaged rows that this node replaced without a snapshot.',
    ({ server }) => server.services.repairs.counts.rows
  ),
  counter(
    'keymesh_scrubs_total',
    'Completed scrubs, each of which verifies all data of this node.',
    ({ server }) => server.services.scrubber.completed
  ),
  gauge(
    'keymesh_scrub_age_seconds',
    'Time since this node completed a scrub, or since it started.',
    ({ server }) => server.services.scrubber.ageMs / 1_000
  ),
  replicaSum('keymesh_keys', 'Keys in the replicas on this node.', ({ state }) => state.keyCount),
  counter(
    'keymesh_keys_expired_total',
    'Keys that replicas on this node deleted because their TTL expired.',
    ({ server }) => server.nodeReplicas.counts.keysExpired
  ),
  replicaSum(
    'keymesh_history_bytes',
    'Size of the history in the replicas on this node.',
    ({ state }) => state.history.bytes
  ),
  gauge(
    'keymesh_history_seconds',
    'How far back the history of all partitions on this node reaches; 0 while it is off.',
    ({ server }) => historyReachMs(server.nodeReplicas) / 1_000
  ),
  counter(
    'keymesh_history_dropped_bytes_total',
    'History that this node dropped early as a leader, because a disk was short of space.',
    ({ server }) => server.services.space.drops.totalBytes
  ),
  gauge(
    'keymesh_history_erasing',
    'Whether history was turned off, and this node has yet to erase the deleted values (1 or 0).',
    ({ server }) => Number(server.services.erasure.isPending)
  ),
  replicaSum(
    'keymesh_sessions',
    'Client sessions in the replicas on this node.',
    ({ state }) => state.sessions.count
  ),
  replicaMax(
    'keymesh_group_sessions_max',
    'Highest number of client sessions in one replica on this node; the limit is 20,000.',
    ({ state }) => state.sessions.count
  ),
  replicaMax(
    'keymesh_group_sessions_kept_max',
    'Highest number of client sessions in one replica, counting only replicas whose sessions ' +
      'were all used in the last ten minutes.',
    ({ state, clock }) => state.sessions.activeCount(clock.peek())
  ),
  replicaSum(
    'keymesh_idempotency_keys',
    'Idempotency keys in the replicas on this node.',
    ({ state }) => state.idempotencyKeys.count
  ),
  replicaMax(
    'keymesh_group_idempotency_keys_max',
    'Highest number of idempotency keys in one replica on this node; the limit is 100,000.',
    ({ state }) => state.idempotencyKeys.count
  ),
  replicaMax(
    'keymesh_raft_term_max',
    'Highest Raft term of any replica on this node.',
    ({ raft }) => raft.status.term
  ),
  counter(
    'keymesh_raft_elections_total',
    'Elections that replicas on this node started.',
    ({ server }) => server.nodeReplicas.counts.elections
  ),
  counter(
    'keymesh_raft_planned_elections_total',
    'Elections that replicas on this node started because a leader handed over to them.',
    ({ server }) => server.nodeReplicas.counts.plannedElections
  ),
  labelled.counter(
    'keymesh_raft_leaderships_total',
    'Times a replica on this node won or lost leadership.',
    ['event'],
    ({ server }) =>
      samplesOf({
        won: server.nodeReplicas.counts.leadershipsWon,
        lost: server.nodeReplicas.counts.leadershipsLost
      })
  ),
  replicaSum(
    'keymesh_raft_commit_lag_entries',
    'Log entries on this node that are not known to be committed.',
    commitLag
  ),
  replicaMax(
    'keymesh_raft_commit_lag_max_entries',
    'Highest number of uncommitted log entries in one replica on this node.',
    commitLag
  ),
  replicaSum(
    'keymesh_raft_apply_lag_entries',
    'Log entries on this node that are committed but not applied.',
    applyLag
  ),
  replicaMax(
    'keymesh_raft_apply_lag_max_entries',
    'Highest number of committed but unapplied log entries in one replica on this node.',
    applyLag
  ),
  labelled.gauge(
    'keymesh_raft_follower_lag_max_entries',
    'Largest lag of a peer, in log entries, among the Raft logs that this node leads.',
    ['peer'],
    ({ server }) => samplesOf(Object.fromEntries(followerLags(server.nodeReplicas)))
  ),
  histogram(
    'keymesh_raft_entry_commands',
    'Commands per log entry proposed by this node.',
    ({ server }) => server.nodeReplicas.counts.entryCommands
  ),
  counter(
    'keymesh_raft_entries_applied_total',
    'Log entries that replicas on this node applied.',
    ({ server }) => server.nodeReplicas.counts.entriesApplied
  ),
  timing(
    'keymesh_raft_persist_duration_seconds',
    'Time from appending records to the Raft log until they are durable.',
    ({ server }) => server.nodeReplicas.counts.persist
  ),
  counter(
    'keymesh_read_rounds_total',
    'Read-index rounds, in which this node confirms its leadership for strong reads.',
    ({ server }) => server.nodeReplicas.readIndex.rounds
  ),
  counter(
    'keymesh_read_rounds_retried_total',
    'Read-index rounds that timed out and were retried.',
    ({ server }) => server.nodeReplicas.readIndex.retried
  ),
  counter(
    'keymesh_follower_reads_total',
    'Strong reads that this node served as a follower.',
    ({ server }) => server.nodeReplicas.followerReads.strong.served
  ),
  counter(
    'keymesh_follower_reads_redirected_total',
    'Strong reads left to the leader, because of a pending transaction, an expiry or lag.',
    ({ server }) => server.nodeReplicas.followerReads.strong.redirected
  ),
  timing(
    'keymesh_read_round_duration_seconds',
    'Duration of each read-index round.',
    ({ server }) => server.nodeReplicas.readIndex.latency
  ),
  labelled.counter(
    'keymesh_snapshots_total',
    'Raft snapshots that this node sent, failed to send, or received.',
    ['event'],
    ({ server }) => {
      const { sent, failed } = server.services.snapshots.counts
      return samplesOf({ sent, failed, received: server.services.incoming.counts.received })
    }
  ),
  labelled.counter(
    'keymesh_snapshot_bytes_total',
    'Bytes of Raft snapshots sent and received, including retransmissions.',
    ['direction'],
    ({ server }) => {
      const { snapshots, incoming } = server.services
      return samplesOf({ out: snapshots.counts.sentBytes, in: incoming.counts.receivedBytes })
    }
  ),
  labelled.gauge(
    'keymesh_snapshots_under_way',
    'Raft snapshot transfers in progress.',
    ['direction'],
    ({ server }) => {
      const { snapshots, incoming } = server.services
      return samplesOf({ out: snapshots.sending, in: incoming.receiving })
    }
  )
]

/**
 * A gauge that is summed over the replicas of the node; a series per replica would be too many.
 * The sum shrinks when a replica moves away, so it cannot be a counter.
 */
export function replicaSum(name: string, help: string, read: ReadReplica): Metric<MetricsSource> {
  return gauge(name, help, ({ server }) => sumOf(server.nodeReplicas.replicas(), read))
}

export function replicaMax(name: string, help: string, read: ReadReplica): Metric<MetricsSource> {
  return gauge(name, help, ({ server }) =>
    Math.max(0, ...Array.from(server.nodeReplicas.replicas(), read))
  )
}

function historyReachMs(nodeReplicas: NodeReplicas): number {
  const stamps = [...nodeReplicas.replicas()]
    .filter(({ group, hasState }) => group !== SYSTEM_GROUP && hasState)
    .map(({ state }) => state.history.oldestStamp)
  if (stamps.length === 0) return 0
  return Math.max(0, nodeReplicas.trusted.now() - timeOfStamp(Math.max(...stamps)))
}

function followerLags(nodeReplicas: NodeReplicas): Map<NodeId, number> {
  const lags = new Map<NodeId, number>()
  for (const { raft, id } of nodeReplicas.logs()) {
    const { role, lastIndex, configuration } = raft.status
    if (role !== 'leader') continue
    for (const { replica, node } of configuration.members) {
      if (replica === id) continue
      const lag = lastIndex - (raft.progress(replica)?.match ?? 0)
      lags.set(node, Math.max(lag, lags.get(node) ?? 0))
    }
  }
  return lags
}
