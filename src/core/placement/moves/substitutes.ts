import { Tally } from '../../../base/platform/tally.ts'
import { logOf } from '../../../base/protocol/cluster/log-placement.ts'
import type { ClusterMap, Placement } from '../../../base/protocol/cluster/map.ts'
import { type LogId, type NodeId, SYSTEM_GROUP } from '../../../base/protocol/ids.ts'
import { BACKOFF_MS_MAX } from '../../../base/protocol/timing.ts'
import { candidateNodes } from '../../state/cluster-map/cluster.ts'
import type { ClusterHealth } from '../cluster-health.ts'
import type { PlannedNode } from '../consistent-hashing/balancing.ts'
import { keyOf } from '../consistent-hashing/layout.ts'
import { machineOf, zoneOf } from '../consistent-hashing/planner.ts'
import { layoutOf, type Target } from '../target.ts'
import { CopyRoom } from './copy-room.ts'

/**
 * A disk that a copy has made low seems usable again once it has deleted that copy. It is avoided
 * for a time that doubles with each such copy, from this one.
 */
const AVOID_MS_MIN = 30_000

/**
 * Chooses other nodes for the moves whose own cannot take a replica. For a move that only evens out
 * the load, that is the present node. The planned target stays as it is, so the replicas move on
 * when its nodes have recovered.
 */
export class Substitutes {
  /** The nodes that lack disk space, or have been unreachable for a while. */
  unusable: ReadonlySet<NodeId> = new Set()
  readonly room = new CopyRoom()
  #dead: ReadonlySet<NodeId> = new Set()
  /** The voters of the logs that are moving. */
  readonly #voters = new Map<LogId, readonly NodeId[]>()
  /** The nodes on which the current move of each log has failed. */
  readonly #failed = new Map<LogId, ReadonlySet<NodeId>>()
  /** The nodes that have run out of space during a copy. */
  readonly #overfilled = new Map<NodeId, { readonly until: number; readonly avoidMs: number }>()
  #applied:
    | { readonly map: ClusterMap; readonly planned: Target; readonly target: Target }
    | undefined

  observe(health: ClusterHealth, isDead: (node: NodeId) => boolean): void {
    const { map, now, hasDiskSpace, isSettled, votersInMove } = health
    const nodes = candidateNodes(map.nodes).map(({ id }) => id)
    this.#dead = new Set(nodes.filter(isDead))
    const wasUnusable = this.unusable
    this.unusable = new Set(
      nodes.filter((node) => isDead(node) || !hasDiskSpace(node) || this.wasOverfilled(node, now))
    )
    this.room.observe(health)
    this.#applied = undefined
    this.#voters.clear()
    for (const placement of map.placements) {
      const { group, log } = placement
      if (log !== undefined || isSettled(group)) this.#failed.delete(group)
      const voters = log === undefined ? votersInMove(group) : undefined
      if (voters === undefined) continue
      this.#voters.set(group, voters)
      const stalled = this.stalledOn(placement)
      if (stalled.length > 0)
        this.#failed.set(group, new Set([...(this.#failed.get(group) ?? []), ...stalled]))
      for (const node of stalled)
        if (!wasUnusable.has(node) && !hasDiskSpace(node)) this.#onOverfilled(node, now)
    }
  }

  /** Whether the node is still avoided because a copy did not fit. */
  wasOverfilled(node: NodeId, now: number): boolean {
    return now < (this.#overfilled.get(node)?.until ?? now)
  }

  #onOverfilled(node: NodeId, now: number): void {
    if (this.wasOverfilled(node, now)) return
    const last = this.#overfilled.get(node)
    const avoidMs = last === undefined ? AVOID_MS_MIN : Math.min(BACKOFF_MS_MAX, 2 * last.avoidMs)
    this.#overfilled.set(node, { until: now + avoidMs, avoidMs })
  }

  /** The unusable nodes for which the running move of a log waits. */
  stalledOn({ group, members }: Placement): readonly NodeId[] {
    const voters = this.#voters.get(group)
    if (voters === undefined) return []
    return members.flatMap(({ node }) =>
      this.unusable.has(node) && !voters.includes(node) ? node : []
    )
  }

