import { sometimes } from '../platform/code-probe.ts'
import type { ClusterMap, Member } from '../protocol/cluster-map.ts'
import type { StewardChange, Wanted } from '../protocol/cluster-operation.ts'
import { type GroupId, groupOfPartition, type NodeId, SYSTEM_GROUP } from '../protocol/ids.ts'
import { homesOf } from '../state/cluster.ts'
import { type PlannedNode, plan, planSystem } from './planner.ts'

/** What the node that leads the system group knows of the others. Hints: nothing rests on them. */
export interface Outlook {
  readonly map: ClusterMap
  /** On the monotonic clock. */
  readonly now: number
  readonly isLinked: (node: NodeId) => boolean
  /** It has just the members that `map` wants; undefined: nobody leads it, as far as known. */
  readonly isSettled: (group: GroupId) => boolean | undefined
  /** Its replica there is damaged, as the node says itself. */
  readonly isDamaged: (node: NodeId, group: GroupId) => boolean
  /** Its disk has room for more. */
  readonly hasRoom: (node: NodeId) => boolean
}

/** Whoever did not listen for so long cannot say who was silent. */
const DEAF_MS_MAX = 2_000

/** Per group, who should keep it in the end. */
type Target = ReadonlyMap<GroupId, readonly NodeId[]>

/**
 * Decides for the whole cluster where replicas go, as long as this node leads the system group:
 * notices who is gone for good, plans, and begins a few moves at a time (design §4). Each change it
 * asks for is checked again where it is applied.
 */
export class Steward {
  /** Since when each node is silent; of those who are not linked. */
  readonly #silentSince = new Map<NodeId, number>()
  #listenedAt = 0
  #target: { readonly of: string; readonly groups: Target } | undefined
  /** Of each group that was moved from here last, to whom it is new. */
  readonly #newcomers = new Map<GroupId, readonly NodeId[]>()

  /** This node leads the system group no more: what it saw may be long ago when it does again. */
  rest(): void {
    this.#silentSince.clear()
    this.#newcomers.clear()
    this.#target = undefined
  }

  /** The next change to ask for, if any. Call it about once a second. */
  decide(outlook: Outlook): StewardChange | undefined {
    return this.#giveUp(outlook) ?? strikeOff(outlook) ?? renew(outlook) ?? this.#move(outlook)
  }

