import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { ClusterMap } from '../../../src/base/protocol/cluster/map.ts'
import { type NodeId, SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import type { DiskLevel } from '../../../src/base/protocol/limits.ts'
import { FAILOVER_MS } from '../../../src/base/protocol/timing.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { delaysOf } from '../../../src/core/placement/status/advice.ts'
import { linksThatNeed } from '../../../src/core/placement/status/last-relays.ts'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import type { NodeServer } from '../../../src/core/server/node.ts'
import { candidateNodes } from '../../../src/core/state/cluster-map/cluster.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { legalReceivers } from '../../support/simulation/receivers.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { limitStore, lowBytesOf, refuseWrites, usedBy } from '../faults/disk-space.ts'
import { restartIfDown } from '../faults/process.ts'
import { awaitRecovery, settle } from '../harness/liveness.ts'
import type { Shape } from '../harness/shape.ts'
import { checkLiveness } from '../invariants/liveness.ts'
import { newestMap } from '../invariants/placement.ts'
import { checkRebuildWithoutRoom } from './rebuild-room.ts'

const TIMEOUT_MS = 30_000
const COPIED_MS_MAX = 120_000
/** Longer than tiny limits keep entries for a node that is down. */
const DOWNTIME_MS = 6_000
const REFUSED_MS = 3_000
const KEYS = Array.from({ length: 40 }, (_, i) => utf8(`${i}`.padEnd(200, '.')))
const VALUE = new Uint8Array(300)

/**
 * Makes disks of an idle cluster low. Keys must still be deleted and renewed. If no node is
 * missing, one must also catch up and be drained.
 */
export function checkProgressOnLowDisks(
  cluster: SimulatedCluster,
  shape: Shape,
  random: Random
): void {
  const map = newestMap(cluster) as ClusterMap
  const candidates = candidateNodes(map.nodes)
  const nodes = cluster.intactNodes.filter(({ name }) => candidates.some(({ id }) => id === name))
  // The checks before write values larger than a small disk's threshold, which no real disk has.
  settle(cluster, TIMEOUT_MS, () => cluster.divergence ?? flushProblem(nodes))
  // Their charges in the write budget end with the next flush.
  cluster.run(NODE_LIMITS.flushMs)
  // The cluster needs the last relay of a broken link, and refuses to drain it.
  const dispensable = nodes.filter((node) => !isLastRelay(node))
  if (nodes.length === candidates.length && dispensable.length > 0) {
    const { replicas } = map.settings
    const node = pick(random, dispensable)
    const others = nodes.filter((other) => other !== node)
    const keepsMajority = Math.min(replicas, nodes.length) >= 3 && !cluster.isElastic
    if (shape.isTiny && keepsMajority) checkCatchUp(cluster, node)
    else if (others.length >= replicas && random.below(2) === 0)
      checkDrain(cluster, node, pick(random, others))
    else if (others.length >= replicas)
      checkRebuildWithoutRoom(cluster, dispensable, { random, call: (one) => call(cluster, one) })
  }
  checkCleanup(cluster, nodes)
}

/** After some disks have refused writes for a while, their nodes need nothing but a start. */
export function checkRecoveryFromRefusedWrites(
  cluster: SimulatedCluster,
  nodes: readonly SimulatedNode[]
): void {
  const lifts = nodes.map(refuseWrites)
  cluster.run(REFUSED_MS)
  for (const lift of lifts) lift()
  for (const node of nodes) restartIfDown(node)
  const isLinked = ({ server }: SimulatedNode): boolean =>
    server !== undefined &&
    nodes.every(({ name }) => server.diskMonitor.roomOf(name, SYSTEM_GROUP) !== 'unknown')
  const observers = () => [...nodes, ...cluster.intactNodes.filter(isLinked)]
  settle(cluster, TIMEOUT_MS, () => levelProblem(nodes, 'ok', observers()))
  awaitRecovery(cluster, cluster.limits)
  const limits = { forMs: 1_000, putMsMax: 2 * FAILOVER_MS, getMsMax: 2 * FAILOVER_MS }
  checkLiveness(cluster, { ...limits, fault: 'space that has returned' })
  for (const { disk } of nodes) disk.bytesMax = Number.POSITIVE_INFINITY
}

const makeLow = (node: SimulatedNode): (() => void) => limitStore(node, 0.9 * lowBytesOf(node))

function isLastRelay({ name, server }: SimulatedNode): boolean {
  const view = server?.view()
  return view !== undefined && linksThatNeed(view, new Set([name])).length > 0
}

/** The node's data takes 70% of the space that snapshots may use. */
function checkCatchUp(cluster: SimulatedCluster, node: SimulatedNode): void {
  // One node sends all writes. The session of an idle one may have been evicted, and a write that
  // it sends to the killed leader then has an unknown outcome.
  const sender = cluster.intactNodes.find((other) => other !== node && other.server !== undefined)
  const writeAll = (): void => {
    for (const key of KEYS) write(cluster, { type: 'put', key, value: VALUE }, sender)
    cluster.run(DOWNTIME_MS)
  }
  writeAll()
  const { catchUpBytesMin = 0 } = node.server?.diskMonitor ?? {}
  node.kill()
  writeAll()
  const restore = limitStore(node, catchUpBytesMin + (usedBy(node.store) * 3) / 7)
  node.boot()
  settle(cluster, COPIED_MS_MAX, () => {
    const isBehind = node.server?.health.report.lagging.length !== 0
    return isBehind
      ? `${node.name} does not catch up without room for a second copy`
      : cluster.divergence
  })
  restore()
}

function checkDrain(cluster: SimulatedCluster, drained: SimulatedNode, low: SimulatedNode): void {
  const { name } = drained
  const restore = makeLow(low)
  const operation = { type: 'change-cluster', change: { type: 'drain', node: name } } as const
  call(cluster, { kind: 'mutate', group: SYSTEM_GROUP, operation })
  settle(cluster, COPIED_MS_MAX, () => {
    const leader = cluster.nodes.find(
      ({ server }) => server?.nodeReplicas.get(SYSTEM_GROUP)?.isLeader
    )
    const problem = leader?.server ? drainProblem(leader.server, drained, low.name) : 'nobody leads'
    return problem && `${name} is drained while the disk of ${low.name} is low, but ${problem}`
  })
  restore()
}

/** A replica may stay only if no node can take it, and the status names one that should. */
function drainProblem(leader: NodeServer, drained: SimulatedNode, low: NodeId): string | undefined {
  const view = leader.view()
  if (view === undefined || drained.server === undefined) return 'a node is not running'
  const blockers = delaysOf(view).flatMap(({ work, node }) => (work === 'move' && node) || [])
  for (const { group, raft } of drained.server.nodeReplicas.logs()) {
    const canReceive = (node: NodeId): boolean =>
      leader.health.isWorking(node) && (node !== low || group === SYSTEM_GROUP)
    const staying = raft.configuration.members.flatMap(({ node, voter }) =>
      voter && node !== drained.name ? node : []
    )
    const receiver = legalReceivers(view.map, staying).find(canReceive)
    if (receiver !== undefined) return `log ${group} stays, although ${receiver} could take it`
    if (blockers.every(canReceive)) return `the status does not say why log ${group} stays`
  }
  return undefined
}

function checkCleanup(cluster: SimulatedCluster, nodes: readonly SimulatedNode[]): void {
  const key = utf8('renewed')
  const put = { type: 'put', key, value: key, ttlMs: 10 * TIMEOUT_MS } as const
  settle(cluster, TIMEOUT_MS, () => levelProblem(nodes, 'ok'))
  write(cluster, put)
  const restores = nodes.map(makeLow)
  settle(cluster, TIMEOUT_MS, () => {
    // The collector may give space back, which is taken away again.
    for (const node of nodes) if (node.store.space().freeBytes >= lowBytesOf(node)) makeLow(node)
    return levelProblem(nodes, 'low')
  })
  write(cluster, put)
  write(cluster, { type: 'touch', key })
  call(cluster, { kind: 'transact', checks: [], writes: [{ type: 'delete', key }] })
  for (const restore of restores) restore()
}

function levelProblem(
  nodes: readonly SimulatedNode[],
  level: DiskLevel,
  observers = nodes
): string | undefined {
  const knows = ({ server }: SimulatedNode): boolean =>
    nodes.every(({ name }) => server?.diskMonitor.levelOf(name) === level)
  return observers.every(knows) ? undefined : `a disk is not reported as ${level}`
}

/** `limitsForDisk` lets a node hold two fifths of the threshold unflushed. */
function flushProblem(nodes: readonly SimulatedNode[]): string | undefined {
  const behind = nodes.find(
    (node) => (node.server?.services.flusher.unflushedBytes ?? 0) > 0.4 * lowBytesOf(node)
  )
  return behind && `${behind.name} does not flush`
}

function write(cluster: SimulatedCluster, operation: DataOperation, sender?: SimulatedNode): void {
  call(cluster, { kind: 'mutate', operation }, sender)
}

function call(cluster: SimulatedCluster, operation: CallOperation, sender?: SimulatedNode): void {
  const outcomes: CallOutcome[] = []
  const { server } = sender ?? cluster.intactNodes.find((node) => node.server !== undefined) ?? {}
  server?.call(operation, { timeoutMs: TIMEOUT_MS }, (outcome) => outcomes.push(outcome))
  settle(cluster, 2 * TIMEOUT_MS, () => (outcomes.length > 0 ? undefined : 'a call has no answer'))
  const [outcome] = outcomes
  if (outcome?.ok === false)
    throw new Violation(
      `in the check of low disks, a ${operation.kind} failed: ${outcome.failure.message}`
    )
}
