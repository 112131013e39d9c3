import { expect, test } from 'vitest'
import { groupOf } from '../../../src/client/routing/calls/transaction-plan.ts'
import { scaled, seeds } from '../../scale.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { drawShape } from '../harness/shape.ts'
import { WriteOrderWorkload } from '../workloads/write-order.ts'

// Branches with different keys, refusals and a lost partition, all at once.

const PARTITIONS = 8
const SHAPE = { partitions: PARTITIONS, replicas: 1, placement: 'partitions' } as const

test.each(seeds(scaled(3, 40)))('writes keep their order in an outage: seed %i', (seed) => {
  const cluster = startCluster(`write order ${seed}`, 4, 0, SHAPE)
  const { sim, nodes } = cluster
  const random = sim.random.fork('write order')
  const deps = { random, process: sim.spawn('write order'), shape: drawShape(random) }
  const workload = new WriteOrderWorkload(cluster, deps)
  workload.start(200)
  cluster.run(2_000)
  const victim = nodes[random.below(nodes.length)]
  const lost = Array.from(victim?.server?.nodeReplicas.replicas() ?? [], ({ group }) => group)
  victim?.kill()
  cluster.run(12_000)
  victim?.boot()
  cluster.run(4_000)
  workload.stop()
  expect(cluster.runTo(20_000, () => workload.inFlight === 0)).toBe(true)
  workload.check()
  const isHealthy = (key: Uint8Array): boolean => !lost.includes(groupOf(key, PARTITIONS))
  const { undecided } = workload
  expect(undecided.length).toBeGreaterThan(0)
  expect(undecided.filter(({ keys }) => keys.every(isHealthy)).map((it) => it.failed)).toEqual([])
})
