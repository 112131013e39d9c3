import { counter, gauge, labelled, type Metric, samplesOf } from '../../../base/platform/metrics.ts'
import type { MetricsSource } from './replicas.ts'

export const INPUT_METRICS: readonly Metric<MetricsSource>[] = [
  gauge(
    'keymesh_input_bytes',
    'Bytes that the node has reserved for large requests that are incomplete or unanswered.',
    ({ server }) => server.input.usedBytes
  ),
  gauge(
    'keymesh_input_limit_bytes',
    'The size of the input budget.',
    ({ server }) => server.input.bytesMax
  ),
  gauge(
    'keymesh_input_waiting_connections',
    'Connections with a request that waits for the input budget.',
    ({ server }) => server.input.waitingConnections
  ),
  counter(
    'keymesh_input_waits_total',
    'Requests and file chunks that had to wait for the input budget.',
    ({ server }) => server.input.waits
  ),
  labelled.counter(
    'keymesh_input_rejected_requests_total',
    'Requests that did not fit in the input budget and could not wait.',
    ['interface'],
    ({ server }) => samplesOf(server.input.rejected)
  ),
  labelled.counter(
    'keymesh_input_closed_connections_total',
    'Connections closed because they stalled while the input budget was exhausted.',
    ['interface'],
    ({ server }) => samplesOf(server.input.closed)
  )
]
