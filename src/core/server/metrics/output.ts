import { counter, gauge, labelled, type Metric, samplesOf } from '../../../base/platform/metrics.ts'
import type { MetricsSource } from './replicas.ts'

export const OUTPUT_METRICS: readonly Metric<MetricsSource>[] = [
  gauge(
    'keymesh_output_bytes',
    'Bytes that the node holds or has reserved for the readers on all its connections.',
    ({ server }) => server.output.usedBytes
  ),
  gauge(
    'keymesh_output_limit_bytes',
    'The size of the output budget.',
    ({ server }) => server.output.bytesMax
  ),
  gauge(
    'keymesh_output_waiting_connections',
    'Connections with a reply that waits for the output budget.',
    ({ server }) => server.output.waitingConnections
  ),
  counter(
    'keymesh_output_waits_total',
    'Replies that had to wait for the output budget.',
    ({ server }) => server.output.waits
  ),
  labelled.counter(
    'keymesh_output_closed_connections_total',
    'Connections closed because they read nothing while the output budget was exhausted.',
    ['interface'],
    ({ server }) => samplesOf(server.output.closed)
  )
]
