import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { FAILOVER_MS, REPLY_MS } from '../../../src/base/protocol/timing.ts'
import type { LogReplica } from '../../../src/core/replication/log/log-replica.ts'
import { NODE_LIMITS, type NodeLimits } from '../../../src/core/runtime/limits.ts'
import { between, pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { drawSubset } from '../faults/fault.ts'
import { settle } from '../harness/liveness.ts'
import { checkLiveness } from '../invariants/liveness.ts'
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

/** Up to one and a half election timeouts. */
export const drawSyncMs = (random: Random, limits: Partial<NodeLimits>): number =>
  between(random, [60, pick(random, [4, 15]) * (limits.tickMs ?? NODE_LIMITS.tickMs)])

/** After the faults, no disk may go on counting as slow. */
export function checkDisksRecover(cluster: SimulatedCluster): void {
  settle(cluster, RECOVERED_MS_MAX, () =>
    slowNodes(cluster)
      .map((name) => `the good disk or network of ${name} counts as slow`)
      .at(0)
  )
}

/**
 * Slows any subset of the disks. Calls must succeed meanwhile. If all disks are slow, or pause
 * together, no leader may change. Otherwise the leaders must settle, and a lone slow disk must lose
 * its logs for good.
 */
export function checkProgressOnSlowDisks(
  cluster: SimulatedCluster,
  random: Random,
  syncMs: number
): void {
  cluster.network.resetLatency()
  awaitStableLeaders(cluster)
  const slow = drawSubset(random, cluster.intactNodes)
  if (slow.length < cluster.intactNodes.length) checkUnequalDisks(cluster, slow, syncMs)
  else if (random.below(2) === 0) checkEqualDisks(cluster, syncMs)
  else checkPausingDisks(cluster, 2 * syncMs)
  setSyncMs(cluster.nodes, 0)
  checkDisksRecover(cluster)
}

export function checkUnequalDisks(
  cluster: SimulatedCluster,
  slow: readonly SimulatedNode[],
  syncMs: number
): void {
  const fault = `syncs of ${syncMs} ms on ${slow.map(({ name }) => name)}`
  const isInTheWay = (): boolean => slow.length === 1 && slow.some((it) => canHandOver(cluster, it))
  // A leader's sync is half over, and then its successor needs votes and an entry of its own.
  const callMsMax = 2 * FAILOVER_MS + 10 * syncMs
  const limits = { fault, putMsMax: callMsMax, getMsMax: callMsMax }
  setSyncMs(slow, syncMs)
  checkLiveness(cluster, { ...limits, forMs: HANDOVER_MS_MAX })
  checkLiveness(cluster, { ...limits, forMs: OBSERVED_MS / 2, keepsLeaders: true })
  if (isInTheWay()) throw new Violation(`with ${fault}, that node still leads`)
}

/** A put waits for the entry before it, and each entry for the sync before its own. */
const equalLimits = (syncMs: number) =>
  ({ forMs: OBSERVED_MS, keepsLeaders: true, putMsMax: REPLY_MS + 6 * syncMs }) as const

export function checkEqualDisks(cluster: SimulatedCluster, syncMs: number): void {
  setSyncMs(cluster.nodes, syncMs)
  const fault = `syncs of ${syncMs} ms on all nodes`
  checkLiveness(cluster, { ...equalLimits(syncMs), fault, getMsMax: REPLY_MS })
}

/** All disks hang for `pauseMs`, again and again. */
export function checkPausingDisks(cluster: SimulatedCluster, pauseMs: number): void {
  const process = cluster.sim.spawn('pausing disks')
  const disks = cluster.nodes.map(({ disk }) => disk)
  const resume = (): void => {
    for (const disk of disks) disk.resumeSyncs()
    cluster.sim.schedule(process, 333, 'pause', () => {
      for (const disk of disks) disk.hangSyncs()
      cluster.sim.schedule(process, pauseMs, 'resume', resume)
    })
  }
  resume()
  const fault = `pauses of ${pauseMs} ms on all disks`
  checkLiveness(cluster, { ...equalLimits(pauseMs / 2), fault, getMsMax: REPLY_MS })
  process.end()
  for (const disk of disks) disk.resumeSyncs()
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
