import { unreachable } from '../../../base/platform/assert.ts'
import type {
  ClusterEvents,
  EventDetails,
  NodeStatus
} from '../../../base/protocol/inspection/api.ts'
import type { RecordedEvent } from '../../../core/server/recording/events.ts'
import type { NodeReports, Survey } from './survey.ts'

const STATES: Readonly<Record<NodeStatus['state'], string>> = {
  joining: 'is joining',
  up: 'is in service',
  draining: 'is being drained',
  removing: 'is being removed',
  down: 'was marked as down, and its replicas are being replaced',
  removed: 'was removed'
}
const DISKS = {
  ok: 'has enough disk space again',
  low: 'is low on disk space',
  full: 'has a full disk'
}

/** All nodes see about the same events, so they are read from the node that has run the longest. */
export async function readEvents(
  survey: Survey,
  stats: NodeReports<'stats'>,
  limit: number
): Promise<ClusterEvents> {
  const { deps } = survey
  const starts = Array.from(stats.reports, ([node, { startedAt: time, release }]) => {
    return { type: 'node-started', node, release, time } as const
  }).sort((a, b) => a.time - b.time)
  const recorded = await survey.node(starts[0]?.node ?? deps.self, 'events', { limit })
  const all: RecordedEvent[] = [...(recorded ?? deps.events.events.latest(limit)), ...starts]
  const events = all
    .sort((a, b) => b.time - a.time)
    .slice(0, limit)
    .map((event) => ({ ...event, time: deps.date(event.time), message: describe(event) }))
  return { time: deps.date(), unreachable: stats.unreachable, events }
}

function describe(event: EventDetails): string {
  switch (event.type) {
    case 'node-started':
      return `Node ${event.node} started with version ${event.release}`
    case 'node-joined':
      return `Node ${event.node} joined the cluster`
    case 'node-unreachable':
      return `Node ${event.node} became unreachable`
    case 'node-reachable':
      return `Node ${event.node} is reachable again`
    case 'node-state':
      return `Node ${event.node} ${STATES[event.state]}`
    case 'node-disk':
      return `Node ${event.node} ${DISKS[event.disk]}`
    case 'setting':
      return `The setting ${event.name} changed from ${event.from} to ${event.to}`
    case 'placement':
      return `The placement changed to ${event.name}`
    case 'leaders-changed':
      return `${subjectOf(event)} got a new leader`
    case 'leaders-lost':
      return `${subjectOf(event)} lost ${event.count === 1 ? 'its' : 'their'} leader`
    case 'moves-started':
      return `${subjectOf(event)} began to move`
    default:
      return unreachable(event)
  }
}

const subjectOf = ({ count, partitions }: Extract<EventDetails, { count: number }>): string =>
  count === 1 ? `Partition ${partitions[0]}` : `${count} partitions`
