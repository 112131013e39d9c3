import { expect, test } from 'vitest'
import { PROTOCOL_VERSION } from '../../../src/base/protocol/links/handshake.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { Upgrades } from './upgrades.ts'

const SHAPE = { nodes: 2, replicas: 1, partitions: 1, clients: 1, limits: {} }

function drawRun(version: number): { cluster: SimulatedCluster; upgrades: Upgrades } {
  for (let seed = 0; seed < 100; seed++) {
    const cluster = new SimulatedCluster(new Simulator(`upgrades ${seed}`), SHAPE)
    const upgrades = new Upgrades(cluster)
    if (cluster.nodes[0]?.version === version) return { cluster, upgrades }
  }
  throw new Error(`no run starts at version ${version}`)
}

test('some runs serve current clients at the previous version, and then upgrade', () => {
  const version = PROTOCOL_VERSION - 1
  const { cluster, upgrades } = drawRun(version)
  const seenByClient = () => cluster.clients[0]?.router.view?.map.clusterVersion
  cluster.boot()
  cluster.runTo(3_000, () => cluster.isHealthy && seenByClient() !== undefined)
  expect([cluster.isHealthy, seenByClient()]).toEqual([true, version])
  upgrades.start()
  const isUpgraded = () =>
    cluster.nodes.every(({ server }) => server?.versions.cluster === PROTOCOL_VERSION)
  expect(cluster.runTo(200_000, isUpgraded)).toBe(true)
  expect(cluster.network.malformed).toEqual([])
})
