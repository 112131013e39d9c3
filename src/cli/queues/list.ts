import { setTimeout as sleep } from 'node:timers/promises'
import { sum } from '../../base/platform/sum.ts'
import { realClock } from '../../base/platform/system.ts'
import { formatRoundedDuration } from '../../base/platform/units.ts'
import { utf8 } from '../../base/protocol/bytes.ts'
import type { ClusterView } from '../../base/protocol/cluster/view.ts'
import type { ListedQueue } from '../../base/protocol/inspection/api.ts'
import type { QueueReport } from '../../base/protocol/queue/jobs.ts'
import { listQueues } from '../../base/protocol/queue/selection.ts'
import type { RequestRouter } from '../../client/routing/request-router.ts'
import { fetchReport } from '../../interfaces/inspection/cluster/usage.ts'
import { NODE_QUEUE_REPORT, REPORTED_QUEUES_MAX } from '../../interfaces/queues/node-report.ts'
import { permittedView, withRouter } from '../connection.ts'
import { formatCount } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { type Columns, formatBytes, formatTable } from '../table.ts'

const POLL_MS = 250
/** A node that has just failed must leave time to ask the new leaders of its partitions. */
const ROUNDS_MIN = 4

const COLUMNS: Columns<ListedQueue> = {
  QUEUE: ({ name }) => formatBytes(utf8(name)),
  PREFIX: ({ prefix }) => formatBytes(utf8(prefix)) || '-',
  PENDING: ({ pending }) => pending,
  DELAYED: ({ delayed }) => delayed,
  DEAD: ({ dead }) => dead,
  OLDEST: ({ ageMs }) => (ageMs === 0 ? '-' : formatRoundedDuration(ageMs))
}

export async function list({ connection, signal }: Invocation): Promise<CommandResult> {
  const report = await withRouter(connection, signal, async (router) => {
    const deadline = realClock.monotonic() + connection.timeoutMs
    // A node begins to search for idle queues when it is first asked.
    for (;;) {
      const view = await permittedView(router, connection)
      const latest = await readQueues(router, view, Math.ceil(connection.timeoutMs / ROUNDS_MIN))
      if (latest.missingPartitions === 0 || realClock.monotonic() >= deadline) return latest
      await sleep(POLL_MS)
      signal.throwIfAborted()
    }
  })
  return doneWith(report, formatQueues(report), report.missingPartitions === 0)
}

async function readQueues(
  router: RequestRouter,
  { map, unreachable }: ClusterView,
  timeoutMs: number
): Promise<QueueReport> {
  const nodes = map.nodes.filter(
    ({ id, state }) => state !== 'removed' && !unreachable.includes(id)
  )
  const bodies = await Promise.all(
    nodes.map(({ id }) => fetchReport(router, { kind: 'queues', node: id }, timeoutMs))
  )
  const reports = bodies.flatMap((body) => (body ? NODE_QUEUE_REPORT.decode(body) : []))
  // While its leader changes, a partition is in no report, or in two.
  const groups = reports.flatMap((report) => report.groups)
  const byGroup = Map.groupBy(groups, (group) => group)
  const covered = [...byGroup.values()].filter(({ length }) => length === 1).length
  const uncounted = sum(reports.map(({ missingPartitions }) => missingPartitions))
  return {
    queues: listQueues(
      reports.flatMap(({ queues }) => queues),
      REPORTED_QUEUES_MAX
    ),
    total: sum(reports.map(({ total }) => total)),
    missingPartitions: map.settings.partitions - Math.max(0, covered - uncounted)
  }
}

function formatQueues({ queues, total, missingPartitions }: QueueReport): string {
  const parts = queues.length === 0 ? [] : [formatTable(queues, COLUMNS)]
  if (total > queues.length) parts.push(`${formatCount(total - queues.length, 'queue')} not shown`)
  if (missingPartitions > 0) {
    const missing = formatCount(missingPartitions, 'partition')
    parts.push(`${missing} not fully counted; try again, or use a longer --timeout`)
  }
  return parts.join('\n\n') || 'no queue is in use'
}
