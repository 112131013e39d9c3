import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { drawHistory } from '../faults/history.ts'
import { Swarm } from '../faults/swarm.ts'
import { awaitQuiescence, awaitRecovery, settle } from '../harness/liveness.ts'
import { drawShape } from '../harness/shape.ts'
import { HistoryWorkload } from '../workloads/history/workload.ts'
import { checkFrozenNode, checkKeyCounts } from './final-checks.ts'
import { RedisWorkload } from './workload.ts'

const CALM_MS = 1_000
const CHAOS_MS = 12_000
const HEALTHY_MS_MAX = 20_000
const SETTLED_MS_MAX = 60_000
const PARTITIONS_MAX = 4

/**
 * Runs the Redis workload on a random cluster under random faults of every kind. Returns the number
 * of commands that were answered, or throws a Violation.
 */
export function runRedisSeed(seed: number): number {
  const sim = new Simulator(`redis ${seed}`)
  const shape = drawShape(sim.random.fork('shape'))
  const partitions = Math.min(PARTITIONS_MAX, shape.partitions)
  // With every other seed, all calls are evaluated in workers, and each row is a chunk of its own.
  const limits =
    seed % 2 === 0
      ? { ...shape.limits, redisInlineUnitsMax: 0, redisChunkRowsMax: 1 }
      : shape.limits
  const { mode, history } = drawHistory(sim)
  const cluster = new SimulatedCluster(sim, { ...shape, history, partitions, limits })
  const swarm = new Swarm(cluster, mode)
  const moments = mode === 'off' ? undefined : new HistoryWorkload(cluster, partitions)
  const workload = new RedisWorkload(cluster, {
    random: sim.random.fork('redis'),
    process: sim.spawn('redis')
  })
  const unanswered = (): string | undefined =>
    workload.inFlight === 0 ? undefined : `${workload.inFlight} commands have no reply`
  cluster.boot()
  cluster.runTo(HEALTHY_MS_MAX, () => cluster.isHealthy)
  workload.start()
  moments?.start()
  cluster.run(CALM_MS)
  swarm.start()
  cluster.run(CHAOS_MS)
  swarm.stop()
  cluster.network.resetLatency()
  awaitRecovery(cluster, shape.limits)
  workload.stop()
  moments?.stop()
  settle(cluster, SETTLED_MS_MAX, unanswered)
  moments?.finish()
  workload.readAll()
  settle(cluster, SETTLED_MS_MAX, unanswered)
  checkKeyCounts(cluster)
  checkFrozenNode(cluster, sim.random.fork('frozen'))
  const { logBytesMax, segmentBytes } = { ...NODE_LIMITS, ...shape.limits }
  awaitQuiescence(cluster, logBytesMax + segmentBytes)
  const [malformed] = cluster.network.malformed
  if (malformed !== undefined) throw new Violation(`a node could not read a frame: ${malformed}`)
  workload.check()
  return workload.answered
}
