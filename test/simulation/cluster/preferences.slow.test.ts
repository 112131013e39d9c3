import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import {
  type ClusterMap,
  decodeClusterMap,
  encodeClusterMap
} from '../../../src/base/protocol/cluster/map.ts'
import type { OperatorChange } from '../../../src/base/protocol/cluster/operation.ts'
import { SYSTEM_GROUP } from '../../../src/base/protocol/ids.ts'
import { computePlan } from '../../../src/core/placement/status/preview.ts'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { longTest } from '../../long-test.ts'
import { scaled, seeds } from '../../scale.ts'
import {
  fill,
  missingKeys,
  replicaCounts,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { NOTHING_KNOWN } from '../../support/state/cluster-maps.ts'
import { Swarm } from '../faults/swarm.ts'
import { awaitQuiescence, awaitRecovery, settle } from '../harness/liveness.ts'
import { drawShape } from '../harness/shape.ts'
import { newestMap, placementProblem } from '../invariants/placement.ts'

const PARTITIONS = 8

const setZones = (...leaderZones: string[]): OperatorChange => ({
  type: 'set',
  settings: { leaderZones }
})

const mapOf = (cluster: SimulatedCluster) => newestMap(cluster) as ClusterMap

/** How many partitions each node leads. */
function leads({ nodes }: SimulatedCluster): number[] {
  return nodes.map(
    ({ server }) =>
      [...(server?.nodeReplicas.replicas() ?? [])].filter(
        (it) => it.isLeader && it.group !== SYSTEM_GROUP
      ).length
  )
}

function awaitLeads(cluster: SimulatedCluster, expected: readonly number[]): void {
  cluster.runTo(20_000, () => leads(cluster).join() === expected.join())
  expect(leads(cluster)).toEqual(expected)
}

function previewedLeads(cluster: SimulatedCluster, change: OperatorChange): number[] {
  const view = { map: mapOf(cluster), leaders: [], ...NOTHING_KNOWN }
  const plan = computePlan({ view, waiting: [], isSettled: true }, [change])
  return 'code' in plan ? [] : (plan.leaders?.map(({ later }) => later) ?? [])
}

test.each(scaled([2], [1, 2, PARTITIONS]))('leaders stay in their zones: %i logs', (logs) => {
  const cluster = startCluster('zones', 3, 0, { zones: 3, partitions: PARTITIONS, logs })
  const [first, second, third] = cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  expect(requestChange(cluster, setZones('zone9'))).toContain('no node is in the zone "zone9"')
  expect(requestChange(cluster, setZones('zone3'))).toBe('')
  awaitLeads(cluster, [0, 0, PARTITIONS])
  expect(
    cluster.runTo(10_000, () => third.server?.nodeReplicas.get(SYSTEM_GROUP)?.isLeader === true)
  ).toBe(true)

  // Without a leader zone the others lead, and a node that has just returned does not.
  third.kill()
  cluster.run(12_000)
  fill(cluster, 4)
  third.boot()
  cluster.run(2_500)
  expect(leads(cluster)[2]).toBe(0)
  awaitLeads(cluster, [0, 0, PARTITIONS])

  const previewed = previewedLeads(cluster, setZones('zone1', 'zone2'))
  expect(previewed).toEqual(logs === 1 ? expect.arrayContaining([PARTITIONS, 0]) : [4, 4, 0])
  expect(requestChange(cluster, setZones('zone1', 'zone2'))).toBe('')
  awaitLeads(cluster, previewed)
  // The third node wins the elections, and then hands over to the zone that is left.
  const [lost, left] = previewed[0] === 0 ? [second, first] : [first, second]
  const heal = cluster.network.partition([left.name], [lost.name, third.name])
  // It falls behind, so it cannot win.
  cluster.run(3_000)
  fill(cluster, 30)
  lost.kill()
  heal()
  awaitLeads(
    cluster,
    cluster.nodes.map((node) => (node === left ? PARTITIONS : 0))
  )
})

longTest('a weight moves leaders and replicas, and survives a restart of its node', () => {
  const cluster = startCluster('weights', 4, 1, { partitions: 16, replicas: 3, logs: 16 })
  const [first, , , spare] = cluster.nodes as [SimulatedNode, ...SimulatedNode[]]
  fill(cluster, 20)
  const double = { type: 'weight', node: 'node1', weight: 2 } as const
  expect(previewedLeads(cluster, double)).toEqual([8, 4, 4])
  expect(requestChange(cluster, double)).toBe('')
  awaitLeads(cluster, [8, 4, 4, 0])

  spare?.boot()
  cluster.run(3_000)
  expect(requestChange(cluster, { type: 'weight', node: 'node2', weight: 0.25 })).toBe('')
  cluster.run(1_000)
  settle(cluster, 120_000, () => placementProblem(cluster))
  expect(replicaCounts(cluster).node1).toBeGreaterThanOrEqual(12)
  expect(replicaCounts(cluster).node2).toBeLessThanOrEqual(4)
  first.kill()
  first.boot()
  cluster.run(3_000)
  const map = mapOf(cluster)
  expect(map.nodes.map(({ weight }) => weight)).toEqual([2, 0.25, undefined, undefined])
  expect(decodeClusterMap(encodeClusterMap(map))).toEqual(map)
  expect(missingKeys(cluster, 20)).toEqual([])
})

for (const seed of seeds(12)) {
  longTest(`placement settles after preferences change under random faults: seed ${seed}`, () => {
    const sim = new Simulator(`preferences ${seed}`)
    const shape = drawShape(sim.random.fork('shape'))
    const partitions = Math.min(PARTITIONS, shape.partitions)
    const cluster = new SimulatedCluster(sim, { zones: 3, ...shape, partitions })
    const swarm = new Swarm(cluster)
    const random = sim.random.fork('preferences')
    cluster.boot()
    cluster.runTo(20_000, () => cluster.isHealthy)
    swarm.start()
    for (let step = 0; step < 12; step++) {
      const { name: node, zone } = pick(random, cluster.nodes)
      const weight = pick(random, [0.01, 0.5, 1, 2, 100])
      const change = pick(random, [
        setZones(),
        setZones(zone),
        { type: 'weight', node, weight } as const
      ])
      const client = pick(random, cluster.clients)
      const put = { type: 'put', key: utf8(`k${step}`), value: utf8('v') } as const
      for (const operation of [{ type: 'change-cluster', change } as const, put])
        client.call({ kind: 'mutate', operation }, 3_000, () => {})
      cluster.run(1_000)
    }
    swarm.stop()
    cluster.network.resetLatency()
    awaitRecovery(cluster, shape.limits)
    const { logBytesMax, segmentBytes } = { ...NODE_LIMITS, ...shape.limits }
    awaitQuiescence(cluster, logBytesMax + segmentBytes)
    expect(cluster.network.malformed).toEqual([])
  })
}
