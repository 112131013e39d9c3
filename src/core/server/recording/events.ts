import type { ClusterMap } from '../../../base/protocol/cluster/map.ts'
import type { ClusterView } from '../../../base/protocol/cluster/view.ts'
import {
  type GroupId,
  type NodeId,
  partitionOfGroup,
  SYSTEM_GROUP
} from '../../../base/protocol/ids.ts'
import type { EventDetails } from '../../../base/protocol/inspection/api.ts'
import { settingOf, settingsOf } from '../../../base/protocol/settings/values.ts'
import { RecentItems } from './recent-items.ts'

export const EVENTS_MAX = 500
const LISTED_PARTITIONS_MAX = 8

export type RecordedEvent = EventDetails & { readonly time: number }

/** Finds events by comparing each view of the cluster with the one before. */
export class EventLog {
  readonly events = new RecentItems<RecordedEvent>(EVENTS_MAX)
  /** For each unreachable node, the time since which it has had no link to this node. */
  readonly downSince = new Map<NodeId, number>()
  /** Grows whenever the status of the cluster may have changed. */
  version = 0
  #view: ClusterView | undefined
  #summary = ''
  /** These two sets keep a node's first link and a group's first leader from counting as events. */
  readonly #everLinked = new Set<NodeId>()
  readonly #everLed = new Set<GroupId>()
  /** The groups that lost their leader in the last view. A handover looks the same at first. */
  #justLost: GroupId[] = []

  observe(view: ClusterView, isLinked: (node: NodeId) => boolean, time: number): void {
    const before = this.#view ?? { ...view, leaders: [] }
    this.#view = view
    const found = [
      ...nodeEvents(before, view),
      ...(before.map === view.map ? [] : mapEvents(before.map, view.map)),
      ...this.#linkEvents(view.map, isLinked, time),
      ...this.#leaderEvents(before, view)
    ]
    for (const event of found) this.events.add({ ...event, time })
    const { map, unreachable, moving, waiting, reports } = view
    // Sync times vary all the time, and are no part of the status.
    const problems = Array.from(reports?.values() ?? [], ({ syncTime: _, ...rest }) => rest)
    const summary = JSON.stringify([map.epoch, moving.length, waiting, unreachable, problems])
    if (found.length > 0 || moving.length > 0 || summary !== this.#summary) this.version++
    this.#summary = summary
  }

  *#linkEvents(
    map: ClusterMap,
    isLinked: (node: NodeId) => boolean,
    time: number
  ): Iterable<EventDetails> {
    for (const { id: node, state } of map.nodes) {
      const isKnown = this.#everLinked.has(node)
      if (state === 'removed') this.downSince.delete(node)
      else if (isLinked(node)) {
        this.#everLinked.add(node)
        if (this.downSince.delete(node) && isKnown) yield { type: 'node-reachable', node }
      } else if (!this.downSince.has(node)) {
        this.downSince.set(node, time)
        if (isKnown) yield { type: 'node-unreachable', node }
      }
    }
  }

  #leaderEvents(before: ClusterView, { leaders }: ClusterView): readonly EventDetails[] {
    const changed: GroupId[] = []
    const lost = this.#justLost.filter((group) => leaders[group] === '')
    this.#justLost = []
    for (let group = 0; group < leaders.length; group++) {
      if (leaders[group] === (before.leaders[group] ?? '')) continue
      this.version++
      if (leaders[group] === '') this.#justLost.push(group)
      else if (this.#everLed.has(group)) changed.push(group)
      else this.#everLed.add(group)
    }
    return [...groupEvent('leaders-lost', lost), ...groupEvent('leaders-changed', changed)]
  }
}

function* nodeEvents(before: ClusterView, after: ClusterView): Iterable<EventDetails> {
  const states = new Map(before.map.nodes.map(({ id, state }) => [id, state]))
  for (const { id: node, state } of after.map.nodes) {
    if (!states.has(node)) yield { type: 'node-joined', node }
    else if (states.get(node) !== state) yield { type: 'node-state', node, state }
    const disk = diskOf(after, node)
    if (disk !== diskOf(before, node)) yield { type: 'node-disk', node, disk }
  }
}

const diskOf = ({ full, low }: ClusterView, node: NodeId) =>
  full.includes(node) ? 'full' : low.includes(node) ? 'low' : 'ok'

const placementNameOf = (map: ClusterMap) =>
  map.settings.spares ? 'sets with spares' : settingOf(map, 'placement')

function* mapEvents(before: ClusterMap, after: ClusterMap): Iterable<EventDetails> {
  const previous: Record<string, unknown> = {
    ...settingsOf(before),
    ...before.settings,
    clusterVersion: before.clusterVersion
  }
  const { settings, clusterVersion } = after
  for (const [name, to] of Object.entries({ ...settings, clusterVersion })) {
    const from = previous[name]
    if (typeof to === 'number' && from !== to)
      yield { type: 'setting', name, from: Number(from), to }
  }
  const name = placementNameOf(after)
  if (name !== placementNameOf(before)) yield { type: 'placement', name }
  const moved = after.placements.filter(({ members }) =>
    members.some(({ replica }) => replica >= before.nextReplica)
  )
  yield* groupEvent(
    'moves-started',
    moved.map(({ group }) => group)
  )
}

function groupEvent(
  type: Extract<EventDetails, { readonly count: number }>['type'],
  groups: readonly GroupId[]
): readonly EventDetails[] {
  const all = groups.filter((group) => group !== SYSTEM_GROUP).map(partitionOfGroup)
  const partitions = all.slice(0, LISTED_PARTITIONS_MAX)
  return all.length === 0 ? [] : [{ type, count: all.length, partitions }]
}
