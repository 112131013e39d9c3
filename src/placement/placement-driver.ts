import { probe } from '../platform/code-probe.ts'
import type { ClusterMap, Member } from '../protocol/cluster-map.ts'
import type { PlacementChange, PlacementTarget } from '../protocol/cluster-operation.ts'
import { type GroupId, groupOfPartition, type NodeId, SYSTEM_GROUP } from '../protocol/ids.ts'
import { candidateNodes } from '../state/cluster.ts'
import { type PlannedNode, plan, planSystem } from './planner.ts'

/** What the node that leads the system group knows of the others. Hints: nothing rests on them. */
export interface ClusterHealth {
  readonly map: ClusterMap
  /** On the monotonic clock. */
  readonly now: number
  readonly isLinked: (node: NodeId) => boolean
  /** It has just the members that `map` wants; undefined: nobody leads it, as far as known. */
  readonly isSettled: (group: GroupId) => boolean | undefined
  /** Its replica there is damaged, as the node says itself. */
  readonly isDamaged: (node: NodeId, group: GroupId) => boolean
  /** Its disk has room for more. */
  readonly hasDiskSpace: (node: NodeId) => boolean
}

/** Whoever did not listen for so long cannot say who was silent. */
const OBSERVATION_GAP_MS_MAX = 2_000

/** Per group, who should keep it in the end. */
type Target = ReadonlyMap<GroupId, readonly NodeId[]>

/**
 * Decides for the whole cluster where replicas go, as long as this node leads the system group:
 * notices who is gone for good, plans, and begins a few moves at a time (design §4). Each change it
 * asks for is checked again where it is applied.
 */
export class PlacementDriver {
  /** Since when each node is silent; of those who are not linked. */
  readonly #unreachableSince = new Map<NodeId, number>()
  #observedAt = 0
  #target: { readonly cacheKey: string; readonly groups: Target } | undefined
  /** Of each group that was moved from here last, to whom it is new. */
  readonly #addedNodes = new Map<GroupId, readonly NodeId[]>()

  /** This node leads the system group no more: what it saw may be long ago when it does again. */
  reset(): void {
    this.#unreachableSince.clear()
    this.#addedNodes.clear()
    this.#target = undefined
  }

  /** The next change to ask for, if any. Call it about once a second. */
  decide(health: ClusterHealth): PlacementChange | undefined {
    return (
      this.#declareDead(health) ??
      finishRemoval(health) ??
      replaceDamaged(health) ??
      this.#startMoves(health)
    )
  }

  /** Call it a few times a second. */
  observeLinks({ map, now, isLinked }: Pick<ClusterHealth, 'map' | 'now' | 'isLinked'>): void {
    if (now - this.#observedAt > OBSERVATION_GAP_MS_MAX) this.#unreachableSince.clear()
    this.#observedAt = now
    for (const { id } of map.nodes) {
      if (isLinked(id)) this.#unreachableSince.delete(id)
      else if (!this.#unreachableSince.has(id)) this.#unreachableSince.set(id, now)
    }
  }

  /**
   * Only where somebody else can take its replicas: with fewer nodes than that it may come back.
   */
  #declareDead({ map, now }: ClusterHealth): PlacementChange | undefined {
    const { replaceAfterMs, replicas } = map.settings
    const candidates = candidateNodes(map.nodes)
    if (candidates.length <= replicas) return undefined
    const dead = candidates.find(({ id }) => {
      return now - (this.#unreachableSince.get(id) ?? now) >= replaceAfterMs
    })
    if (dead === undefined) return undefined
    probe('control: a node is gone for too long')
    return { type: 'mark-down', epoch: map.epoch, node: dead.id }
  }

  /** Groups whose turn to move has not come, and who should keep them then. */
  pendingMoves(map: ClusterMap): readonly PlacementTarget[] {
    const target = this.#targetOf(map)
    return map.placements.flatMap(({ group, members }) => {
      const nodes = target.get(group)
      return nodes === undefined || hasSameNodes(members, nodes) ? [] : [{ group, nodes }]
    })
  }

  #startMoves({
    map,
    isSettled,
    hasDiskSpace,
    isLinked
  }: ClusterHealth): PlacementChange | undefined {
    const target = this.#targetOf(map)
    const moves: PlacementTarget[] = []
    const candidates = new Set(candidateNodes(map.nodes).map(({ id }) => id))
    let freeSlots = map.settings.movesMax
    for (const { group, members } of map.placements) {
      // One that waits for somebody who is silent, or for room, takes nothing from others.
      const haveDiskSpace = this.#addedNodes.get(group)?.every(hasDiskSpace) ?? true
      const canProgress = haveDiskSpace && members.every(({ node }) => isLinked(node))
      if (isSettled(group) === false && canProgress) freeSlots--
    }
    for (const { group, members } of map.placements) {
      const nodes = target.get(group)
      if (freeSlots <= 0) break
      const settled = isSettled(group)
      // A group without a leader may not even have begun: its first members must not go.
      if (nodes === undefined || settled === undefined) continue
      // A move ends before the next one begins, unless it leads to a node that is given up.
      if (!settled && members.every(({ node }) => candidates.has(node))) continue
      if (hasSameNodes(members, nodes)) continue
      const isNew = (id: NodeId): boolean => !members.some(({ node }) => node === id)
      // Who is silent now would keep the group waiting: he is back soon, or given up.
      if (!nodes.every((id) => !isNew(id) || (hasDiskSpace(id) && isLinked(id)))) continue
      moves.push({ group, nodes })
      this.#addedNodes.set(group, nodes.filter(isNew))
      freeSlots--
    }
    return moves.length === 0 ? undefined : { type: 'place', epoch: map.epoch, targets: moves }
  }

