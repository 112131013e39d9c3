import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import { NODE_LIMITS, type NodeLimits } from '../../../src/core/runtime/limits.ts'
import type { SimulatedCluster } from '../../../src/testing/simulation/cluster.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { settle } from '../harness/liveness.ts'
import { newestMap } from '../invariants/placement.ts'
import { awaitStableLeaders } from '../links/progress.ts'

export const HANDOVER_MS_MAX = 30_000
/** Longer than a node takes to find that its disk is slow. */
const OBSERVED_MS = 15_000
const RECOVERED_MS_MAX = 60_000
const TIMEOUT_MS = 10_000

export function setSyncMs(nodes: readonly SimulatedNode[], ms: number): void {
  for (const { disk, store } of nodes) disk.syncDelayMs = store.delayMs = ms
}

/** The logs with partitions that the node leads. */
export const ledBy = ({ server }: SimulatedNode): readonly LogReplica[] =>
  [...(server?.nodeReplicas.logs() ?? [])].filter(
    ({ group, isLeader }) => isLeader && group !== SYSTEM_GROUP
  )

/** The nodes that find their own disk slow, or that they lose packets. */
export const slowNodes = ({ intactNodes }: SimulatedCluster): readonly string[] =>
  intactNodes.flatMap(({ name, server }) => (server?.health.isSlow(name) ? [name] : []))

/** A time that is too short to make a leader step down, even after a sync in progress. */
export const drawSyncMs = (random: Random, limits: Partial<NodeLimits>): number =>
  between(random, [60, 0.4 * (limits.syncStallMs ?? NODE_LIMITS.syncStallMs)])

/** After the faults, no disk may go on counting as slow. */
export function checkDisksRecover(cluster: SimulatedCluster): void {
  settle(cluster, RECOVERED_MS_MAX, () =>
    slowNodes(cluster)
      .map((name) => `the good disk or network of ${name} counts as slow`)
      .at(0)
  )
}

/**
 * Slows either one leader's disk, which must then lose its logs for good, or all disks, which must
 * change no leader. A put must succeed in both cases.
 */
export function checkProgressOnSlowDisks(
  cluster: SimulatedCluster,
  random: Random,
  syncMs: number
): void {
  cluster.network.resetLatency()
  const leaderChanges = awaitStableLeaders(cluster)
  const leaders = cluster.intactNodes.filter((node) => canHandOver(cluster, node))
  if (leaders.length === 0 || random.below(3) === 0) checkEqualDisks(cluster, syncMs, leaderChanges)
  else {
    const node = pick(random, leaders)
    const problem = `${node.name} leads on a disk of ${syncMs} ms`
    setSyncMs([node], syncMs)
    settle(cluster, HANDOVER_MS_MAX, () => (canHandOver(cluster, node) ? problem : undefined))
    if (cluster.runTo(OBSERVED_MS / 2, () => canHandOver(cluster, node)))
      throw new Violation(`${problem} again`)
  }
  timePut(cluster, pick(random, cluster.intactNodes), 'slow disks')
  setSyncMs(cluster.nodes, 0)
  checkDisksRecover(cluster)
}

/** Partitions may still move for the size of earlier writes. The check is then repeated once. */
function checkEqualDisks(
  cluster: SimulatedCluster,
  syncMs: number,
  leaderChanges: () => number,
  isRepeated = false
): void {
  const placements = (): string => JSON.stringify(newestMap(cluster)?.placements)
  const before = placements()
  setSyncMs(cluster.nodes, syncMs)
  cluster.run(OBSERVED_MS)
  if (leaderChanges() === 0) return
  if (isRepeated || placements() === before)
    throw new Violation(`leaders changed on equal disks of ${syncMs} ms`)
  setSyncMs(cluster.nodes, 0)
  cluster.run(OBSERVED_MS)
  checkEqualDisks(cluster, syncMs, awaitStableLeaders(cluster), true)
}

function canHandOver({ intactNodes }: SimulatedCluster, node: SimulatedNode): boolean {
  const others = intactNodes.filter((other) => other !== node).map(({ name }) => name)
  return ledBy(node).some(({ raft }) =>
    raft.configuration.members.some((member) => member.voter && others.includes(member.node))
  )
}

/** Returns the simulated time of a put through `node`. Throws a Violation if it fails. */
function timePut({ sim }: SimulatedCluster, { server }: SimulatedNode, key: string): number {
  const startedAt = sim.now
  const operation = { type: 'put', key: utf8(key), value: utf8('1') } as const
  let problem: string | undefined = 'it has no answer'
  server?.call({ kind: 'mutate', operation }, { timeoutMs: TIMEOUT_MS }, (outcome) => {
    problem = outcome.ok ? undefined : outcome.failure.message
  })
  if (sim.runWhile(startedAt + 2 * TIMEOUT_MS, () => problem === undefined))
    return sim.now - startedAt
  throw new Violation(`a put beside slow disks failed: ${problem}`)
}

/** Returns the time of the slowest put. */
export function writeFor(cluster: SimulatedCluster, node: SimulatedNode, ms: number): number {
  let longestMs = 0
  for (let i = 0, end = cluster.sim.now + ms; cluster.sim.now < end; i++) {
    longestMs = Math.max(longestMs, timePut(cluster, node, `key${i % 16}`))
    cluster.run(100)
  }
  return longestMs
}
