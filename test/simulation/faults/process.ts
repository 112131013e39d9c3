import { unreachable } from '../../../src/base/platform/assert.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import { SKEW_MS_MAX } from '../../../src/base/protocol/timing.ts'
import { between, pick, shuffled } from '../../../src/testing/simulation/draws.ts'
import {
  ABSENCES,
  type PermanentFault,
  type SimulatedNode
} from '../../../src/testing/simulation/node.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { type DurationRange, type FaultContext, failuresWith } from './fault.ts'
import type { Redundancy } from './redundancy.ts'

export const PROCESS_FAULTS = [
  'kill',
  'kill-all',
  'kill-at-change',
  'stop',
  'move-http',
  'pause',
  'pause-long',
  'slow-process',
  'clock-jump',
  'restart-client',
  'pause-client'
] as const
export type ProcessFault = (typeof PROCESS_FAULTS)[number]

const DURATIONS: Readonly<Record<ProcessFault, DurationRange>> = {
  kill: [50, 4_000],
  'kill-all': [50, 3_000],
  'kill-at-change': [50, 4_000],
  stop: [100, 6_000],
  'move-http': [20, 1_000],
  pause: [100, 8_000],
  'pause-long': [8_000, 60_000],
  'slow-process': [500, 6_000],
  'clock-jump': [0, 0],
  'restart-client': [0, 0],
  'pause-client': [50, 3_000]
}
/** Maximum time that a slow process spends on one event. */
const EVENT_MS_MAX = 10
/**
 * Clocks jump by multiples of this, which exceeds the normal corrections of time synchronization.
 */
const JUMP_MS_MIN = 1_000
const JUMPS_MS_MAX = [10_000, 7_200_000] as const
/** Normal clock drift in parts per million. One clock per run may have LARGE_DRIFT instead. */
const DRIFT_PPM_MAX = 200
const LARGE_DRIFT = 0.1
const HOUR_MS = 3_600_000

export function drawClocks({ cluster, random }: FaultContext): void {
  if (random.below(2) === 0) return
  for (const node of cluster.nodes) {
    node.clockRate = 1 + (random.below(2 * DRIFT_PPM_MAX + 1) - DRIFT_PPM_MAX) / 1e6
  }
  if (random.below(3) > 0) return
  pick(random, cluster.nodes).clockRate = random.below(2) === 0 ? 1 - LARGE_DRIFT : 1 + LARGE_DRIFT
}

/** Sets some clocks wrong before the nodes start: by seconds, and at most one by an hour. */
export function drawClockErrors({ nodes }: SimulatedCluster, random: Random): void {
  if (random.below(2) === 0) return
  for (const node of nodes) {
    if (random.below(2) === 0) node.setClock(random.below(2 * SKEW_MS_MAX) - SKEW_MS_MAX)
  }
  // The first node may form the cluster alone, and the clients must agree with its time.
  if (random.below(4) === 0)
    pick(random, nodes.slice(1)).setClock(pick(random, [-HOUR_MS, HOUR_MS]))
}

/**
 * Chooses the machines that reboot after a power cut. A rebooted node that reaches no other must
 * trust its clock. So if clocks jump, only one machine reboots, and none that leads without others.
 */
export function drawReboots(cluster: SimulatedCluster, random: Random, hasJumps: boolean): void {
  if (random.below(2) === 0 || (hasJumps && cluster.replicasMin === 1)) return
  for (const node of hasJumps ? cluster.nodes.slice(-1) : cluster.nodes) {
    node.rebootsAfterPowerLoss = true
  }
}

