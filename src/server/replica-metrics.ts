import { counter, gauge, histogram, labelled, type Metric, timing } from '../platform/metrics.ts'
import type { NodeId } from '../protocol/ids.ts'
import type { Replica } from '../replication/replica.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'
import type { DiskCounts } from '../storage/disk-metrics.ts'
import type { PeerTraffic } from '../transport/traffic.ts'
import type { NodeServer } from './node.ts'

type Read = (groups: ReplicaStats) => number

/**
 * Totals over all replicas of a node; series per replica would be too many. Totals shrink when
 * replicas move away, so they must not be exported as counters.
 */
interface ReplicaStats {
  readonly replicas: number
  readonly led: number
  readonly leaderless: number
  readonly damaged: number
  readonly termMax: number
  readonly commitLag: Aggregate
  readonly applyLag: Aggregate
  readonly keys: number
  readonly sessions: Aggregate
  readonly activeSessions: Aggregate
  readonly idempotencyKeys: Aggregate
  readonly transactions: TransactionStats
  readonly locks: LockStats
  /** For each peer, the largest lag in entries among the groups that this node leads. */
  readonly followerLag: ReadonlyMap<NodeId, number>
}

interface TransactionStats {
  readonly records: number
  readonly intents: number
  readonly readLocks: number
  /** Requests blocked by an intent or a read lock. */
  readonly waiting: number
  /** The age of the oldest transaction that is still prepared or recorded on this node. */
  readonly oldestMs: number
}

/** Covers only the groups that this node leads. */
interface LockStats {
  readonly holders: number
  readonly waiters: number
  /** The largest sum of holders and waiters in one group. */
  readonly entriesMax: number
  /** Requests that wait for a grant. */
  readonly waiting: number
}

interface Aggregate {
  readonly max: number
  readonly sum: number
}

type Writable<T> = { -readonly [P in keyof T]: T[P] }

/** The inputs of the node's metrics, collected once per scrape. */
export interface MetricsSource {
  readonly server: NodeServer
  readonly groups: ReplicaStats
  readonly traffic: readonly PeerTraffic[]
  readonly disk: DiskCounts
  readonly logLinesDropped: number
}

export const GROUP_METRICS: readonly Metric<MetricsSource>[] = [
  statsGauge(
    'keymesh_groups',
    'Raft groups (partitions and the system group) with a replica on this node.',
    (stats) => stats.replicas
  ),
  statsGauge('keymesh_groups_led', 'Raft groups that this node leads.', (stats) => stats.led),
  statsGauge(
    'keymesh_groups_leaderless',
    'Replicas on this node that have no known leader.',
    (stats) => stats.leaderless
  ),
  statsGauge(
    'keymesh_groups_damaged',
    'Replicas on this node that are marked as damaged and no longer serve requests.',
    (stats) => stats.damaged
  ),
  statsGauge('keymesh_keys', 'Keys in the replicas on this node.', (stats) => stats.keys),
  counter(
    'keymesh_keys_expired_total',
    'Keys that replicas on this node deleted because their TTL expired.',
    ({ server }) => server.host.counts.keysExpired
  ),
  statsGauge('keymesh_sessions', 'Client sessions in the replicas on this node.', (stats) => {
    return stats.sessions.sum
  }),
  statsGauge(
    'keymesh_group_sessions_max',
    'Highest number of client sessions in one replica on this node; the limit is 10,000.',
    (stats) => stats.sessions.max
  ),
  statsGauge(
    'keymesh_group_sessions_kept_max',
    'Highest number of client sessions in one replica, counting only replicas that cannot ' +
      'evict a session because all were used in the last ten minutes.',
    (stats) => stats.activeSessions.max
  ),
  statsGauge(
    'keymesh_idempotency_keys',
    'Idempotency keys in the replicas on this node.',
    (stats) => stats.idempotencyKeys.sum
  ),
  statsGauge(
    'keymesh_group_idempotency_keys_max',
    'Highest number of idempotency keys in one replica on this node; the limit is 50,000.',
    (stats) => stats.idempotencyKeys.max
  ),
  statsGauge(
    'keymesh_raft_term_max',
    'Highest Raft term of any replica on this node.',
    (stats) => stats.termMax
  ),
  counter(
    'keymesh_raft_elections_total',
    'Elections that replicas on this node started.',
    ({ server }) => server.host.counts.elections
  ),
  labelled(
    'counter',
    {
      name: 'keymesh_raft_leaderships_total',
      help: 'Times a replica on this node won or lost leadership.',
      labels: ['event']
    },
    ({ server }) => [
      { labels: ['won'], value: server.host.counts.leadershipsWon },
      { labels: ['lost'], value: server.host.counts.leadershipsLost }
    ]
  ),
  statsGauge(
    'keymesh_raft_commit_lag_entries',
    'Log entries on this node that are not known to be committed.',
    (stats) => stats.commitLag.sum
  ),
  statsGauge(
    'keymesh_raft_commit_lag_max_entries',
    'Highest number of uncommitted log entries in one replica on this node.',
    (stats) => stats.commitLag.max
  ),
  statsGauge(
    'keymesh_raft_apply_lag_entries',
    'Log entries on this node that are committed but not applied.',
    (stats) => stats.applyLag.sum
  ),
  statsGauge(
    'keymesh_raft_apply_lag_max_entries',
    'Highest number of committed but unapplied log entries in one replica on this node.',
    (stats) => stats.applyLag.max
  ),
  labelled(
    'gauge',
    {
      name: 'keymesh_raft_follower_lag_max_entries',
      help: 'Largest lag of a peer, in log entries, among the Raft groups that this node leads.',
      labels: ['peer']
    },
    ({ groups }) => [...groups.followerLag].map(([node, value]) => ({ labels: [node], value }))
  ),
  histogram(
    'keymesh_raft_entry_commands',
    'Commands per log entry proposed by this node.',
    ({ server }) => server.host.counts.entryCommands
  ),
  counter(
    'keymesh_raft_entries_applied_total',
    'Log entries that replicas on this node applied.',
    ({ server }) => server.host.counts.entriesApplied
  ),
  timing(
    'keymesh_raft_persist_duration_seconds',
    'Time from appending records to the Raft log until they are durable.',
    ({ server }) => server.host.counts.persist
  ),
  counter(
    'keymesh_read_rounds_total',
    'Read-index rounds, in which this node confirms its leadership for strong reads.',
    ({ server }) => server.host.readIndex.rounds
  ),
  counter(
    'keymesh_read_rounds_retried_total',
    'Read-index rounds that timed out and were retried.',
    ({ server }) => server.host.readIndex.retried
  ),
  timing(
    'keymesh_read_round_duration_seconds',
    'Duration of each read-index round.',
    ({ server }) => server.host.readIndex.latency
  ),
  labelled(
    'counter',
    {
      name: 'keymesh_snapshots_total',
      help: 'Raft snapshots that this node sent, failed to send, or received.',
      labels: ['event']
    },
    ({ server }) => {
      const { sent, failed, received } = server.services.snapshots.counts
      return [
        { labels: ['sent'], value: sent },
        { labels: ['failed'], value: failed },
        { labels: ['received'], value: received }
      ]
    }
  ),
  labelled(
    'counter',
    {
      name: 'keymesh_snapshot_bytes_total',
      help: 'Bytes of Raft snapshots sent and received, including retransmissions.',
      labels: ['direction']
    },
    ({ server }) => {
      const { sentBytes, receivedBytes } = server.services.snapshots.counts
      return [
        { labels: ['out'], value: sentBytes },
        { labels: ['in'], value: receivedBytes }
      ]
    }
  ),
  labelled(
    'gauge',
    {
      name: 'keymesh_snapshots_under_way',
      help: 'Raft snapshot transfers in progress.',
      labels: ['direction']
    },
    ({ server }) => {
      const { sending, receiving } = server.services.snapshots.inProgress
      return [
        { labels: ['out'], value: sending },
        { labels: ['in'], value: receiving }
      ]
    }
  )
]

