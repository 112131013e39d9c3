import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { FAILOVER_MS } from '../../../src/base/protocol/timing.ts'
import type { CallOperation } from '../../../src/client/routing/calls/types.ts'
import { clusterStatus } from '../../../src/core/placement/status/cluster-status.ts'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import { pick, shuffled } from '../../../src/testing/simulation/draws.ts'
import type { LinkShape } from '../../../src/testing/simulation/network-bottleneck.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { drawLinkShape } from '../faults/network.ts'
import { settle } from '../harness/liveness.ts'
import { checkLiveness } from '../invariants/liveness.ts'
import { countLeaderChanges, countUnplannedElections, shapeNodes } from './shapes.ts'

/** Longer than a leader waits before it hands over to the preferred one. */
const QUIET_MS = 7_000
const QUIET_WAITS_MAX = 5
const TIMEOUT_MS = 30_000
/** Takes longer than an election timeout on the thinner links. */
const VALUE_BYTES = 300_000
const SILENT_MS = 7_000
const LARGE_KEY = utf8('large')

/**
 * Makes all links of an idle cluster long or thin. A large put, and a strong get on each node, must
 * then succeed without a change of leaders, unless leadership returns to a disk that was slow, or
 * the map changes, as when a dead node is replaced.
 */
export function checkProgressOnPoorLinks(cluster: SimulatedCluster, random: Random): void {
  const mayReturn = cluster.nodes.some(({ name, server }) => server?.health.isSlow(name))
  const epochs = () => cluster.intactNodes.map(({ server }) => server?.membership.map?.epoch).join()
  const epochsBefore = epochs()
  const leaderChanges = awaitStableLeaders(cluster)
  const tickMs = cluster.intactNodes[0]?.server?.deps.limits.tickMs
  const shape = scaledToTicks(drawLinkShape(random), tickMs)
  const writer = pick(random, cluster.intactNodes)
  refreshAppliedIndex(cluster, writer)
  checkCallsOnLinks(cluster, shape, writer)
  if (!mayReturn && epochs() === epochsBefore && leaderChanges() > 0)
    throw violationOn(shape, 'leaders changed')
}

/**
 * A client does this by itself before its index can be too old for the real session limits. With
 * tiny ones, the put would be refused once, and cross the links twice.
 */
function refreshAppliedIndex(cluster: SimulatedCluster, { server }: SimulatedNode): void {
  const get = { kind: 'get', key: LARGE_KEY, consistency: 'strong' } as const
  let problem: string | undefined = 'a get has no answer'
  server?.call(get, { timeoutMs: TIMEOUT_MS }, (outcome) => {
    problem = outcome.ok ? undefined : `a get failed: ${outcome.failure.message}`
  })
  settle(cluster, 2 * TIMEOUT_MS, () => problem)
}

const violationOn = (shape: LinkShape, problem: string): Violation =>
  new Violation(`on links of ${JSON.stringify(shape)}, ${problem}`)

/** No call may fail, and leaders may change only by transfers that succeed. */
export function checkCallsOnLinks(
  cluster: SimulatedCluster,
  shape: LinkShape,
  writer: SimulatedNode
): void {
  const unplannedElections = countUnplannedElections(cluster)
  const timeoutMs = TIMEOUT_MS + (relayedCopies(cluster) * VALUE_BYTES) / shape.bytesPerMs
  const restore = shapeNodes(cluster, shape)
  const problems: string[] = []
  let unanswered = 0
  const call = ({ server }: SimulatedNode, operation: CallOperation): void => {
    unanswered++
    server?.call(operation, { timeoutMs }, (outcome) => {
      unanswered--
      if (!outcome.ok) problems.push(`a ${operation.kind} failed: ${outcome.failure.message}`)
    })
  }
  const put = { type: 'put', key: LARGE_KEY, value: new Uint8Array(VALUE_BYTES) } as const
  call(writer, { kind: 'mutate', operation: put })
  for (const node of cluster.intactNodes)
    call(node, { kind: 'get', key: utf8('small'), consistency: 'strong' })
  settle(cluster, 2 * timeoutMs, () => (unanswered > 0 ? 'calls have no answer' : undefined))
  settle(cluster, TIMEOUT_MS, () => cluster.leadershipProblem)
  if (unplannedElections() > 0) problems.push('an election was not planned')
  if (problems[0] !== undefined) throw violationOn(shape, problems[0])
  restore()
}

/** The most copies of a value that a leader may have to send through the link to its relay. */
function relayedCopies({ intactNodes: nodes }: SimulatedCluster): number {
  const countOf = ({ server }: SimulatedNode): number =>
    nodes.filter(({ name }) => server?.detector.isRelayed(name)).length
  return Math.max(...nodes.map(countOf))
}

/**
 * Some seeds shorten the tick, which users cannot. Their election timeout would end before a node
 * could measure the new round trip, so their links take the same number of ticks instead.
 */
function scaledToTicks(shape: LinkShape, tickMs = NODE_LIMITS.tickMs): LinkShape {
  const scale = tickMs / NODE_LIMITS.tickMs
  return { ...shape, delayMs: shape.delayMs * scale, bytesPerMs: shape.bytesPerMs / scale }
}

export function awaitStableLeaders(cluster: SimulatedCluster): () => number {
  for (let waits = 0; waits < QUIET_WAITS_MAX; waits++) {
    const leaderChanges = countLeaderChanges(cluster)
    cluster.run(QUIET_MS)
    if (leaderChanges() === 0) return leaderChanges
  }
  throw new Violation('the leaders of an idle cluster keep changing')
}

/**
 * Freezes a node or its disk, or silences a link, if the cluster can do without it. Calls must
 * succeed within the time of two elections, because the first may split the vote.
 */
export function checkProgressBesideSilence(cluster: SimulatedCluster, random: Random): void {
  const { intactNodes, network } = cluster
  const view = intactNodes[0]?.server?.view()
  const isWhole = view !== undefined && clusterStatus(view).health === 'healthy'
  if (!isWhole || view.map.placements.some(({ members }) => members.length < 3)) return
  network.resetLatency()
  const [node, other] = shuffled(random, intactNodes) as [SimulatedNode, SimulatedNode]
  const kind = pick(random, ['process', 'disk', 'link'] as const)
  const awake = intactNodes.filter((one) => kind !== 'process' || one !== node)
  const routers = awake.flatMap(({ server }) => server?.localClient ?? [])
  const calls = { routers, putMsMax: 2 * FAILOVER_MS, getMsMax: 2 * FAILOVER_MS }
  // This does for all keys what `refreshAppliedIndex` does for one.
  if (cluster.stateLimits?.sessionsMax !== undefined)
    checkLiveness(cluster, { ...calls, fault: 'no fault', forMs: 1_000 })
  if (kind === 'process') node.process?.pause(SILENT_MS)
  if (kind === 'disk') node.disk.hangSyncs()
  const heal = network.partition([node.name], kind === 'link' ? [other.name] : [])
  checkLiveness(cluster, { ...calls, fault: `a silent ${kind} of ${node.name}`, forMs: SILENT_MS })
  heal()
  node.disk.resumeSyncs()
}
