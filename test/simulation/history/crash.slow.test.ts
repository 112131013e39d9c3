import { expect, test } from 'vitest'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { advanceStamps, FULL_HISTORY } from '../faults/history.ts'
import { settle } from '../harness/liveness.ts'
import { RedisWorkload } from '../redis/workload.ts'
import { HistoryWorkload } from '../workloads/history/workload.ts'
import { WatchWorkload } from '../workloads/watches.ts'

// The history workload of the seeds, with few faults and many calls.

const SHAPE = { nodes: 3, replicas: 3, partitions: 4, clients: 3, limits: { recentChangesMax: 1 } }
const STEPS_MIN = 80
const STEPS_MAX = 400
const PAGES_MIN = 1
const STEP_MS = 40
const SPEED = 12

test('snapshots, the feed and watches show the committed changes, also after a power cut', () => {
  const sim = new Simulator('history')
  const cluster = new SimulatedCluster(sim, { ...SHAPE, history: FULL_HISTORY })
  const depsOf = (name: string) => ({ random: sim.random.fork(name), process: sim.spawn(name) })
  const history = new HistoryWorkload(cluster, SHAPE.partitions)
  const redis = new RedisWorkload(cluster, depsOf('redis'))
  const watches = new WatchWorkload(cluster, { ...depsOf('watch'), shape: SHAPE }, '')
  const leads = sim.random.fork('leads')
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  history.start(SPEED)
  redis.start()
  watches.start()
  for (let step = 0; step < STEPS_MAX; step++) {
    if (step >= STEPS_MIN && history.compared['Redis pages'] >= PAGES_MIN) break
    advanceStamps(cluster, leads, step * STEP_MS)
    cluster.run(STEP_MS)
  }
  history.stop()
  redis.stop()
  for (const node of cluster.nodes) node.kill(true)
  cluster.boot()
  history.finish()
  watches.catchUp()
  settle(cluster, 30_000, () => watches.behind)
  watches.check()
  const { compared } = history
  const counts = [compared['Redis pages'], compared['successive calls'], watches.calls]
  expect(counts).not.toContain(0)
})
