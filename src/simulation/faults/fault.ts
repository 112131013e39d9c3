import type { Random } from '../../platform/random.ts'
import { majority } from '../../raft/quorum.ts'
import type { Configuration } from '../../raft/types.ts'
import type { SimulatedCluster } from '../cluster.ts'
import { isMember } from '../disk-state.ts'
import type { SimulatedNode } from '../node.ts'

/** Shortest and longest, in virtual ms. */
export type DurationRange = readonly [shortest: number, longest: number]

/** What a kind of fault needs to strike. */
export interface FaultContext {
  readonly cluster: SimulatedCluster
  readonly random: Random
  /** Runs `undo` when the fault is over, or when all faults are. */
  later(duration: DurationRange, label: string, undo: () => void): void
}

export function pick<T>(random: Random, from: readonly T[]): T {
  return from[random.below(from.length)] as T
}

export function between(random: Random, [shortest, longest]: DurationRange): number {
  return shortest + random.below(Math.max(1, longest - shortest))
}

/** A fresh array in random order. */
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
 * A leader may count on a node for so long after that is gone, and change members by that: it could
 * not know better. Two nodes lost in that time could leave a group without a majority.
 */
const DETECTION_MS = 6_000
/** A group that has fewer replicas, or is to have, lives on one or two while it changes. */
const REPLICAS_MIN = 3

/**
 * Whether `node` may be lost for good now: each group must keep a majority, of the members that it
 * has and of those that it may be getting, without all who are lost already.
 */
export function canLose(cluster: SimulatedCluster, node: SimulatedNode): boolean {
  const { intactNodes, nodes, sim, isElastic } = cluster
  // What those who are down know of their groups is not known here.
  if (!intactNodes.every((each) => isMember(each) && each.server !== undefined)) return false
  if (isElastic && nodes.some(({ goneAt }) => sim.now - goneAt < DETECTION_MS)) return false
  const left = new Set(intactNodes.filter((each) => each !== node).map(({ name }) => name))
  const hasNode = ({ members }: Configuration): boolean =>
    members.some((member) => member.node === node.name)
  for (const group of groupsOf(cluster)) {
    const { configurations, target } = group
    if (![...configurations, target].some(hasNode)) continue
    if (isElastic && Math.min(cluster.replicasMin, target.members.length) < REPLICAS_MIN) {
      return false
    }
    // One that nobody has made yet will begin with those it is meant for (seed 397313).
    for (const { members } of configurations.length === 0 ? [target] : configurations) {
      // It may be made a voter by a leader that has not noticed yet.
      const voters = members.filter((member) => member.voter || member.node === node.name)
      const survivors = voters.filter((member) => left.has(member.node))
      if (voters.length > 0 && survivors.length < majority(voters.length)) return false
    }
  }
  return true
}

interface Group {
  /** Those that may be in force, as the logs of its members have them. */
  readonly configurations: readonly Configuration[]
  readonly target: Configuration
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
    target: one
  }))
}
