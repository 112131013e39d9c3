import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: a node is ready when it can serve some partition. Failures elsewhere or rejection by a
// minority must not take it out of a load balancer.

function startCluster(seed: string, nodes: number): SimulatedCluster {
  const cluster = new SimulatedCluster(new Simulator(seed), {
    nodes,
    partitions: 16,
    replicas: 3,
    clients: 0,
    limits: {}
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  return cluster
}

test('a restarted node gets ready although some partitions have no majority', () => {
  const cluster = startCluster('lost majority', 5)
  const [first, second, third] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  for (const node of [first, second, third]) node.kill()
  third.boot()
  cluster.run(10_000)
  expect(third.server?.notReadyReasons.join()).toMatch(
    /^\d+ partitions are waiting for their first leader$/
  )
  const isReady = (): boolean => third.server?.notReadyReasons.length === 0
  expect(cluster.runTo(30_000, isReady)).toBe(true)
})

test('a node without any majority is not ready', () => {
  const cluster = startCluster('alone', 3)
  const [first, ...others] = cluster.nodes as [SimulatedNode, ...SimulatedNode[]]
  for (const node of cluster.nodes) node.kill()
  first.boot()
  cluster.run(60_000)
  expect(first.server?.notReadyReasons).toHaveLength(1)
  for (const node of others) node.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
})

test('a node is unready only when a majority rejects it', () => {
  const cluster = startCluster('refused', 3)
  const [first, second, third] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  first.server?.linkLog.onRefusedBy(second.name, 'unknown_node')
  expect(first.server?.notReadyReasons).toEqual([])
  first.server?.linkLog.onRefusedBy(third.name, 'unknown_node')
  expect(first.server?.notReadyReasons).toHaveLength(2)
})

test('a node with a new address is ready only when the map has that address', () => {
  const cluster = startCluster('new address', 3)
  for (const node of cluster.nodes) {
    node.kill()
    node.http = `http://${node.name}:1`
    node.boot()
    const isReady = (): boolean => node.server?.notReadyReasons.length === 0
    for (let ms = 0; ms < 10_000 && !isReady(); ms++) cluster.run(1)
    expect(isReady()).toBe(true)
    expect(node.server?.membership.record?.http).toBe(node.http)
  }
})
