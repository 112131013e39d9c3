import { counter, gauge, labelled, type Metric, type Sample, timing } from '../platform/metrics.ts'
import { DISK_LEVELS } from '../protocol/limits.ts'
import type { PeerTraffic } from '../transport/traffic.ts'
import type { Caller } from './cluster/peer-links.ts'
import { whyElsewhere } from './node.ts'
import { GROUP_METRICS, type NodeSource } from './replica-metrics.ts'
import type { RequestWatch } from './request-log.ts'

/** Of the cluster and its moves. */
export const CLUSTER_METRICS: readonly Metric<NodeSource>[] = [
  labelled(
    'gauge',
    {
      name: 'keymesh_nodes',
      help: 'Nodes of the cluster by their state in the map this node goes by.',
      labels: ['state']
    },
    ({ machine }) => {
      const nodes = machine.membership.map?.nodes ?? []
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
    ({ machine }) => {
      const { moving, waiting } = machine.stewardship.told
      return [
        { labels: ['running'], value: moving.length },
        { labels: ['waiting'], value: waiting }
      ]
    }
  )
]

/** Of locks, at their leaders: added up over all nodes, each lock counts once. */
export const LOCK_METRICS: readonly Metric<NodeSource>[] = [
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
    ({ groups }) => groups.locks.placesMax
  ),
  gauge(
    'keymesh_lock_waiting',
    'Requests at leaders on this node that wait for a grant.',
    ({ groups }) => groups.locks.waiting
  ),
  counter(
    'keymesh_lock_grants_total',
    'Locks granted by leaders on this node.',
    ({ machine }) => machine.host.counts.lockGrants
  ),
  counter(
    'keymesh_lock_expirations_total',
    'Places at locks, held or waited for, that leaders on this node saw expire.',
    ({ machine }) => machine.host.counts.lockExpirations
  )
]

/** Of the log and the state on the disk of a node. */
export const STORAGE_METRICS: readonly Metric<NodeSource>[] = [
  gauge(
    'keymesh_disk_usable_bytes',
    'What is free on the disk beside the reserve.',
    ({ machine }) => Math.max(0, machine.room.usableBytes)
  ),
  gauge(
    'keymesh_disk_level',
    'How the disk is: 0 there is room, 1 low (no writes but deletes are taken), 2 full.',
    ({ machine }) => DISK_LEVELS.indexOf(machine.room.level)
  ),
  gauge(
    'keymesh_disk_reserve_bytes',
    'What the node holds of the disk for bad times.',
    ({ machine }) => machine.room.reserve.held
  ),
  gauge(
    'keymesh_log_bytes',
    'Bytes of the log on the disk.',
    ({ machine }) => machine.keeping.log.bytes
  ),
  gauge(
    'keymesh_log_segments',
    'Files of the log.',
    ({ machine }) => machine.keeping.log.segmentCount
  ),
  counter(
    'keymesh_log_written_bytes_total',
    'Bytes written to the log.',
    ({ machine }) => machine.keeping.log.bytesWritten
  ),
  counter(
    'keymesh_log_moved_bytes_total',
    'Bytes of the log written once more, so that its oldest file could go.',
    ({ machine }) => machine.keeping.flusher.trimmer.movedBytes
  ),
  timing(
    'keymesh_log_sync_duration_seconds',
    'What the disk took to make the log durable, once for each batch.',
    ({ disk }) => disk.sync
  ),
  gauge(
    'keymesh_overlay_bytes',
    'About what the changes hold in memory that are not in the state on the disk yet.',
    ({ machine }) => machine.keeping.flusher.unflushedBytes
  ),
  timing(
    'keymesh_flush_duration_seconds',
    'From gathering the changes to their being durable in the state.',
    ({ machine }) => machine.keeping.flusher.latency
  ),
  counter(
    'keymesh_flushed_bytes_total',
    'About what the changes held in memory that were flushed.',
    ({ machine }) => machine.keeping.flusher.bytes
  )
]

