import { expect, test } from 'vitest'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { awaitQuiescence, awaitRecovery, electionTimeoutMs } from './liveness.ts'

const shape = { nodes: 3, replicas: 3, partitions: 2, clients: 1 }

function startCluster(limits = {}): SimulatedCluster {
  const cluster = new SimulatedCluster(new Simulator('alive'), { ...shape, limits })
  cluster.boot()
  cluster.runTo(20_000, () => cluster.isHealthy)
  return cluster
}

test('the liveness checks pass with all nodes and with a majority', () => {
  const cluster = startCluster()
  awaitRecovery(cluster, {})
  awaitQuiescence(cluster, 1e6)
  cluster.nodes[0]?.markAbsent('dead')
  cluster.nodes[0]?.kill()
  awaitRecovery(cluster, {})
  awaitQuiescence(cluster, 1e6)
})

test('reports a node that is down and a group without a majority', () => {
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

test('reports a slow check of restarted nodes if all members answer', () => {
  const limits = { tickMs: 25 }
  const cluster = startCluster(limits)
  for (const node of cluster.nodes) node.kill()
  for (const node of cluster.nodes) {
    node.boot()
    const whenDurable = (done: () => void): void => void node.process?.timers.after(7_000, done)
    Object.assign(node.server?.membership.rollbackDetector ?? {}, { whenDurable })
  }
  cluster.runTo(1_000, () => cluster.leadershipProblem !== undefined)
  expect(() => awaitRecovery(cluster, limits)).toThrow('not resolved after 5000 ms')
})

test('reports an absent leader and an oversized log', () => {
  const cluster = startCluster()
  expect(cluster.leadershipProblem).toBeUndefined()
  for (const node of cluster.nodes) {
    for (const { group, isLeader } of node.server?.nodeReplicas.replicas() ?? []) {
      if (group === 1 && isLeader) node.markAbsent('paused')
    }
  }
  expect(cluster.leadershipProblem).toMatch(/^group [01]: node. follows node., not undefined$/)
  expect(() => awaitQuiescence(startCluster(), 1)).toThrow('a log is too large')
})
