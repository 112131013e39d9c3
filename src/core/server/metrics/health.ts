import { counter, gauge, labelled, type Metric } from '../../../base/platform/metrics.ts'
import { DELAYED_WORK, isBlocked } from '../../../base/protocol/health/delays.ts'
import { clusterStatus } from '../../placement/status/cluster-status.ts'
import { Majorities } from '../../placement/status/majorities.ts'
import { loadTotals } from '../health/recent-load.ts'
import type { MetricsSource } from './replicas.ts'

const HEALTH_VALUES = { healthy: 0, degraded: 1, unavailable: 2 } as const

export const HEALTH_METRICS: readonly Metric<MetricsSource>[] = [
  gauge(
    'keymesh_cluster_health',
    'Health of the cluster as this node sees it: 0 healthy, 1 degraded, 2 unavailable.',
    ({ server }) => {
      const view = server.view()
      return view && HEALTH_VALUES[clusterStatus(view).health]
    }
  ),
  gauge(
    'keymesh_groups_lagging',
    'Replicas of this node that are missing, damaged or over 3 s behind their leader.',
    ({ server }) => server.health.report.lagging.length
  ),
  gauge(
    'keymesh_disk_stalled',
    'Whether a sync has been pending for over 2 s or a flush for over 30 s (1), or not (0).',
    ({ server }) => Number(server.health.isStalled)
  ),
  gauge(
    'keymesh_disk_slow',
    'Whether the disk is much slower than those of its peers (1), or not (0).',
    ({ server }) => Number(server.health.hasSlowDisk(server.deps.transport.self))
  ),
  gauge(
    'keymesh_packet_loss',
    'Whether the network of this node loses packets (1), or not (0).',
    ({ server }) => Number(server.packetLoss.affects(server.deps.transport.self))
  ),
  gauge(
    'keymesh_tables_full',
    'Shared tables, such as sessions or locks, that were full for some caller in the last minute.',
    ({ server }) => server.shares.fullTables.length
  ),
  gauge('keymesh_zones_critical', 'Zones whose loss would stop some Raft group.', ({ server }) => {
    const view = server.view()
    return view && new Majorities(view).groupsByCriticalZone().size
  }),
  labelled.gauge(
    'keymesh_changes_blocked',
    'Blocked work. Each node counts its repairs, and the system group leader the rest.',
    ['work'],
    ({ server }) => {
      const blocked = server.health.delays?.filter(isBlocked) ?? []
      return DELAYED_WORK.map((work) => ({
        labels: [work],
        value: blocked.reduce((sum, delay) => sum + (delay.work === work ? delay.count : 0), 0)
      }))
    }
  ),
  gauge(
    'keymesh_last_backup_timestamp_seconds',
    'Time of the last backup of all keys, or 0 if there is none.',
    ({ server }) => {
      const { map } = server.membership
      if (map === undefined) return undefined
      const { lastBackupAt = 0 } = map
      return lastBackupAt === 0 ? 0 : (lastBackupAt + server.calendar.offsetMs) / 1_000
    }
  ),
  gauge(
    'keymesh_cluster_time_offset_seconds',
    'How far the wall clocks of a majority are ahead of cluster time; 0 unless they were set.',
    ({ server }) => server.membership.map && server.calendar.offsetMs / 1_000
  ),
  gauge(
    'keymesh_cluster_time_unrecorded_seconds',
    'The part of that offset that the cluster has not recorded. Unless it is 0, dates are refused.',
    ({ server: { calendar } }) => (calendar.offsetMs - calendar.recordedOffsetMs) / 1_000
  ),
  gauge(
    'keymesh_nodes_relayed',
    'Nodes that this node reaches only through another node.',
    ({ server }) => server.detector.relayedNodes.length
  ),
  counter(
    'keymesh_busy_seconds_total',
    'Time in which the main thread was not waiting for events.',
    ({ server }) => loadTotals(server).busy
  ),
  counter(
    'keymesh_requests_served_total',
    'Reads, writes and transactions that this node served, without rejected and internal requests.',
    ({ server }) => loadTotals(server).requests
  )
]
