import { expect, test } from 'vitest'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../../../src/base/protocol/keys/partitioning.ts'
import { LeaderTable } from '../../../../../src/core/server/balancing/leader-table.ts'
import type { SimulatedNode } from '../../../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../../../src/testing/simulation/simulator.ts'
import { RecordingLogger } from '../../../../support/server/recording-logger.ts'
import { SimulatedCluster } from '../../../../support/simulation/simulated-cluster.ts'

// Goal: the local client uses the leaders that its node knows, instead of trying nodes that may
// hang.

const PARTITIONS = 16
const KEYS = Array.from({ length: 64 }, (_, i) => `key${i}`)

function formCluster(seed: string): {
  cluster: SimulatedCluster
  nodes: SimulatedNode[]
  log: RecordingLogger
} {
  const log = new RecordingLogger(true)
  const cluster = new SimulatedCluster(new Simulator(seed), {
    nodes: 3,
    partitions: PARTITIONS,
    replicas: 3,
    clients: 1,
    limits: {},
    logger: log
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  log.lines.length = 0
  return { cluster, nodes: [...cluster.nodes], log }
}

const groupOf = (key: string): number => groupOfPartition(partitionOf(utf8(key), PARTITIONS))

function put({ server }: SimulatedNode, key: string, done = (): void => {}): void {
  const operation = { type: 'put', key: utf8(key), value: utf8('value') } as const
  server?.localClient.call({ kind: 'mutate', operation }, { timeoutMs: 20_000 }, done)
}

test('a call for a partition that the node leads stays local', () => {
  const { cluster, nodes } = formCluster('own')
  const [node, ...others] = nodes as [SimulatedNode, ...SimulatedNode[]]
  const isOwn = (key: string): boolean =>
    node.server?.nodeReplicas.get(groupOf(key))?.isLeader === true
  const own = KEYS.filter(isOwn)
  expect(new Set(own.map(groupOf)).size).toBeGreaterThan(3)
  // A request sent to another node would now hang.
  for (const { process } of others) process?.pause(5_000)
  for (const key of own) put(node, key)
  cluster.run(50)
  expect(node.server?.requestHandler.inFlight).toBe(own.length)
})

test('a call for another partition goes directly to its leader', () => {
  const { cluster, nodes, log } = formCluster('others')
  // Leaders broadcast their status once a second.
  cluster.run(1_100)
  let answered = 0
  for (const node of nodes) {
    for (const key of KEYS) put(node, key, () => answered++)
  }
  expect(cluster.runTo(1_000, () => answered === nodes.length * KEYS.length)).toBe(true)
  expect(log.of('request').filter(({ code }) => code === 'not_leader')).toEqual([])
})

test('reports a leader once per term, and again after it was forgotten', () => {
  const leaders = new LeaderTable()
  expect(
    leaders.update('a', [
      [1, 5],
      [2, 5]
    ])
  ).toEqual([1, 2])
  expect(
    leaders.update('a', [
      [1, 5],
      [2, 6]
    ])
  ).toEqual([2])
  expect(leaders.update('b', [[1, 4]])).toEqual([])
  expect(leaders.update('b', [[1, 7]])).toEqual([1])
  expect([leaders.leaderOf(1, undefined), leaders.leaderOf(2, undefined)]).toEqual(['b', 'a'])
  leaders.forget('b')
  expect(leaders.leaderOf(1, undefined)).toBeUndefined()
  expect(leaders.update('b', [[1, 7]])).toEqual([1])
})
