import { counter, gauge, histogram, labelled, type Metric, timing } from '../platform/metrics.ts'
import type { NodeId } from '../protocol/ids.ts'
import type { Replica } from '../replication/replica.ts'
import type { ReplicaHost } from '../replication/replica-host.ts'
import type { DiskCounts } from '../storage/disk-metrics.ts'
import type { PeerTraffic } from '../transport/traffic.ts'
import type { NodeServer } from './node.ts'

type Read = (groups: ReplicaStats) => number

/** Of the replicas of a node, all groups together. */
export const GROUP_METRICS: readonly Metric<MetricsSource>[] = [
  statsGauge('keymesh_groups', 'Groups with a replica on this node.', (stats) => stats.replicas),
  statsGauge('keymesh_groups_led', 'Groups whose leader is on this node.', (stats) => stats.led),
  statsGauge(
    'keymesh_groups_leaderless',
    'Groups with a replica on this node that knows of no leader.',
    (stats) => stats.leaderless
  ),
  statsGauge(
    'keymesh_groups_damaged',
    'Groups whose replica on this node was found damaged and serves no more.',
    (stats) => stats.damaged
  ),
  statsGauge('keymesh_keys', 'Keys that replicas on this node hold.', (stats) => stats.keys),
  counter(
    'keymesh_keys_expired_total',
    'Keys that replicas on this node dropped because their ttl was over.',
    ({ server }) => server.host.counts.keysExpired
  ),
  statsGauge('keymesh_sessions', 'Sessions that replicas on this node hold.', (stats) => {
    return stats.sessions.sum
  }),
  statsGauge(
    'keymesh_group_sessions_max',
    'Sessions of the group that has the most; the bound is 10,000.',
    (stats) => stats.sessions.max
  ),
  statsGauge(
    'keymesh_group_sessions_kept_max',
    'The same, of groups where each session was used within ten minutes: none can make room.',
    (stats) => stats.activeSessions.max
  ),
  statsGauge(
    'keymesh_idempotency_keys',
    'Idempotency keys that replicas on this node remember.',
    (stats) => stats.idempotencyKeys.sum
  ),
  statsGauge(
    'keymesh_group_idempotency_keys_max',
    'Idempotency keys of the group that has the most; the bound is 50,000.',
    (stats) => stats.idempotencyKeys.max
  ),
  statsGauge('keymesh_raft_term_max', 'Highest term of any group here.', (stats) => stats.termMax),
  counter(
    'keymesh_raft_elections_total',
    'Elections that replicas on this node called.',
    ({ server }) => server.host.counts.elections
  ),
  labelled(
    'counter',
    {
      name: 'keymesh_raft_leaderships_total',
      help: 'Times a replica on this node began to lead its group, or led it no longer.',
      labels: ['event']
    },
    ({ server }) => [
      { labels: ['won'], value: server.host.counts.leadershipsWon },
      { labels: ['lost'], value: server.host.counts.leadershipsLost }
    ]
  ),
  statsGauge(
    'keymesh_raft_commit_lag_entries',
    'Entries in the logs of this node that are not known to be committed.',
    (stats) => stats.commitLag.sum
  ),
  statsGauge(
    'keymesh_raft_commit_lag_max_entries',
    'The same, of the group that has the most.',
    (stats) => stats.commitLag.max
  ),
  statsGauge(
    'keymesh_raft_apply_lag_entries',
    'Entries that are committed and not applied on this node.',
    (stats) => stats.applyLag.sum
  ),
  statsGauge(
    'keymesh_raft_apply_lag_max_entries',
    'The same, of the group that has the most.',
    (stats) => stats.applyLag.max
  ),
  labelled(
    'gauge',
    {
      name: 'keymesh_raft_follower_lag_max_entries',
      help: 'Entries that a node has not acknowledged, of the group led here where it is most.',
      labels: ['peer']
    },
    ({ groups }) => [...groups.followerLag].map(([node, value]) => ({ labels: [node], value }))
  ),
  histogram(
    'keymesh_raft_entry_commands',
    'Commands in each entry that a leader on this node proposed.',
    ({ server }) => server.host.counts.entryCommands
  ),
  counter(
    'keymesh_raft_entries_applied_total',
    'Entries that replicas on this node applied.',
    ({ server }) => server.host.counts.entriesApplied
  ),
  timing(
    'keymesh_raft_persist_duration_seconds',
    'From records being handed to the log to their being durable.',
    ({ server }) => server.host.counts.persist
  ),
  counter(
    'keymesh_read_rounds_total',
    'Rounds in which leaders on this node made sure that they lead, for strong reads.',
    ({ server }) => server.host.readIndex.rounds
  ),
  counter(
    'keymesh_read_rounds_retried_total',
    'Of these, rounds whose answers were too late, so that it was asked again.',
    ({ server }) => server.host.readIndex.retried
  ),
  timing(
    'keymesh_read_round_duration_seconds',
    'From a round being asked to the last of its groups being sure.',
    ({ server }) => server.host.readIndex.latency
  ),
  labelled(
    'counter',
    {
      name: 'keymesh_snapshots_total',
      help: 'Transfers of a whole state: sent whole, given up by the sender, taken in.',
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
      help: 'Bytes of such transfers, with what was sent more than once.',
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
      help: 'Transfers of a whole state that have not ended.',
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

/**
 * All replicas of a node at one moment, added up: 4,096 of them are too many to tell one by one.
 * Replicas move away, and their figures with them: a counter must not be read from here.
 */
export interface ReplicaStats {
  readonly replicas: number
  readonly led: number
  /** Replicas that know of no leader. */
  readonly leaderless: number
  readonly damaged: number
  readonly installing: number
  readonly termMax: number
  /** Entries in the log that are not committed as far as is known here. */
  readonly commitLag: Aggregate
  /** Committed entries that are not applied. */
  readonly applyLag: Aggregate
  readonly keys: number
  readonly sessions: Aggregate
  readonly activeSessions: Aggregate
  readonly idempotencyKeys: Aggregate
  readonly transactions: TransactionStats
  readonly locks: LockStats
  /** Per node: by how many entries its furthest follower of a group that is led here is behind. */
  readonly followerLag: ReadonlyMap<NodeId, number>
}

/** What transactions hold in the replicas of a node. */
export interface TransactionStats {
  readonly records: number
  /** Keys that a transaction will change if it commits. */
  readonly intents: number
  /** Keys that must not change before a transaction is decided. */
  readonly readLocks: number
  /** Requests that wait for one of them at leaders here. */
  readonly waiting: number
  /** Of the oldest part or record, by the time of its group. */
  readonly oldestMs: number
}

/** Locks of the groups that are led here. */
export interface LockStats {
  readonly holders: number
  readonly waiters: number
  /** Both, of the group that has the most. */
  readonly entriesMax: number
  /** Requests that wait for a grant. */
  readonly waiting: number
}

export interface Aggregate {
  readonly max: number
  readonly sum: number
}

/** One pass over all replicas. */
export function collectReplicaStats(host: ReplicaHost): ReplicaStats {
  const totals = {
    replicas: 0,
    led: 0,
    leaderless: 0,
    damaged: 0,
    installing: 0,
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
    const { raft, state, damage, installing } = replica
    const { role, leader, term, commit, lastIndex } = raft.status
    totals.replicas++
    if (leader === 0) totals.leaderless++
    if (damage !== undefined) totals.damaged++
    if (installing) totals.installing++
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

type Writable<T> = { -readonly [P in keyof T]: T[P] }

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

/** What the metrics of a node are read from, once for each scrape. */
export interface MetricsSource {
  readonly server: NodeServer
  readonly groups: ReplicaStats
  readonly traffic: readonly PeerTraffic[]
  readonly disk: DiskCounts
  readonly logLinesDropped: number
}
