import { expect, test } from 'vitest'
import { SimulatedCluster } from '../../../src/simulation/cluster.ts'
import { Simulator } from '../../../src/simulation/simulator.ts'
import { awaitQuiescence, awaitRecovery, electionTimeoutMs } from './liveness.ts'

const shape = { nodes: 3, replicas: 3, partitions: 2, clients: 1, limits: {} }

function startCluster(): SimulatedCluster {
  const cluster = new SimulatedCluster(new Simulator('alive'), shape)
  cluster.boot()
  cluster.runTo(20_000, () => cluster.isHealthy)
  return cluster
}

test('a whole cluster is found alive and at rest, and so is what is left of one', () => {
  const cluster = startCluster()
  awaitRecovery(cluster, {})
  awaitQuiescence(cluster, 1e6)
  cluster.nodes[0]?.markAbsent('dead')
  cluster.nodes[0]?.kill()
  awaitRecovery(cluster, {})
  awaitQuiescence(cluster, 1e6)
})

test('who should be there and is not, and a group without a majority, are told', () => {
  const cluster = startCluster()
  cluster.nodes[0]?.kill()
  expect(() => awaitRecovery(cluster, {})).toThrow('node1: is down')
  cluster.nodes[0]?.markAbsent('dead')
  cluster.nodes[1]?.markAbsent('dead')
  cluster.nodes[1]?.kill()
  const before = cluster.sim.now
  expect(() => awaitRecovery(cluster, {})).toThrow('node3 knows no leader')
  expect(cluster.sim.now - before).toBeLessThan(11 * electionTimeoutMs(cluster, {}))
})

test('a leader that leads nobody is no leader, and a log out of bounds is told', () => {
  const cluster = startCluster()
  expect(cluster.leadershipProblem).toBeUndefined()
  for (const node of cluster.nodes) {
    for (const { group, isLeader } of node.server?.host.replicas() ?? []) {
      if (group === 1 && isLeader) node.markAbsent('paused')
    }
  }
  expect(cluster.leadershipProblem).toMatch(
    /^group [01]: node. follows node., and undefined leads$/
  )
  expect(() => awaitQuiescence(startCluster(), 1)).toThrow('too large a log')
})
