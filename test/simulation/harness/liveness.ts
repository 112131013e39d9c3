import { NODE_LIMITS, type NodeLimits } from '../../../src/server/limits.ts'
import { problemOf, type SimulatedCluster } from '../../../src/simulation/cluster.ts'
import { placementProblem } from '../../../src/simulation/invariants/placement.ts'
import { Violation } from '../../../src/simulation/violation.ts'

/** Until every node has joined that was struck while the cluster was being formed. */
const FORMED_MS_MAX = 20_000
/** Pauses that began before the faults ended. */
const PAUSE_MS_MAX = 6_000
/** In which each group finds a leader. */
const ELECTION_TIMEOUTS_MAX = 10
const READY_MS_MAX = 20_000
/** A receiver waits ten seconds for the rest of a state whose sender may be gone. */
const DRAIN_MS_MAX = 15_000
const EQUAL_MS_MAX = 20_000
/** In which nodes are given up and all that has to move does. */
const MOVED_MS_MAX = 120_000

/** Runs `cluster` until `ill` finds nothing any more. Throws Violation with what it still finds. */
export function settle(
  cluster: SimulatedCluster,
  msMax: number,
  problem: () => string | undefined
): void {
  if (cluster.runTo(msMax, () => problem() === undefined)) return
  throw new Violation(`${msMax} ms, and still: ${problem()}`)
}

/** How long a node waits at most before it campaigns, by the slowest clock. */
export function electionTimeoutMs(cluster: SimulatedCluster, limits: Partial<NodeLimits>): number {
  const { electionTicks, tickMs } = { ...NODE_LIMITS, ...limits }
  const slowest = Math.min(1, ...cluster.nodes.map(({ clockRate }) => clockRate))
  return (2 * electionTicks * tickMs) / slowest
}

/** All faults are over: each group must have a leader soon, and every sound node must be ready. */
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
    problem(({ process }) => (process?.paused || process?.busy ? 'sleeps' : undefined))
  )
  const timeoutMs = electionTimeoutMs(cluster, limits)
  settle(cluster, ELECTION_TIMEOUTS_MAX * timeoutMs, () => cluster.leadershipProblem)
  settle(
    cluster,
    READY_MS_MAX,
    problem(({ server, process }) => (process?.paused ? 'sleeps' : server && problemOf(server)))
  )
}

/** Nobody asks for anything any more: everything must come to rest, and be the same everywhere. */
export function awaitQuiescence(cluster: SimulatedCluster, logBytesMax: number): void {
  settle(cluster, DRAIN_MS_MAX, () =>
    labelled('requests are still inside', cluster.pendingRequests)
  )
  settle(cluster, MOVED_MS_MAX, () => placementProblem(cluster))
  settle(cluster, EQUAL_MS_MAX, () => labelled('maps are apart', cluster.mapMismatch))
  settle(cluster, EQUAL_MS_MAX, () => labelled('a transaction is left', cluster.pendingTransaction))
  settle(cluster, EQUAL_MS_MAX, () =>
    labelled('too large a log', cluster.oversizedLog(logBytesMax))
  )
  settle(cluster, EQUAL_MS_MAX, () => labelled('replicas are apart', cluster.divergence))
  let problem: string | undefined = 'no flush ended'
  settle(cluster, EQUAL_MS_MAX, () => {
    cluster.checkStores((found) => {
      problem = found
    })
    return labelled('a store is ill', problem)
  })
}

const labelled = (what: string, problem: string | undefined): string | undefined =>
  problem === undefined ? undefined : `${what}: ${problem}`

function findNodeProblem(
  { intactNodes }: SimulatedCluster,
  find: (node: SimulatedCluster['nodes'][number]) => string | undefined
): string | undefined {
  for (const node of intactNodes) {
    const problem = node.server === undefined ? 'is down' : find(node)
    if (problem !== undefined) return `${node.name}: ${problem}`
  }
  return undefined
}