  /** Planned anew when nodes or settings change: half-way a plan must not become another. */
  #targetOf(map: ClusterMap): Target {
    const candidates = candidateNodes(map.nodes)
    const cacheKey = JSON.stringify([
      map.settings.replicas,
      candidates.map(({ id, zone }) => [id, zone])
    ])
    if (this.#target?.cacheKey === cacheKey) return this.#target.groups
    const groups = candidates.length === 0 ? new Map() : targetOf(map, candidates)
    this.#target = { cacheKey, groups }
    return groups
  }
}

/** Whether these nodes are named already, in this order. */
function hasSameNodes(members: readonly Member[], nodes: readonly NodeId[]): boolean {
  return nodes.length === members.length && nodes.every((id, i) => id === members[i]?.node)
}

/** Where everything should be if `homes` were the nodes that keep replicas. */
export function targetOf(map: ClusterMap, candidates: readonly PlannedNode[]): Target {
  const { settings, placements } = map
  const now = new Map(placements.map(({ group, members }) => [group, members.map((m) => m.node)]))
  const current = Array.from({ length: settings.partitions }, (_, partition) => {
    return now.get(groupOfPartition(partition)) ?? []
  })
  const { desired } = plan({ nodes: candidates, settings, current })
  const target = new Map(desired.map((nodes, partition) => [groupOfPartition(partition), nodes]))
  target.set(SYSTEM_GROUP, planSystem(candidates, now.get(SYSTEM_GROUP) ?? []))
  return target
}

/** Where somebody leads there is a state to copy; a damaged replica never does. */
function replaceDamaged({ map, isSettled, isDamaged }: ClusterHealth): PlacementChange | undefined {
  for (const { group, members } of map.placements) {
    const damaged = members.find(({ node }) => isDamaged(node, group))
    if (damaged === undefined || isSettled(group) !== true) continue
    probe('control: a damaged replica is made anew')
    return { type: 'renew', epoch: map.epoch, node: damaged.node, group }
  }
  return undefined
}

/**
 * Nobody talks to a node that was removed: so each group must have said that it does without, as
 * one that moves, or that nobody leads, may have it as a voter yet.
 */
function finishRemoval({ map, isSettled }: ClusterHealth): PlacementChange | undefined {
  const { epoch, nodes, placements } = map
  const removing = nodes.filter(({ state }) => state === 'removing')
  if (removing.length === 0 || !placements.every(({ group }) => isSettled(group))) return undefined
  const needed = new Set(placements.flatMap(({ members }) => members.map(({ node }) => node)))
  const dead = removing.find(({ id }) => !needed.has(id))
  return dead === undefined ? undefined : { type: 'mark-removed', epoch, node: dead.id }
}
