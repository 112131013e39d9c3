import { nodesInLeaderZones } from '../../../base/protocol/cluster/log-placement.ts'
import { type ClusterMap, hasPreferences } from '../../../base/protocol/cluster/map.ts'
import type { LogId, NodeId } from '../../../base/protocol/ids.ts'
import { settingOf } from '../../../base/protocol/settings/values.ts'
import { keyOf } from '../consistent-hashing/layout.ts'
import { machinesOf } from '../consistent-hashing/planner.ts'
import { apportion, countPartitions, type Log, logsOf } from '../logs.ts'
import type { Target } from '../target.ts'

/** Logs on the same nodes that have one leader. The others follow the first. */
type Siblings = readonly [Log, ...Log[]]

/**
 * Logs that only their size keeps apart share a leader, which then runs two-phase commit between
 * them without the network. A set has several leaders only if the setting `logs` asks for them.
 */
function siblingsOf(map: ClusterMap, logs: readonly Log[]): readonly Siblings[] {
  const all = apportion(logs, settingOf(map, 'logs')).flatMap(({ own, count }) => {
    const lists = own.slice(0, count).map((log): [Log, ...Log[]] => [log])
    for (const log of own.slice(count))
      lists.reduce((a, b) => (countPartitions(b) < countPartitions(a) ? b : a)).push(log)
    return lists
  })
  return all.sort(([a], [b]) => a.group - b.group)
}

/** For each log that should have the leader of another: that other log. */
export function firstSiblings(map: ClusterMap): ReadonlyMap<LogId, LogId> {
  return new Map(
    siblingsOf(map, logsOf(map)).flatMap(([first, ...others]) =>
      others.map(({ group }) => [group, first.group] as const)
    )
  )
}

/** Otherwise the leaders of the target apply, which knows neither logs nor leader zones. */
export const choosesLeaders = (map: ClusterMap, logs: readonly Log[]): boolean =>
  hasPreferences(map) || siblingsOf(map, logs).some((siblings) => countPartitions(siblings) > 1)

/**
 * A log's preferred leader is in a leader zone, if one of its nodes is. The log keeps that leader,
 * unless another would even out the partitions that the nodes lead per unit of weight, or else
 * those that the machines lead. Each such change lowers a sum of squares, so they come to an end.
 */
export function withSpreadLeaders(
  map: ClusterMap,
  whole: readonly Log[],
  all: readonly Log[],
  target: Target
): Target {
  const inLeaderZones = nodesInLeaderZones(map)
  const loads = new LeaderLoads(map)
  for (const { nodes, partitions } of all) loads.add(nodes[0] as NodeId, partitions.length)
  const wantedBy = ({ group, nodes }: Log): readonly NodeId[] => target.get(group) ?? nodes
  const isStaying = (log: Log): boolean => keyOf(wantedBy(log)) === keyOf(log.nodes)
  const moving = whole.filter((log) => !isStaying(log)).map((log): Siblings => [log])
  const result = new Map<LogId, readonly NodeId[]>()
  for (const siblings of [...moving, ...siblingsOf(map, whole.filter(isStaying))]) {
    const [first] = siblings
    const wanted = wantedBy(first)
    const ordered = [...new Set([...first.nodes.filter((id) => wanted.includes(id)), ...wanted])]
    const preferred = ordered.filter((node) => inLeaderZones.has(node))
    for (const { nodes, partitions } of siblings) loads.add(nodes[0] as NodeId, -partitions.length)
    const leader = loads.assign(
      preferred.length > 0 ? preferred : ordered,
      countPartitions(siblings)
    )
    for (const { group } of siblings) result.set(group, [...new Set([leader, ...ordered])])
  }
  return result
}

interface LeaderLoad {
  partitions: number
  readonly weight: number
  readonly machine: { partitions: number }
}

/** The number of partitions that each node and each machine leads. */
class LeaderLoads {
  readonly #loads = new Map<NodeId, LeaderLoad>()

  constructor({ nodes }: ClusterMap) {
    for (const own of machinesOf(nodes).values()) {
      const machine = { partitions: 0 }
      for (const { id, weight = 1 } of own) this.#loads.set(id, { partitions: 0, weight, machine })
    }
  }

  add(node: NodeId, partitions: number): void {
    const load = this.#loadOf(node)
    load.partitions += partitions
    load.machine.partitions += partitions
  }

  /** Adds `count` partitions to the best of `nodes`, or to the first on a tie. */
  assign(nodes: readonly NodeId[], count: number): NodeId {
    const costOf = ({ partitions, weight }: LeaderLoad): number => (2 * partitions + count) / weight
    const besideOf = ({ partitions, machine }: LeaderLoad): number =>
      machine.partitions - partitions
    const leader = nodes.reduce((best, node) => {
      const [a, b] = [this.#loadOf(node), this.#loadOf(best)]
      return (costOf(a) - costOf(b) || besideOf(a) - besideOf(b)) < 0 ? node : best
    })
    this.add(leader, count)
    return leader
  }

  #loadOf(node: NodeId): LeaderLoad {
    return this.#loads.getOrInsert(node, { partitions: 0, weight: 1, machine: { partitions: 0 } })
  }
}