  /** Call it a few times a second. */
  listen({ map, now, isLinked }: Pick<Outlook, 'map' | 'now' | 'isLinked'>): void {
    if (now - this.#listenedAt > DEAF_MS_MAX) this.#silentSince.clear()
    this.#listenedAt = now
    for (const { id } of map.nodes) {
      if (isLinked(id)) this.#silentSince.delete(id)
      else if (!this.#silentSince.has(id)) this.#silentSince.set(id, now)
    }
  }

  /**
   * Only where somebody else can take its replicas: with fewer nodes than that it may come back.
   */
  #giveUp({ map, now }: Outlook): StewardChange | undefined {
    const { replaceAfterMs, replicas } = map.settings
    const homes = homesOf(map.nodes)
    if (homes.length <= replicas) return undefined
    const gone = homes.find(({ id }) => {
      return now - (this.#silentSince.get(id) ?? now) >= replaceAfterMs
    })
    if (gone === undefined) return undefined
    sometimes('control: a node is gone for too long')
    return { type: 'give-up', epoch: map.epoch, node: gone.id }
  }

  /** Groups whose turn to move has not come, and who should keep them then. */
  waiting(map: ClusterMap): readonly Wanted[] {
    const target = this.#targetOf(map)
    return map.placements.flatMap(({ group, members }) => {
      const nodes = target.get(group)
      return nodes === undefined || areKeepers(members, nodes) ? [] : [{ group, nodes }]
    })
  }

  #move({ map, isSettled, hasRoom, isLinked }: Outlook): StewardChange | undefined {
    const target = this.#targetOf(map)
    const wanted: Wanted[] = []
    const homes = new Set(homesOf(map.nodes).map(({ id }) => id))
    let room = map.settings.movesMax
    for (const { group, members } of map.placements) {
      // One that waits for somebody who is silent, or for room, takes nothing from others.
      const hasAllRoom = this.#newcomers.get(group)?.every(hasRoom) ?? true
      const goesOn = hasAllRoom && members.every(({ node }) => isLinked(node))
      if (isSettled(group) === false && goesOn) room--
    }
    for (const { group, members } of map.placements) {
      const nodes = target.get(group)
      if (room <= 0) break
      const settled = isSettled(group)
      // A group without a leader may not even have begun: its first members must not go.
      if (nodes === undefined || settled === undefined) continue
      // A move ends before the next one begins, unless it leads to a node that is given up.
      if (!settled && members.every(({ node }) => homes.has(node))) continue
      if (areKeepers(members, nodes)) continue
      const isNew = (id: NodeId): boolean => !members.some(({ node }) => node === id)
      // Who is silent now would keep the group waiting: he is back soon, or given up.
      if (!nodes.every((id) => !isNew(id) || (hasRoom(id) && isLinked(id)))) continue
      wanted.push({ group, nodes })
      this.#newcomers.set(group, nodes.filter(isNew))
      room--
    }
    return wanted.length === 0 ? undefined : { type: 'place', epoch: map.epoch, wanted }
  }

  /** Planned anew when nodes or settings change: half-way a plan must not become another. */
  #targetOf(map: ClusterMap): Target {
    const homes = homesOf(map.nodes)
    const of = JSON.stringify([map.settings.replicas, homes.map(({ id, zone }) => [id, zone])])
    if (this.#target?.of === of) return this.#target.groups
    const groups = homes.length === 0 ? new Map() : targetOf(map, homes)
    this.#target = { of, groups }
    return groups
  }
}

/** Whether these nodes are named already, in this order. */
function areKeepers(members: readonly Member[], nodes: readonly NodeId[]): boolean {
  return nodes.length === members.length && nodes.every((id, i) => id === members[i]?.node)
}

/** Where everything should be if `homes` were the nodes that keep replicas. */
export function targetOf(map: ClusterMap, homes: readonly PlannedNode[]): Target {
  const { settings, placements } = map
  const now = new Map(placements.map(({ group, members }) => [group, members.map((m) => m.node)]))
  const current = Array.from({ length: settings.partitions }, (_, partition) => {
    return now.get(groupOfPartition(partition)) ?? []
  })
  const { desired } = plan({ nodes: homes, settings, current })
  const target = new Map(desired.map((nodes, partition) => [groupOfPartition(partition), nodes]))
  target.set(SYSTEM_GROUP, planSystem(homes, now.get(SYSTEM_GROUP) ?? []))
  return target
}

/** Where somebody leads there is a state to copy; a damaged replica never does. */
function renew({ map, isSettled, isDamaged }: Outlook): StewardChange | undefined {
  for (const { group, members } of map.placements) {
    const damaged = members.find(({ node }) => isDamaged(node, group))
    if (damaged === undefined || isSettled(group) !== true) continue
    sometimes('control: a damaged replica is made anew')
    return { type: 'renew', epoch: map.epoch, node: damaged.node, group }
  }
  return undefined
}

/**
 * Nobody talks to a node that was removed: so each group must have said that it does without, as
 * one that moves, or that nobody leads, may have it as a voter yet.
 */
function strikeOff({ map, isSettled }: Outlook): StewardChange | undefined {
  const { epoch, nodes, placements } = map
  const leaving = nodes.filter(({ state }) => state === 'removing')
  if (leaving.length === 0 || !placements.every(({ group }) => isSettled(group))) return undefined
  const needed = new Set(placements.flatMap(({ members }) => members.map(({ node }) => node)))
  const gone = leaving.find(({ id }) => !needed.has(id))
  return gone === undefined ? undefined : { type: 'strike-off', epoch, node: gone.id }
}
