import { REPLY_MS, UNREACHABLE_MS } from '../../../src/base/protocol/timing.ts'
import { NODE_LIMITS, type NodeLimits } from '../../../src/core/runtime/limits.ts'
import { problemOf } from '../../../src/testing/simulation/cluster-nodes.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { placementProblem } from '../invariants/placement.ts'
import { clockDivergence } from './clock-tolerance.ts'

/** Time to finish a bootstrap that faults interrupted. */
const FORMED_MS_MAX = 20_000
/** Time for the remaining pauses to end. */
const PAUSE_MS_MAX = 6_000
/** Every group must elect a leader within this many election timeouts. */
const ELECTION_TIMEOUTS_MAX = 10
/** A restarted node may not vote while its peers wait for a member that has just fallen silent. */
const BOOT_CHECK_MS_MAX = UNREACHABLE_MS + REPLY_MS
const READY_MS_MAX = 20_000
/** A receiver waits ten seconds for the rest of a snapshot from a dead sender. */
const DRAIN_MS_MAX = 15_000
const EQUAL_MS_MAX = 20_000
/** Time to replace dead nodes and finish all moves. */
const MOVED_MS_MAX = 120_000

/** Runs until `problem` returns undefined. Throws a Violation after `msMax`. */
export function settle(
  cluster: SimulatedCluster,
  msMax: number,
  problem: () => string | undefined
): void {
  if (cluster.runTo(msMax, () => problem() === undefined)) return
  throw new Violation(`not resolved after ${msMax} ms: ${problem()}`)
}

/** Returns the longest election timeout on the slowest clock. */
export function electionTimeoutMs(cluster: SimulatedCluster, limits: Partial<NodeLimits>): number {
  const { electionTicks, tickMs } = { ...NODE_LIMITS, ...limits }
  const slowest = Math.min(1, ...cluster.nodes.map(({ clockRate }) => clockRate))
  return (2 * electionTicks * tickMs) / slowest
}

/** All groups must have a leader at once. Waiting for a silent member does not count. */
function awaitLeaders(cluster: SimulatedCluster, msMax: number): void {
  const { sim } = cluster
  const startedAt = sim.now
  const hasAbsentNode = cluster.nodes.some(({ absence }) => absence !== undefined)
  let checkedMs = 0
  const haveLeaders = (): boolean => {
    const nodes = cluster.intactNodes
    const isChecking = ({ server }: SimulatedNode): boolean =>
      nodes.some(({ name }) => server?.bootChecks.isPending(name))
    if (hasAbsentNode && sim.now - startedAt <= BOOT_CHECK_MS_MAX && nodes.some(isChecking))
      checkedMs = sim.now - startedAt
    return cluster.leadershipProblem === undefined
  }
  if (cluster.runTo(msMax, haveLeaders)) return
  if (cluster.runTo(checkedMs, () => cluster.leadershipProblem === undefined)) return
  throw new Violation(`not resolved after ${msMax + checkedMs} ms: ${cluster.leadershipProblem}`)
}

/** After the faults end, every group must elect a leader and every intact node become ready. */
export function awaitRecovery(cluster: SimulatedCluster, limits: Partial<NodeLimits>): void {
  const problem = (find: Parameters<typeof findNodeProblem>[1]) => (): string | undefined =>
    findNodeProblem(cluster, find)
  settle(
    cluster,
    FORMED_MS_MAX,
    problem(({ server }) => (server?.membership.isMember ? undefined : 'belongs to no cluster'))
  )
  settle(
    cluster,
    PAUSE_MS_MAX,
    problem(({ process }) => (process?.paused || process?.busy ? 'is paused' : undefined))
  )
  const timeoutMs = electionTimeoutMs(cluster, limits)
  awaitLeaders(cluster, ELECTION_TIMEOUTS_MAX * timeoutMs)
  settle(
    cluster,
    READY_MS_MAX,
    problem(({ server, process }) => (process?.paused ? 'is paused' : server && problemOf(server)))
  )
}

/** After the workloads end, all pending work must finish and the replicas must converge. */
export function awaitQuiescence(cluster: SimulatedCluster, logBytesMax: number): void {
  settle(cluster, DRAIN_MS_MAX, () => labelled('requests are in flight', cluster.pendingRequests))
  settle(cluster, MOVED_MS_MAX, () => placementProblem(cluster))
  settle(cluster, EQUAL_MS_MAX, () => labelled('maps differ', cluster.mapMismatch))
  settle(cluster, EQUAL_MS_MAX, () =>
    labelled('a transaction is pending', cluster.pendingTransaction)
  )
  settle(cluster, EQUAL_MS_MAX, () =>
    labelled('a log is too large', cluster.oversizedLog(logBytesMax))
  )
  settle(cluster, EQUAL_MS_MAX, () => labelled('times differ', clockDivergence(cluster)))
  awaitIntactStores(cluster)
}

/** The replicas must become equal, and must then be flushed intact. */
export function awaitIntactStores(cluster: SimulatedCluster): void {
  settle(cluster, EQUAL_MS_MAX, () => labelled('replicas differ', cluster.divergence))
  let problem: string | undefined = 'no flush completed'
  settle(cluster, EQUAL_MS_MAX, () => {
    cluster.checkStores((found) => {
      problem = found
    })
    return labelled('a store is inconsistent', problem)
  })
}

const labelled = (what: string, problem: string | undefined): string | undefined =>
  problem === undefined ? undefined : `${what}: ${problem}`

export function findNodeProblem(
  { intactNodes }: SimulatedCluster,
  find: (node: SimulatedCluster['nodes'][number]) => string | undefined
): string | undefined {
  for (const node of intactNodes) {
    const problem = node.server === undefined ? 'is down' : find(node)
    if (problem !== undefined) return `${node.name}: ${problem}`
  }
  return undefined
}
