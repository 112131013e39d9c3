import { unreachable } from '../../../base/platform/assert.ts'
import type { NodeId } from '../../../base/protocol/ids.ts'
import type {
  ClusterEvents,
  EventDetails,
  NodeStatus
} from '../../../base/protocol/inspection/api.ts'
import { settingRows } from '../../../base/protocol/settings/table.ts'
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

/** The events that depend on the links of the node that records them. */
const SUBJECTIVE: ReadonlySet<EventDetails['type']> = new Set([
  'node-unreachable',
  'node-reachable',
  'leaders-lost',
  'leaders-changed'
])
/** Nodes notice the same event within this time of each other. */
const SAME_EVENT_MS = 15_000

interface Sighting {
  readonly event: RecordedEvent
  readonly witnesses: [NodeId, ...NodeId[]]
}

/**
 * All nodes learn the changes of the cluster map, so those come from the node that has run the
 * longest. Outages come from all nodes, because a node that was frozen or cut off misses its own.
 */
export async function readEvents(
  survey: Survey,
  stats: NodeReports<'stats'>,
  limit: number
): Promise<ClusterEvents> {
  const { deps } = survey
  const starts = Array.from(stats.reports, ([node, { startedAt: time, release }]) => {
    return { type: 'node-started', node, release, time } as const
  }).sort((a, b) => a.time - b.time)
  const { reports, unreachable } = await survey.allNodes('events', { limit })
  const oldest = starts.find(({ node }) => reports.has(node))?.node ?? deps.self
  const agreed = reports.get(oldest)?.filter(({ type }) => !SUBJECTIVE.has(type)) ?? []
  const seen = sightingsOf(reports).map(({ event, witnesses }) => {
    const others = reports.size - Number('node' in event && reports.has(event.node))
    const source = 2 * witnesses.length > others ? '' : `, as seen from node ${witnesses[0]}`
    return { ...event, message: describe(event) + source }
  })
  const known = [...agreed, ...starts].map((event) => ({ ...event, message: describe(event) }))
  const events = [...seen, ...known]
    .sort((a, b) => b.time - a.time)
    .slice(0, limit)
    .map((event) => ({ ...event, time: deps.date(event.time) }))
  return { time: deps.date(), unreachable, events }
}

/** Merges the records that different nodes have of the same event, and keeps the earliest. */
function sightingsOf(reports: NodeReports<'events'>['reports']): Sighting[] {
  const records = [...reports]
    .flatMap(([witness, events]) => events.map((event) => ({ witness, event })))
    .filter(({ event }) => SUBJECTIVE.has(event.type))
    .sort((a, b) => a.event.time - b.event.time)
  const bySubject = Map.groupBy(records, ({ event }) =>
    'node' in event ? describe(event) : event.type
  )
  return [...bySubject.values()].flatMap((similar) => {
    const sightings: Sighting[] = []
    for (const { witness, event } of similar) {
      const last = sightings.at(-1)
      const isRecent = last !== undefined && event.time - last.event.time <= SAME_EVENT_MS
      if (isRecent && !last.witnesses.includes(witness)) last.witnesses.push(witness)
      else sightings.push({ event, witnesses: [witness] })
    }
    return sightings
  })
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
    case 'setting': {
      const row = settingRows().find(({ field }) => field === event.name)
      const [from, to] = [event.from, event.to].map((value) => row?.type.format(value) ?? value)
      return `The ${row ? `setting ${row.name}` : 'cluster version'} changed from ${from} to ${to}`
    }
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
