import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Swarm } from '../faults/swarm.ts'
import { BURST_MS_MAX, ContentionWorkload } from '../workloads/contention.ts'
import { LockWorkload } from '../workloads/locks.ts'
import { checkNobodyStarves } from '../workloads/wide-transactions.ts'
import { awaitQuiescence, awaitRecovery, settle } from './liveness.ts'
import { drawShape, hasDefaultLimits } from './shape.ts'
import type { ShapedDeps } from './workers.ts'

export interface LockSeedReport {
  readonly seed: string
  readonly simulatedMs: number
  readonly faults: number
  readonly calls: number
  /** Undefined if the seed passed. */
  readonly failure: string | undefined
}

const CHAOS_MS = 12_000
const HEALTHY_MS_MAX = 20_000
const SETTLED_MS_MAX = 20_000

/** Runs only the lock and contention workloads on a small cluster. Much faster than runSeed. */
export function runLockSeed(seed: string): LockSeedReport {
  const sim = new Simulator(`locks ${seed}`)
  const shape = drawShape(sim.random.fork('shape'))
  // Three fixed nodes. runSeed covers membership changes.
  const three = { nodes: 3, spares: 0, moves: undefined, replicas: 3, replicasMin: 3 }
  const few = { ...shape, ...three, partitions: Math.min(2, shape.partitions) }
  const cluster = new SimulatedCluster(sim, few)
  const swarm = new Swarm(cluster)
  const depsOf = (name: string): ShapedDeps => {
    return { random: sim.random.fork(name), process: sim.spawn(name), shape: few }
  }
  const locks = new LockWorkload(cluster, depsOf('locksmiths'))
  const contention = new ContentionWorkload(cluster, depsOf('rush'))
  const workloads = [locks, contention]
  let failure: string | undefined
  try {
    cluster.boot()
    cluster.runTo(HEALTHY_MS_MAX, () => cluster.isHealthy)
    for (const workload of workloads) workload.start()
    swarm.start()
    cluster.run(CHAOS_MS)
    swarm.stop(true)
    awaitRecovery(cluster, few.limits)
    for (const workload of workloads) workload.stop()
    const busy = (): string | undefined => {
      const inFlight = workloads.reduce((sum, workload) => sum + workload.inFlight, 0)
      return inFlight === 0 ? undefined : `${inFlight} lock operations are still in flight`
    }
    settle(cluster, SETTLED_MS_MAX, busy)
    if (hasDefaultLimits(few)) contention.burst()
    settle(cluster, BURST_MS_MAX, busy)
    if (hasDefaultLimits(few)) checkNobodyStarves(cluster, sim.random.fork('wide'))
    locks.readAll()
    contention.readAll()
    settle(cluster, SETTLED_MS_MAX, busy)
    const { logBytesMax, segmentBytes } = { ...NODE_LIMITS, ...few.limits }
    awaitQuiescence(cluster, logBytesMax + segmentBytes)
    locks.check()
    contention.check()
  } catch (error) {
    if (!(error instanceof Error)) throw error
    failure = error instanceof Violation ? error.message : (error.stack ?? error.message)
  }
  const calls = workloads.reduce((sum, workload) => sum + workload.calls, 0)
  return { seed, simulatedMs: sim.now, faults: swarm.count, calls, failure }
}