function statsGauge(name: string, help: string, read: Read): Metric<MetricsSource> {
  return gauge(name, help, ({ groups }) => read(groups))
}

export function collectReplicaStats(host: ReplicaHost): ReplicaStats {
  const totals = {
    replicas: 0,
    led: 0,
    leaderless: 0,
    damaged: 0,
    termMax: 0,
    keys: 0
  }
  const [commitLag, applyLag] = [emptyAggregate(), emptyAggregate()]
  const [sessions, activeSessions, idempotencyKeys] = [
    emptyAggregate(),
    emptyAggregate(),
    emptyAggregate()
  ]
  const transactions = { records: 0, intents: 0, readLocks: 0, waiting: 0, oldestMs: 0 }
  const locks = { holders: 0, waiters: 0, entriesMax: 0, waiting: 0 }
  const followerLag = new Map<NodeId, number>()
  for (const replica of host.replicas()) {
    const { raft, state, damage } = replica
    const { role, leader, term, commit, lastIndex } = raft.status
    totals.replicas++
    if (leader === 0) totals.leaderless++
    if (damage !== undefined) totals.damaged++
    if (term > totals.termMax) totals.termMax = term
    totals.keys += state.keyCount
    add(commitLag, lastIndex - commit)
    add(applyLag, commit - state.applied.index)
    add(sessions, state.sessions.count)
    add(activeSessions, state.sessions.activeCount(replica.clock.peek()))
    add(idempotencyKeys, state.idempotencyKeyCount)
    addTransactions(transactions, replica)
    addLocks(locks, replica)
    if (role !== 'leader') continue
    totals.led++
    addFollowers(followerLag, replica)
  }
  return {
    ...totals,
    commitLag,
    applyLag,
    sessions,
    activeSessions,
    idempotencyKeys,
    transactions,
    locks,
    followerLag
  }
}

const emptyAggregate = (): { max: number; sum: number } => ({ max: 0, sum: 0 })

function add(aggregate: { max: number; sum: number }, value: number): void {
  aggregate.sum += value
  if (value > aggregate.max) aggregate.max = value
}

function addFollowers(lags: Map<NodeId, number>, { raft, id }: Replica): void {
  const { lastIndex, configuration } = raft.status
  for (const { replica, node } of configuration.members) {
    if (replica === id) continue
    const lag = lastIndex - (raft.progress(replica)?.match ?? 0)
    lags.set(node, Math.max(lag, lags.get(node) ?? 0))
  }
}

function addLocks(sum: Writable<LockStats>, { state, lockWaits, isLeader }: Replica): void {
  sum.waiting += lockWaits.count
  if (!isLeader) return
  const { holders, waiters } = state.locks.counts
  sum.holders += holders
  sum.waiters += waiters
  sum.entriesMax = Math.max(sum.entriesMax, holders + waiters)
}

function addTransactions(sum: Writable<TransactionStats>, replica: Replica): void {
  const { transactions } = replica.state
  sum.waiting += replica.intentWaits.count
  const now = replica.clock.peek()
  for (const { time } of transactions.records()) {
    sum.records++
    sum.oldestMs = Math.max(sum.oldestMs, now - time)
  }
  for (const { time, holds } of transactions.parts()) {
    sum.oldestMs = Math.max(sum.oldestMs, now - time)
    for (const { type } of holds) {
      if (type === 'write') sum.intents++
      else sum.readLocks++
    }
  }
}
