import { expect, test } from 'vitest'
import { clusterStatus } from '../../../src/core/placement/status/cluster-status.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { scaled } from '../../scale.ts'
import { fill, missingKeys, replicaCounts } from '../../support/simulation/cluster.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { placementProblem } from '../invariants/placement.ts'
import { awaitHealthy, nodeOf, poll, startHealthy, statusAt, stoppable } from './fixture.ts'

// Goal: `healthy` means that every replica is reachable and current now.

type Fault = (node: SimulatedNode, cluster: SimulatedCluster) => void

const othersThan = ({ name }: SimulatedNode, { nodes, clients }: SimulatedCluster): string[] =>
  [...nodes, ...clients].map((other) => other.name).filter((other) => other !== name)

const FAULTS = {
  killed: (node) => node.kill(),
  stopping: (node) => node.stop(),
  frozen: (node) => node.process?.pause(Number.POSITIVE_INFINITY),
  deaf: (node, cluster) => cluster.network.partition(othersThan(node, cluster), [node.name], 'one'),
  mute: (node, cluster) => cluster.network.partition([node.name], othersThan(node, cluster), 'one')
} satisfies Record<string, Fault>
const FAULT_NAMES = Object.keys(FAULTS) as (keyof typeof FAULTS)[]

test.for(FAULT_NAMES)('a node that is %s is down at once, and no other may stop', (fault) => {
  const cluster = startHealthy(3)
  expect(stoppable(cluster)).toEqual(['node1', 'node2', 'node3'])
  FAULTS[fault](nodeOf(cluster, 3), cluster)
  const { health, nodes } = clusterStatus(poll(cluster))
  expect(health).not.toBe('healthy')
  expect(nodes.map(({ state }) => state)).toEqual(['up', 'up', 'down'])
  cluster.run(3_000)
  expect(stoppable(cluster)).toEqual(['node3'])
  expect(statusAt(cluster, 1).health).toBe('degraded')
})

test('without a majority the cluster is unavailable before its leaders step down', () => {
  const cluster = startHealthy(3)
  for (const number of [2, 3]) nodeOf(cluster, number).kill()
  const { health, partitions } = clusterStatus(poll(cluster))
  expect([health, ...new Set(partitions.map(({ leader }) => leader))]).toEqual([
    'unavailable',
    null
  ])
})

test('a restarted node counts once it is current', () => {
  const cluster = startHealthy(3)
  const node = nodeOf(cluster, 3)
  // The client has to ask the node through another one.
  cluster.network.setFirewall('client1', [node.name])
  cluster.clients[0]?.restart()
  node.kill()
  fill(cluster, 20)
  node.disk.syncDelayMs = 1_500
  node.boot()
  cluster.runTo(10_000, () => statusAt(cluster, 1).nodes[2]?.reachable === true)
  cluster.run(700)
  const { health, nodes, partitions } = clusterStatus(poll(cluster))
  expect([health, nodes[2]?.state]).toEqual(['degraded', 'up'])
  expect(partitions.flatMap(({ lagging = [] }) => lagging)).toContain('node3')
  expect(stoppable(cluster)).toEqual(['node3'])
  node.disk.syncDelayMs = 0
  cluster.run(4_000)
  expect(clusterStatus(poll(cluster)).health).toBe('healthy')
  expect(stoppable(cluster)).toHaveLength(3)
})

const MOVES = { moves: { replaceAfterMs: 10_000 }, partitions: 2 }

test('a node whose disk hangs is shown and replaced, even if nobody writes', () => {
  const cluster = startHealthy(4, MOVES)
  fill(cluster, 10)
  cluster.run(1_000)
  const node = nodeOf(cluster, 4)
  node.disk.hangSyncs()
  cluster.run(3_500)
  expect(statusAt(cluster, 1)).toMatchObject({ nodes: [{}, {}, {}, { stalled: true }] })
  expect(stoppable(cluster)).toEqual(['node4'])
  node.markAbsent('hung-disk')
  expect(cluster.runTo(30_000, () => placementProblem(cluster) === undefined)).toBe(true)
  const { epoch } = statusAt(cluster, 1)
  cluster.run(12_000)
  expect(statusAt(cluster, 1)).toMatchObject({ epoch, nodes: [{}, {}, {}, { state: 'down' }] })
  expect(replicaCounts(cluster)).toMatchObject({ node1: 2, node2: 2, node3: 2 })
  expect(missingKeys(cluster, 10)).toEqual([])
  node.disk.resumeSyncs()
  awaitHealthy(cluster, 10_000)
})

const ONE_WAY_FAULTS = ['deaf', 'mute'] as const

test.for(ONE_WAY_FAULTS.slice(0, scaled(1, 2)))(
  'a node that is %s for good is replaced',
  (fault) => {
    const cluster = startHealthy(4, MOVES)
    const node = nodeOf(cluster, 4)
    FAULTS[fault](node, cluster)
    node.markAbsent(fault)
    expect(cluster.runTo(30_000, () => placementProblem(cluster) === undefined)).toBe(true)
    expect(replicaCounts(cluster)).toMatchObject({ node1: 2, node2: 2, node3: 2 })
  }
)
