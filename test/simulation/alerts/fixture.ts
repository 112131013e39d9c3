import { expect } from 'vitest'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import {
  type ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { awaitHealthy } from '../health/fixture.ts'
import { meterDisks } from './monitor.ts'

/** A healthy cluster with the default limits, and one partition so that hours pass quickly. */
export function startNodes(nodes: number, more: Partial<ClusterOptions> = {}): SimulatedCluster {
  const shape = { nodes, replicas: Math.min(nodes, 3), partitions: 1, clients: 1, limits: {} }
  const options = { ...shape, checksInvariants: false, ...more }
  const cluster = new SimulatedCluster(new Simulator('alerts'), options)
  meterDisks(cluster)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  cluster.run(5_000)
  awaitHealthy(cluster, 20_000)
  return cluster
}
