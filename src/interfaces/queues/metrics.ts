import { gauge, labelled, type Metric } from '../../base/platform/metrics.ts'
import type { ListedQueue } from '../../base/protocol/inspection/api.ts'
import type { QueueReport } from '../../base/protocol/queue/jobs.ts'

/** Applications choose the names of queues, so the number of series needs a limit. */
export const MEASURED_QUEUES_MAX = 500

const perQueue = (name: string, help: string, read: (queue: ListedQueue) => number) =>
  labelled.gauge(name, help, ['prefix', 'queue'], ({ queues }: QueueReport) =>
    queues.map((queue) => ({ labels: [queue.prefix, queue.name], value: read(queue) }))
  )

export const QUEUE_METRICS: readonly Metric<QueueReport>[] = [
  gauge(
    'keymesh_queues',
    `Job queues in partitions that this node leads; at most ${MEASURED_QUEUES_MAX} have ` +
      'metrics: an equal share for each namespace, and within it those with the most jobs.',
    ({ total }) => total
  ),
  gauge(
    'keymesh_queue_uncounted_partitions',
    'Partitions that this node leads, and whose queues it has not all counted.',
    ({ missingPartitions }) => missingPartitions
  ),
  perQueue(
    'keymesh_queue_pending_jobs',
    'Jobs that are waiting, delayed or running.',
    ({ pending }) => pending
  ),
  perQueue(
    'keymesh_queue_delayed_jobs',
    'Pending jobs that are not due.',
    ({ delayed }) => delayed
  ),
  perQueue(
    'keymesh_queue_dead_letters',
    'Jobs that have used up their attempts.',
    ({ dead }) => dead
  ),
  perQueue(
    'keymesh_queue_age_seconds',
    'Time since the oldest pending job was first due.',
    ({ ageMs }) => ageMs / 1_000
  )
]
