import { expect, test } from 'vitest'
import { spawn } from '../../../src/base/platform/coroutine.ts'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { statusResult, summarizeView } from '../../../src/cli/cluster/status.ts'
import {
  findMoment,
  type MomentOutcome
} from '../../../src/client/operations/moments/history-range.ts'
import { UNIX_START } from '../../../src/testing/simulation/simulator.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { routerOf } from '../backup/cluster-fixture.ts'
import { checkDatesFollowClocks } from '../harness/dates.ts'
import { nodeOf, poll, serverOf, startHealthy, statusAt } from './fixture.ts'

const HOUR_MS = 3_600_000
const HISTORY = { historyMs: HOUR_MS, historyBytes: 2 ** 26 }
const RECORDED_MS = 7_000

const trueDate = ({ sim }: SimulatedCluster): number => Math.round(UNIX_START + sim.now)

/** How far the date of each running node is from the true one, in whole seconds. */
const errorsOf = (cluster: SimulatedCluster): readonly number[] =>
  cluster.nodes.flatMap(({ server }) =>
    server ? Math.round((server.calendar.now() - trueDate(cluster)) / 1_000) || 0 : []
  )

function resolve(cluster: SimulatedCluster, date: number): MomentOutcome {
  const query = { map: poll(cluster).map, timeoutMs: 5_000, at: new Date(date) }
  return awaitResult(cluster, (done) => spawn(findMoment(routerOf(cluster), query), done))
}

const statusText = (cluster: SimulatedCluster): string =>
  `${statusResult(summarizeView(poll(cluster))).plain?.()}`

test.each([1, 3, 6])('the dates of %d nodes follow a bare majority of their clocks', (nodes) => {
  const cluster = startHealthy(nodes, { history: HISTORY, partitions: 1 })
  checkDatesFollowClocks(cluster, seededRandom(`dates ${nodes}`))
  expect(poll(cluster).map.clockCorrections).toHaveLength(2)
})

test('half of the clocks change nothing, even if the other nodes are down', () => {
  const cluster = startHealthy(6, { partitions: 1 })
  for (const number of [1, 2, 3]) nodeOf(cluster, number).setClock(HOUR_MS)
  cluster.run(RECORDED_MS)
  for (const number of [4, 5]) nodeOf(cluster, number).kill()
  cluster.run(RECORDED_MS)
  expect(errorsOf(cluster)).toEqual([0, 0, 0, 0])
  expect(statusAt(cluster, 1).clock).toBeUndefined()
})

test('a correction survives a reboot of all machines, and drift needs no second one', () => {
  const cluster = startHealthy(3, { partitions: 1 })
  for (const node of cluster.nodes) node.setClock(-3_000)
  cluster.run(RECORDED_MS)
  expect(statusText(cluster)).toMatch(/^clock +dates corrected at .*Z; cluster time is 3s ahead/m)
  for (const node of cluster.nodes) {
    node.kill()
    node.restartMachine()
    node.boot()
  }
  expect(errorsOf(cluster)).toEqual([-3, -3, -3])
  cluster.run(20_000)
  const { calendar, deps } = serverOf(cluster, 1)
  expect(Math.abs(calendar.now() - deps.clock.wall())).toBeLessThan(4)
  expect(poll(cluster).map.clockCorrections).toHaveLength(1)
})

test('a date from clocks that were wrong too briefly to be recorded is refused', () => {
  const cluster = startHealthy(1, { history: HISTORY, partitions: 1 })
  cluster.run(RECORDED_MS)
  nodeOf(cluster, 1).setClock(3_000)
  cluster.run(1_500)
  const shown = trueDate(cluster) + 2_800
  nodeOf(cluster, 1).setClock(-3_000)
  cluster.run(RECORDED_MS)
  expect(poll(cluster).map.clockCorrections).toBeUndefined()
  expect(resolve(cluster, shown)).toMatchObject({
    failure: { message: expect.stringMatching(/ambiguous.*set back by 3s/) }
  })
  expect(resolve(cluster, trueDate(cluster) - 100).ok).toBe(true)
})