/** Of transactions over several groups; one that has all its keys in one group is a mutation. */
export const TRANSACTION_METRICS: readonly Metric<NodeSource>[] = [
  counter(
    'keymesh_transactions_started_total',
    'Transactions that this node began to coordinate.',
    ({ machine }) => machine.transactions.coordinator.counts.started
  ),
  counter(
    'keymesh_transactions_committed_total',
    'Of these, and of those taken over, how many were committed.',
    ({ machine }) => machine.transactions.coordinator.counts.committed
  ),
  labelled(
    'counter',
    {
      name: 'keymesh_transactions_aborted_total',
      help: 'How many were aborted, and why.',
      labels: ['reason']
    },
    ({ machine }) =>
      [...machine.transactions.coordinator.counts.aborted].map(([reason, value]) => ({
        labels: [reason],
        value
      }))
  ),
  counter(
    'keymesh_transactions_recovered_total',
    'Records that an earlier leader left and this node took over.',
    ({ machine }) => machine.transactions.coordinator.counts.recovered
  ),
  counter(
    'keymesh_transactions_pushed_total',
    'Transactions of other coordinators that were waited for too long here, and ended.',
    ({ machine }) => machine.transactions.resolver.pushed
  ),
  gauge(
    'keymesh_transactions_running',
    'Transactions that this node coordinates now.',
    ({ machine }) => machine.transactions.coordinator.running
  ),
  labelled(
    'timing',
    {
      name: 'keymesh_transaction_duration_seconds',
      help: 'Of coordinated ones, by phase: to the last vote, from there to the decision, and on.',
      labels: ['phase']
    },
    ({ machine }) => {
      const { preparedMs, decidedMs, resolvedMs } = machine.transactions.coordinator.counts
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
export const WATCH_METRICS: readonly Metric<NodeSource>[] = [
  counter(
    'keymesh_watch_changes_told_total',
    'Changes told to watches, once for each watch.',
    ({ machine }) => machine.host.watches.counts.told
  ),
  counter(
    'keymesh_watch_compacted_total',
    'Times a watch asked for changes of a group that are no longer remembered here.',
    ({ machine }) => machine.host.watches.counts.compacted
  ),
  gauge(
    'keymesh_watch_waiting',
    'Questions of watches that wait for something to happen; the bound is 10,000.',
    ({ machine }) => machine.host.watches.waiting
  ),
  gauge(
    'keymesh_watch_history_changes',
    'Changes that replicas on this node remember.',
    ({ machine }) => machine.host.watches.remembered.changes
  ),
  gauge(
    'keymesh_watch_history_bytes',
    'What they take; the bound is 64 MiB.',
    ({ machine }) => machine.host.watches.remembered.bytes
  )
]

const MS_PER_SECOND = 1_000
const CALLERS: readonly Caller[] = ['client', 'peer', 'self']
/** Clients come and go under ever new names. */
const CLIENTS = 'clients'

const NODE: readonly Metric<NodeSource>[] = [
  labelled(
    'gauge',
    {
      name: 'keymesh_node_info',
      help: 'Always 1; the labels say which node of which cluster this is.',
      labels: ['node', 'cluster']
    },
    ({ machine }) => {
      const { nodeId, clusterId } = machine.membership.identity
      return [{ labels: [nodeId, clusterId], value: 1 }]
    }
  ),
  gauge('keymesh_ready', 'Whether /readyz answers 200.', ({ machine }) =>
    whyElsewhere(machine).length === 0 ? 1 : 0
  ),
  gauge(
    'keymesh_map_epoch',
    'Epoch of the cluster map this node goes by.',
    ({ machine }) => machine.membership.map?.epoch
  ),
  gauge(
    'keymesh_clock_offset_seconds',
    'How far the wall clock of this node is ahead of the median of all nodes.',
    ({ machine }) => {
      const ms = machine.time.offsetMs
      return ms === undefined ? undefined : ms / MS_PER_SECOND
    }
  ),
  counter(
    'keymesh_peers_refused_total',
    'Links to nodes or clients that were refused.',
    ({ machine }) => machine.links.refused
  ),
  counter(
    'keymesh_log_lines_dropped_total',
    'Lines of the log that were dropped because nobody took them.',
    ({ logLinesDropped }) => logLinesDropped
  )
]

const REQUESTS: readonly Metric<NodeSource>[] = [
  labelled(
    'counter',
    {
      name: 'keymesh_requests_total',
      help: 'Requests that replicas of this node answered, by who asked, kind and code.',
      labels: ['door', 'kind', 'code']
    },
    ({ machine }) => requestEnds(machine.watch)
  ),
  labelled(
    'timing',
    {
      name: 'keymesh_request_duration_seconds',
      help: 'From a request coming in to its answer going out.',
      labels: ['door', 'kind']
    },
    ({ machine }) => requestTimes(machine.watch)
  ),
  gauge(
    'keymesh_requests_inside',
    'Requests being worked on.',
    ({ machine }) => machine.door.inside
  ),
  gauge(
    'keymesh_requests_waiting',
    'Requests among them that wait in line, because turns are long.',
    ({ machine }) => machine.door.waiting
  ),
  gauge(
    'keymesh_requests_inside_bytes',
    'Bytes of the requests being worked on.',
    ({ machine }) => machine.door.insideBytes
  ),
  labelled(
    'gauge',
    {
      name: 'keymesh_requests_limit',
      help: 'How many requests of each class may be worked on, by how fast answers leave.',
      labels: ['class']
    },
    ({ machine }) =>
      Object.entries(machine.door.limits).map(([name, value]) => ({ labels: [name], value }))
  ),
  gauge(
    'keymesh_requests_limit_bytes',
    'How many bytes of mutations may be worked on, by how fast answers leave.',
    ({ machine }) => machine.door.bytesLimit
  ),
  gauge(
    'keymesh_gateway_calls_waiting',
    'Calls of HTTP callers and of this process without an answer yet.',
    ({ machine }) => machine.gateway.inFlight
  )
]

const LINKS: readonly Metric<NodeSource>[] = [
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
export const NODE_METRICS: readonly Metric<NodeSource>[] = [
  ...NODE,
  ...CLUSTER_METRICS,
  ...REQUESTS,
  ...GROUP_METRICS,
  ...STORAGE_METRICS,
  ...TRANSACTION_METRICS,
  ...LOCK_METRICS,
  ...WATCH_METRICS,
  ...LINKS
]

function requestEnds({ tallies }: RequestWatch): Sample[] {
  return CALLERS.flatMap((caller) =>
    [...tallies[caller].kinds].flatMap(([kind, { ends }]) =>
      [...ends].map(([code, value]) => ({ labels: [caller, kind, code], value }))
    )
  )
}

function requestTimes({ tallies }: RequestWatch): Sample[] {
  return CALLERS.flatMap((caller) =>
    [...tallies[caller].kinds].map(([kind, { latency }]) => ({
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
): Metric<NodeSource> {
  return labelled(type, { name, help, labels: ['peer'] }, ({ traffic }) =>
    traffic.map((one) => ({ labels: [one.peer || CLIENTS], value: read(one) }))
  )
}
