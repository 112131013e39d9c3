import type { Random } from '../../platform/random.ts'
import { majority } from '../../raft/quorum.ts'
import type { Configuration } from '../../raft/types.ts'
import type { SimulatedCluster } from '../cluster.ts'
import { isMember } from '../disk-state.ts'
import type { SimulatedNode } from '../node.ts'

/** A range of durations in virtual milliseconds. */
export type DurationRange = readonly [shortest: number, longest: number]

export interface FaultContext {
  readonly cluster: SimulatedCluster
  readonly random: Random
  /** Runs `undo` after a random duration, or earlier when fault injection stops. */
  later(duration: DurationRange, label: string, undo: () => void): void
}

/**
 * For this long after a node dies, a leader may still count on it in membership changes. Losing a
 * second node within this time could leave a group without a majority.
 */
const DETECTION_MS = 6_000
/** The fewest replicas with which a group survives losing a node during a membership change. */
const REPLICAS_MIN = 3

interface Group {
  /** The configurations that may be active according to the members' logs. */
  readonly configurations: readonly Configuration[]
  readonly target: Configuration
  /** Unreachable replicas that the leader may remove at any moment. They count as failed. */
  readonly leaving: readonly number[]
}

export function pick<T>(random: Random, from: readonly T[]): T {
  return from[random.below(from.length)] as T
}

export function between(random: Random, [shortest, longest]: DurationRange): number {
  return shortest + random.below(Math.max(1, longest - shortest))
}

export function shuffled<T>(random: Random, from: readonly T[]): T[] {
  const out = [...from]
  for (let i = out.length - 1; i > 0; i--) {
    const j = random.below(i + 1)
    const swapped = out[i] as T
    out[i] = out[j] as T
    out[j] = swapped
  }
  return out
}

/**
 * Whether every group keeps a majority, in its current and its pending configuration, if `node` is
 * permanently lost now.
 */
export function canLose(cluster: SimulatedCluster, node: SimulatedNode): boolean {
  const { intactNodes, nodes, sim, isElastic } = cluster
  // Return false if an intact node is down or is not a member, because its Raft configurations
  // cannot be inspected.
  if (!intactNodes.every((each) => isMember(each) && each.server !== undefined)) return false
  if (isElastic && nodes.some(({ goneAt }) => sim.now - goneAt < DETECTION_MS)) return false
  const left = new Set(intactNodes.filter((each) => each !== node).map(({ name }) => name))
  const hasNode = ({ members }: Configuration): boolean =>
    members.some((member) => member.node === node.name)
  for (const group of groupsOf(cluster)) {
    const { configurations, target, leaving } = group
    if (![...configurations, target].some(hasNode)) continue
    if (isElastic && Math.min(cluster.replicasMin, target.members.length) < REPLICAS_MIN) {
      return false
    }
    // A group that does not exist yet will start with its target members.
    for (const { members } of configurations.length === 0 ? [target] : configurations) {
      // Count `node` as a voter even if it is a learner: the leader may promote it before noticing
      // that it is lost.
      const voters = members.filter((member) => member.voter || member.node === node.name)
      const survivors = voters.filter((one) => left.has(one.node) && !leaving.includes(one.replica))
      if (voters.length > 0 && survivors.length < majority(voters.length)) return false
    }
  }
  return true
}

function groupsOf({ intactNodes }: SimulatedCluster): readonly Group[] {
  const found = new Map<number, Configuration[]>()
  const target = new Map<number, Configuration>()
  let epoch = 0
  for (const { server } of intactNodes) {
    for (const { group, start } of server?.services.log.groups() ?? []) {
      const known = [start.snapshot.configuration, ...start.configurations.map(([, one]) => one)]
      found.set(group, [...(found.get(group) ?? []), ...known.slice(-2)])
    }
    const map = server?.membership.map
    if (map === undefined || map.epoch <= epoch) continue
    epoch = map.epoch
    for (const placement of map.placements) target.set(placement.group, placement)
  }
  return [...target].map(([group, one]) => ({
    configurations: found.get(group) ?? [],
    target: one,
    leaving: intactNodes.flatMap((node) => inactiveSurplus(node, group, one))
  }))
}

/** If `node` leads the group, returns the members outside `target` that it has not heard from. */
function inactiveSurplus(node: SimulatedNode, group: number, target: Configuration): number[] {
  const raft = node.server?.host.get(group)?.raft
  return (raft?.configuration.members ?? [])
    .map(({ replica }) => replica)
    .filter((id) => !target.members.some(({ replica }) => replica === id))
    .filter((id) => raft?.progress(id)?.recentActive === false)
}
