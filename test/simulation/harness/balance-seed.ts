import type { Random } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { MEASURE_MS } from '../../../src/base/protocol/timing.ts'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Swarm } from '../faults/swarm.ts'
import { startsOutdated } from '../faults/upgrades.ts'
import { newestMap } from '../invariants/placement.ts'
import { awaitQuiescence, awaitRecovery } from './liveness.ts'
import { drawShape } from './shape.ts'

const PARTITIONS = 8
const NODES_MIN = 4
const TENANTS = 12
const WRITE_EVERY_MS = 200
const CHAOS_MS = 10_000
/** With these, a value counts as 100 MiB, and partitions may move again after 3 s. */
const BALANCING = { sizeFactor: 2 ** 20, balanceAfterMs: 500 }
const VALUE = utf8('v'.repeat(100))
/** Covers the next report of sizes, and the moves that it may start. */
const CALM_MS = MEASURE_MS + 4 * BALANCING.balanceAfterMs
/** Once the writes have ended, the last report and each move can change the known sizes. */
const MOVING_MS_MAX = 3 * CALM_MS

/**
 * Runs a cluster whose tenants grow unevenly. The faults begin with the first move for balance.
 * Afterwards, the nodes must become even, and the moves must end. Throws a Violation.
 */
export function runBalanceSeed(seed: number): SimulatedCluster {
  let sim = new Simulator(`balance ${seed}`)
  // A cluster of the previous version knows no sizes.
  for (let i = 0; startsOutdated(sim); i++) sim = new Simulator(`balance ${seed} ${i}`)
  const random = sim.random.fork('shape')
  const placement = pick(random, ['sets', 'sets', 'partitions'] as const)
  let shape = drawShape(random, placement)
  while (
    shape.moves === undefined ||
    shape.nodes - (shape.spares ?? 0) < Math.max(NODES_MIN, shape.replicas + 1)
  )
    shape = drawShape(random, placement)
  const limits = { ...shape.limits, ...BALANCING }
  const logs = 1 + random.below(2)
  const cluster = new SimulatedCluster(sim, {
    ...shape,
    limits,
    partitions: PARTITIONS,
    logs,
    clients: 1
  })
  const swarm = new Swarm(cluster)
  cluster.boot()
  cluster.runTo(CHAOS_MS, () => cluster.isHealthy)
  const stopWriting = growTenants(cluster, random)
  cluster.runTo(CALM_MS, () => newestMap(cluster)?.destinations !== undefined)
  swarm.start()
  cluster.run(CHAOS_MS)
  swarm.stop(false)
  awaitRecovery(cluster, limits)
  stopWriting()
  const { logBytesMax, segmentBytes } = { ...NODE_LIMITS, ...limits }
  // Each move takes a new replica id.
  const moves = () => newestMap(cluster)?.nextReplica
  awaitQuiescence(cluster, logBytesMax + segmentBytes)
  for (const end = sim.now + MOVING_MS_MAX; sim.now < end;) {
    const before = moves()
    if (!cluster.runTo(CALM_MS, () => moves() !== before)) return cluster
    awaitQuiescence(cluster, logBytesMax + segmentBytes)
  }
  throw new Violation(`partitions still move after ${MOVING_MS_MAX} ms without writes`)
}

/** Adds keys to tenants by Zipf's law, whose ranks sometimes change. Returns how to stop. */
function growTenants({ sim, clients }: SimulatedCluster, random: Random): () => void {
  const ranks = Array.from({ length: TENANTS }, (_, rank) =>
    Array.from({ length: Math.floor(TENANTS / (rank + 1)) }, () => rank)
  ).flat()
  const writer = sim.spawn('writer')
  let [largest, keys, isWriting] = [random.below(1_000), 0, true]
  const write = (): void => {
    if (random.below(50) === 0) largest += random.below(TENANTS)
    const key = utf8(`{t${largest + pick(random, ranks)}}${keys++}`)
    clients[0]?.call(
      { kind: 'mutate', operation: { type: 'put', key, value: VALUE } },
      1_000,
      () => {}
    )
    if (isWriting) sim.schedule(writer, WRITE_EVERY_MS, 'next write', write)
  }
  write()
  return () => {
    isWriting = false
  }
}
