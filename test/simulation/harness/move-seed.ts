import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { breakLinks } from '../faults/network.ts'
import { Swarm } from '../faults/swarm.ts'
import { awaitQuiescence, awaitRecovery } from './liveness.ts'
import { drawShape } from './shape.ts'

const CHAOS_MS = 20_000
const PARTITIONS_MAX = 4
const WRITE_EVERY_MS = 100

/**
 * Runs a cluster with changing members under random faults, with only a few writes. Such a run is
 * several times faster than one of `runSeed`. Throws a Violation.
 */
export function runMoveSeed(seed: number): SimulatedCluster {
  const sim = new Simulator(`moves ${seed}`)
  const random = sim.random.fork('shape')
  let shape = drawShape(random)
  while (shape.moves === undefined) shape = drawShape(random)
  const partitions = Math.min(PARTITIONS_MAX, shape.partitions)
  const cluster = new SimulatedCluster(sim, {
    ...shape,
    partitions,
    logs: Math.min(partitions, shape.logs),
    clients: 1
  })
  const swarm = new Swarm(cluster)
  const writer = sim.spawn('writer')
  let isWriting = true
  const write = (): void => {
    const operation = { type: 'put', key: utf8(`k${random.below(20)}`), value: utf8('v') } as const
    cluster.clients[0]?.call({ kind: 'mutate', operation }, 1_000, () => {})
    if (isWriting) sim.schedule(writer, WRITE_EVERY_MS, 'next write', write)
  }
  cluster.boot()
  cluster.runTo(CHAOS_MS, () => cluster.isHealthy)
  write()
  swarm.start()
  cluster.run(CHAOS_MS)
  swarm.stop(false)
  if (random.below(2) === 0) breakLinks(cluster, random)
  awaitRecovery(cluster, shape.limits)
  isWriting = false
  const { logBytesMax, segmentBytes } = { ...NODE_LIMITS, ...shape.limits }
  awaitQuiescence(cluster, logBytesMax + segmentBytes)
  return cluster
}
