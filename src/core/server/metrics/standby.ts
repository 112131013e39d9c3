import { gauge, labelled, type Metric } from '../../../base/platform/metrics.ts'
import type { StandbyStatus } from '../../../base/protocol/inspection/api.ts'
import { standbyOf } from '../../placement/status/standby-status.ts'
import type { MetricsSource } from './replicas.ts'

function statusOf({ server }: MetricsSource): StandbyStatus | undefined {
  const view = server.view()
  return view && standbyOf(view)
}

export const STANDBY_METRICS: readonly Metric<MetricsSource>[] = [
  labelled.gauge(
    'keymesh_standby_info',
    'Is 1 while the cluster is a standby, and absent otherwise.',
    ['source', 'phase'],
    (node) => {
      const standby = statusOf(node)
      return standby ? [{ labels: [standby.source ?? '', standby.phase], value: 1 }] : []
    }
  ),
  gauge(
    'keymesh_standby_lag_seconds',
    'Age of the last whole moment that a standby has copied; absent if it has none.',
    (node) => {
      const lagMs = statusOf(node)?.lagMs
      return lagMs === undefined ? undefined : lagMs / 1_000
    }
  ),
  gauge(
    'keymesh_standby_incomplete',
    'Whether the cluster is a standby with an unfinished copy (1), or not (0).',
    (node) => Number(statusOf(node)?.incomplete ?? false)
  )
]