export function injectProcessFault(
  context: FaultContext,
  fault: ProcessFault,
  node: SimulatedNode = pick(context.random, context.cluster.nodes)
): void {
  const { cluster, random } = context
  switch (fault) {
    case 'kill':
    case 'kill-at-change':
    case 'stop':
      end(context, node, fault)
      return
    case 'move-http':
      // The new address causes a map update, which some nodes will miss.
      node.http = `http://${node.name}:${random.below(0x1_0000)}`
      end(context, node, fault)
      return
    case 'kill-all':
      for (const each of cluster.nodes) end(context, each, fault)
      return
    case 'pause':
    case 'pause-long':
      node.process?.pause(between(random, DURATIONS[fault]))
      return
    case 'slow-process': {
      const costMs = (1 + random.below(EVENT_MS_MAX * 20)) / 20
      node.process?.slow(costMs, between(random, DURATIONS[fault]))
      return
    }
    case 'clock-jump': {
      const ms = JUMP_MS_MIN * (1 + random.below(pick(random, JUMPS_MS_MAX) / JUMP_MS_MIN))
      const isForward = random.below(2) === 0
      // All clocks may jump together, as when a time server comes back.
      const set = random.below(3) === 0 ? cluster.nodes : [node]
      for (const each of set) each.setClock(isForward ? ms : -ms)
      return
    }
    case 'restart-client':
      pick(random, cluster.clients).restart()
      return
    case 'pause-client':
      pick(random, cluster.clients).process.pause(between(random, DURATIONS[fault]))
      return
    default:
      unreachable(fault)
  }
}

function end(
  context: FaultContext,
  node: SimulatedNode,
  fault: 'kill' | 'kill-all' | 'kill-at-change' | 'stop' | 'move-http'
): void {
  if (node.server === undefined) return
  const powerLoss = context.random.below(2) === 0
  const restartLater = (): void => context.later(DURATIONS[fault], fault, () => restartIfDown(node))
  switch (fault) {
    case 'stop':
      node.stop()
      context.later(DURATIONS[fault], fault, () => {
        // Like a supervisor, kill a process that is slow to stop.
        if (node.server?.stopping) node.kill(powerLoss)
        restartIfDown(node)
      })
      return
    case 'kill-at-change':
      node.killAfterChange(1 + context.random.below(20), powerLoss, restartLater)
      return
    default:
      node.kill(powerLoss)
      restartLater()
  }
}

export function restartIfDown(node: SimulatedNode): void {
  if (node.server === undefined && node.shouldRun) node.boot()
}

/** Makes random nodes permanently unavailable, while every group keeps a majority. */
export function injectPermanentFaults(
  cluster: SimulatedCluster,
  random: Random,
  redundancy: Redundancy
): void {
  for (const first of shuffled(random, cluster.intactNodes)) {
    if (random.below(3) === 0 || first.absence !== undefined) continue
    const nodes = failuresWith(cluster, random, first).find((set) => redundancy.canLose(set))
    for (const node of nodes ?? []) {
      const absence = pick(random, ABSENCES)
      node.markAbsent(absence)
      cluster.sim.trace(`${node.name} ${absence}`)
      begin(cluster, random, node, absence)
    }
  }
}

function begin(
  { network, nodes, clients }: SimulatedCluster,
  random: Random,
  node: SimulatedNode,
  absence: PermanentFault
): void {
  const { name } = node
  const others = nodes.filter((other) => other !== node).map((other) => other.name)
  // A network fault affects only these clients. The other clients still reach the node, and must
  // detect that it cannot serve them.
  const outside = clients.filter(() => random.below(2) === 0).map((client) => client.name)
  switch (absence) {
    case 'dead':
      node.kill(random.below(2) === 0)
      return
    case 'paused':
      node.process?.pause(Number.POSITIVE_INFINITY)
      return
    case 'cut-off':
      network.partition([name], [...others, ...outside])
      return
    case 'deaf':
      network.partition([...others, ...outside], [name], 'one')
      return
    case 'mute':
      network.partition([name], [...others, ...outside], 'one')
      return
    case 'hung-disk':
      node.disk.hangSyncs()
      return
    default:
      unreachable(absence)
  }
}
