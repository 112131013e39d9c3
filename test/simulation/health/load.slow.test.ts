import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { summarizeLoad } from '../../../src/cli/cluster/load.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { nodeOf, poll, startHealthy } from './fixture.ts'

// Goal: the status shows the true load, and never takes an unknown one for zero. Method: run a
// known load, and poll the nodes as the command does.

const IDLE = { busy: 0, requests: 0, transactions: 0, twoPhaseCommits: 0 }

const loadsOf = (cluster: SimulatedCluster) => Object.values(summarizeLoad(poll(cluster)).nodes)

/** Five times a second: a get, a transaction in one partition, and one in all partitions. */
function runLoad(cluster: SimulatedCluster): void {
  const [client] = cluster.clients
  for (let i = 0; i < 35; i++) {
    client?.call({ kind: 'get', key: utf8('key'), consistency: 'strong' }, 1_000, () => {})
    for (const prefix of ['{tag}', '']) {
      const writes = [...'abcdefgh'].map(
        (name) => ({ type: 'delete', key: utf8(prefix + name) }) as const
      )
      client?.call({ kind: 'transact', checks: [], writes }, 1_000, () => {})
    }
    cluster.run(200)
  }
}

test.each([
  [1, 0],
  [2, 0.5]
])('with %i logs, the share of two-phase commit is %d', (logs, share) => {
  const cluster = startHealthy(3, { partitions: 2 })
  expect(requestChange(cluster, { type: 'set', settings: { logs } })).toBe('')
  cluster.run(5_000)
  runLoad(cluster)
  expect(summarizeLoad(poll(cluster)).twoPhaseShare).toBeCloseTo(share, 1)
  expect(loadsOf(cluster).reduce((sum, load) => sum + (load?.requests ?? 0), 0)).toBeCloseTo(15, 0)
  cluster.run(7_000)
  expect(loadsOf(cluster)).toEqual([IDLE, IDLE, IDLE])
  expect(summarizeLoad(poll(cluster)).twoPhaseShare).toBeNull()
})

test('the load of a node is unknown while it is down or has just started', () => {
  const cluster = startHealthy(3)
  const node = nodeOf(cluster, 3)
  node.kill()
  expect(loadsOf(cluster)).toEqual([IDLE, IDLE, null])
  node.boot()
  node.process?.setUtilization(0.4)
  cluster.run(500)
  expect(node.server?.view()?.loads?.size).toBe(0)
  cluster.run(2_000)
  expect(loadsOf(cluster)).toEqual([IDLE, IDLE, { ...IDLE, busy: 0.4 }])
})

test('a busy time that decreases counts as idle', () => {
  const cluster = startHealthy(3)
  const { process } = nodeOf(cluster, 3)
  // Under an emulated clock, the idle time of the event loop can advance faster than the clock.
  if (process !== undefined) process.busyMs = () => -cluster.sim.now
  cluster.run(3_000)
  expect(loadsOf(cluster)).toEqual([IDLE, IDLE, IDLE])
})
