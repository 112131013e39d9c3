import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { ABSENCES } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled } from '../../scale.ts'
import {
  type ClusterOptions,
  SimulatedCluster
} from '../../support/simulation/simulated-cluster.ts'
import { injectPermanentFaults } from './process.ts'
import { Redundancy } from './redundancy.ts'

function startCluster(
  nodes: number,
  replicas: number,
  partitions: number,
  domains: Pick<ClusterOptions, 'zones' | 'machines'> = {}
): SimulatedCluster {
  const sim = new Simulator(`${nodes} ${replicas} ${partitions}`)
  const shape = { nodes, replicas, partitions, clients: 2, limits: {}, ...domains }
  const cluster = new SimulatedCluster(sim, shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  return cluster
}

const inject = (cluster: SimulatedCluster, seed: string): void =>
  injectPermanentFaults(cluster, seededRandom(seed), new Redundancy(cluster))

/** Returns the nodes of each group. */
function holders(cluster: SimulatedCluster): string[][] {
  const { placements = [] } = cluster.nodes[0]?.server?.membership.map ?? {}
  return placements.map(({ members }) => members.map(({ node }) => node))
}

test('permanent faults leave every group a majority', () => {
  for (const [nodes, replicas] of [
    [3, 3],
    [5, 3],
    [7, 5],
    [7, 3]
  ] as const) {
    const groups = holders(startCluster(nodes, replicas, 4))
    const counts = new Set<number>()
    for (let seed = 0; seed < scaled(2, 5); seed++) {
      const cluster = startCluster(nodes, replicas, 4)
      inject(cluster, `${seed}`)
      const there = new Set(cluster.intactNodes.map(({ name }) => name))
      counts.add(nodes - there.size)
      for (const group of groups) {
        const left = group.filter((node) => there.has(node)).length
        expect(left * 2).toBeGreaterThan(group.length)
      }
    }
    expect(Math.max(...counts)).toBeGreaterThanOrEqual(replicas === 5 ? 2 : 1)
  }
})

test.each([{ zones: 3 }, { machines: 3 }])('permanent faults take out one of %o', (domains) => {
  let absent: readonly string[] = []
  for (let seed = 0; seed < 10 && absent.length < 2; seed++) {
    const cluster = startCluster(4, 3, 1, domains)
    const redundancy = new Redundancy(cluster)
    // The nodes report their machines only after the cluster has formed.
    cluster.run(4_000)
    injectPermanentFaults(cluster, seededRandom(`${seed}`), redundancy)
    absent = cluster.nodes.filter(({ absence }) => absence !== undefined).map(({ name }) => name)
  }
  expect(absent).toEqual(['node1', 'node4'])
})

test('permanent faults spare sole replicas and account for lost disks', () => {
  const single = startCluster(5, 1, 4)
  const needed = new Set(holders(single).slice(1).flat())
  inject(single, 'single')
  for (const { name, absence } of single.nodes)
    if (needed.has(name)) expect(absence).toBeUndefined()

  const struck = startCluster(3, 3, 1)
  struck.nodes[2]?.markDiskLost('wipe')
  for (let seed = 0; seed < 10; seed++) inject(struck, `${seed}`)
  expect(struck.intactNodes.map(({ name }) => name)).toEqual(['node1', 'node2'])
})

test('the cluster survives every kind of permanent fault', () => {
  const seen = new Set<string>()
  for (let seed = 0; seed < 100 && seen.size < ABSENCES.length; seed++) {
    const cluster = startCluster(3, 3, 1)
    inject(cluster, `way ${seed}`)
    for (const { absence } of cluster.nodes) if (absence !== undefined) seen.add(absence)
    expect(cluster.runTo(20_000, () => cluster.leadershipProblem === undefined)).toBe(true)
  }
  expect([...seen].sort()).toEqual([...ABSENCES].sort())
})