  /** Returns `planned` itself if no move gets another node. */
  applyTo(map: ClusterMap, planned: Target): Target {
    if (this.#applied?.map !== map || this.#applied.planned !== planned)
      this.#applied = { map, planned, target: this.#substituteAll(map, planned) }
    return this.#applied.target
  }

  /**
   * If several members must leave and only some have a usable successor, the others stay for now.
   * Otherwise returns `nodes`.
   */
  partialMove(
    { map, isWorking }: ClusterHealth,
    placement: Placement,
    nodes: readonly NodeId[]
  ): readonly NodeId[] {
    const members = placement.members.map(({ node }) => node)
    const bytes = this.room.bytesOfLog(placement.group)
    const blocked = nodes.filter(
      (node) => !members.includes(node) && (this.unusable.has(node) || !this.room.fits(node, bytes))
    )
    if (blocked.length === 0) return nodes
    const candidates = candidateNodes(map.nodes)
    const leaving = map.nodes
      .filter((node) => members.includes(node.id) && !candidates.includes(node))
      .sort((a, b) => Number(isWorking(b.id)) - Number(isWorking(a.id)))
    if (leaving.length <= blocked.length) return nodes
    // The preferred leader comes first, and should be a node that stays.
    const usable = nodes.filter((node) => !blocked.includes(node))
    return replaceNodes(map, [...usable, ...blocked], (node) => blocked.includes(node), leaving)
  }

  #substituteAll(map: ClusterMap, planned: Target): Target {
    // The number of partitions that each node is to hold.
    const loads = new Tally()
    for (const node of layoutOf(map, planned).flat()) loads.add(node, 1)
    let target: Map<LogId, readonly NodeId[]> | undefined
    // Partitions that move together get the same nodes, so that their log need not split further.
    const moves = Map.groupBy(
      map.placements,
      (one) => `${logOf(one)} ${keyOf(planned.get(one.group) ?? [])}`
    )
    for (const placements of moves.values()) {
      const first = placements[0] as Placement
      const wanted = planned.get(first.group) ?? []
      const nodes = this.#substitute(map, placements, wanted, loads)
      if (nodes === wanted) continue
      for (const node of wanted) loads.add(node, -placements.length)
      for (const node of nodes) loads.add(node, placements.length)
      target ??= new Map(planned)
      for (const { group } of placements) target.set(group, nodes)
    }
    return target ?? planned
  }

  /** Prefers a node that has the data already, and then the one with the least load. */
  #substitute(
    map: ClusterMap,
    placements: readonly Placement[],
    wanted: readonly NodeId[],
    loads: Tally
  ): readonly NodeId[] {
    const placement = placements[0] as Placement
    const log = logOf(placement)
    const members = placement.members.map(({ node }) => node)
    const voters = this.#voters.get(log) ?? members
    const bytes = this.room.bytesOf(placements.map(({ group }) => group))
    const isAvoided = (node: NodeId): boolean =>
      !voters.includes(node) &&
      (this.unusable.has(node) ||
        this.#failed.get(log)?.has(node) === true ||
        !(members.includes(node) || this.room.fits(node, bytes)))
    if (!wanted.some(isAvoided)) return wanted
    const costOf = ({ id, weight = 1 }: PlannedNode): number => {
      if (members.includes(id) || voters.includes(id)) return this.unusable.has(id) ? -1 : -2
      return loads.of(id) / weight
    }
    const candidates = candidateNodes(map.nodes).toSorted((a, b) => costOf(a) - costOf(b))
    const best = replaceNodes(map, wanted, isAvoided, candidates)
    // A low disk has room for the system group, so it is better than a dead node.
    const isDead = (node: NodeId): boolean => isAvoided(node) && this.#dead.has(node)
    const nodes = log === SYSTEM_GROUP ? replaceNodes(map, best, isDead, candidates) : best
    // A partition that stays keeps its preferred leader.
    return keyOf(nodes) === keyOf(members) ? members : nodes
  }
}

/** Replaces each avoided node with the first suitable one of `substitutes`, if there is one. */
function replaceNodes(
  map: ClusterMap,
  nodes: readonly NodeId[],
  isAvoided: (node: NodeId) => boolean,
  substitutes: readonly PlannedNode[]
): readonly NodeId[] {
  const chosen: PlannedNode[] = nodes.flatMap(
    (node) => map.nodes.find(({ id }) => id === node) ?? []
  )
  for (const [i, node] of chosen.entries()) {
    if (!isAvoided(node.id)) continue
    const others = chosen.toSpliced(i, 1)
    const isSuitable = (one: PlannedNode): boolean =>
      !isAvoided(one.id) &&
      !others.some(({ id }) => id === one.id) &&
      spreadsAsWell(one, node, others)
    chosen[i] = substitutes.find(isSuitable) ?? node
  }
  return chosen.map(({ id }) => id)
}

/** Waiting is better than putting another replica into a zone or onto a machine. */
function spreadsAsWell(
  substitute: PlannedNode,
  planned: PlannedNode,
  others: readonly PlannedNode[]
): boolean {
  return [zoneOf, machineOf].every((domainOf) => {
    const neighboursOf = (node: PlannedNode): number =>
      others.filter((other) => domainOf(other) === domainOf(node)).length
    return neighboursOf(substitute) <= neighboursOf(planned)
  })
}
