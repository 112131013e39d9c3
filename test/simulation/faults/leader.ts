import { unreachable } from '../../../src/base/platform/assert.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { DurationRange, FaultContext } from './fault.ts'
import { restartIfDown } from './process.ts'

export const LEADER_FAULTS = [
  'kill-leader',
  'pause-leader',
  'isolate-leader',
  'strand-leader',
  'hunt-leaders',
  'hunt-coordinators'
] as const
export type LeaderFault = (typeof LEADER_FAULTS)[number]

const DURATIONS: Readonly<Record<LeaderFault, DurationRange>> = {
  'kill-leader': [20, 2_000],
  'pause-leader': [100, 4_000],
  'isolate-leader': [200, 4_000],
  'strand-leader': [500, 3_000],
  'hunt-leaders': [300, 4_000],
  'hunt-coordinators': [300, 4_000]
}
/** In `strand-leader`, the time from healing the network until the leader's hung disk resumes. */
const RECONNECTED_MS: DurationRange = [50, 800]
const SLOW_MS: DurationRange = [100, 1_000]
/**
 * How often the `hunt-*` faults look for targets: often enough to catch a leader early in its term.
 */
const POLL_MS = 4
/** Maximum time from finding a target to injecting the fault. */
const DELAY_MS_MAX = 40

interface Target {
  readonly node: SimulatedNode
  /**
   * Identifies the leader's term or the coordinator's transaction. Each id is targeted only once.
   */
  readonly id: string
}

export function injectLeaderFault(context: FaultContext, fault: LeaderFault): void {
  if (fault === 'hunt-leaders' || fault === 'hunt-coordinators') {
    injectRepeatedly(context, fault)
    return
  }
  const leaders = [...context.cluster.nodes]
    .filter(({ process }) => process?.paused === false)
    .flatMap(leaderTargets)
  if (leaders.length === 0) return
  const { node } = pick(context.random, leaders)
  switch (fault) {
    case 'kill-leader':
      kill(context, node)
      return
    case 'pause-leader':
      node.process?.pause(between(context.random, DURATIONS[fault]))
      return
    case 'isolate-leader':
      isolate(context, node)
      return
    case 'strand-leader':
      isolateWithHungDisk(context, node)
      return
    default:
      unreachable(fault)
  }
}

function leaderTargets(node: SimulatedNode): Target[] {
  const found: Target[] = []
  for (const { group, raft } of node.server?.nodeReplicas.replicas() ?? []) {
    if (raft.isLeader) found.push({ node, id: `${group}/${raft.currentTerm}` })
  }
  return found
}

function kill({ random, later }: FaultContext, node: SimulatedNode): void {
  if (node.server === undefined) return
  node.kill(random.below(2) === 0)
  later(DURATIONS['kill-leader'], 'kill-leader', () => restartIfDown(node))
}

/** Isolates `node` together with some clients, which may still treat it as the leader. */
function isolate({ cluster, random, later }: FaultContext, node: SimulatedNode): void {
  const others = cluster.nodes.filter((other) => other !== node)
  const sameSide = cluster.clients.filter(() => random.below(2) === 0)
  const otherSide = cluster.clients.filter((client) => !sameSide.includes(client))
  const heal = cluster.network.partition(
    namesOf([node, ...sameSide]),
    namesOf([...others, ...otherSide])
  )
  later(DURATIONS['isolate-leader'], 'isolate-leader', heal)
}

/**
 * Isolates `node` from its peers, but not from clients, and hangs its disk. The network heals
 * first, so the new leader overwrites entries that `node` is still syncing.
 */
function isolateWithHungDisk({ cluster, random, later }: FaultContext, node: SimulatedNode): void {
  const { disk } = node
  const others = cluster.nodes.filter((other) => other !== node)
  const heal = cluster.network.partition([node.name], namesOf(others))
  disk.hangSyncs()
  later(DURATIONS['strand-leader'], 'strand-leader', () => {
    heal()
    later(RECONNECTED_MS, 'stranded disk', () => {
      disk.syncDelayMs = between(random, SLOW_MS)
      disk.resumeSyncs()
      later(SLOW_MS, 'slow disk', () => {
        disk.syncDelayMs = 0
      })
    })
  })
}

const namesOf = (all: readonly { readonly name: string }[]): string[] => all.map(({ name }) => name)

function coordinatorTargets(node: SimulatedNode): Target[] {
  const coordinator = node.server?.transactions
  if (coordinator === undefined || coordinator.running === 0) return []
  return [{ node, id: `${node.process?.name} ${coordinator.counts.started}` }]
}

/**
 * Kills or isolates one new leader or coordinator after another. Failing leaders early in their
 * terms leaves uncommitted entries of several terms in the logs (Raft paper, figure 8).
 * Coordinators are interrupted at random steps of their transactions.
 */
function injectRepeatedly(
  context: FaultContext,
  fault: 'hunt-leaders' | 'hunt-coordinators'
): void {
  const { cluster, random, later } = context
  const [find, skippedOfThree] =
    fault === 'hunt-leaders' ? [leaderTargets, 1] : [coordinatorTargets, 2]
  const newTargets = (): Target[] =>
    cluster.nodes.flatMap(find).filter(({ id }) => !seen.has(id) && seen.add(id))
  const seen = new Set<string>()
  // Mark the existing targets as seen, so that only later ones get a fault.
  newTargets()
  let over = false
  const poll = (): void => {
    if (over) return
    for (const { node } of newTargets()) {
      if (random.below(3) < skippedOfThree) continue
      const inject = random.below(2) === 0 ? kill : isolate
      later([0, DELAY_MS_MAX], 'first steps', () => {
        if (!over) inject(context, node)
      })
    }
    later([POLL_MS, POLL_MS], 'look for leaders', poll)
  }
  later(DURATIONS[fault], fault, () => {
    over = true
  })
  poll()
}
