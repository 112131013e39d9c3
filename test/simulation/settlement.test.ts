import { expect, test } from 'vitest'
import { SimulatedCluster } from '../../src/simulation/cluster.ts'
import { Migrations } from '../../src/simulation/faults/membership.ts'
import { unsettled } from '../../src/simulation/invariants/settled.ts'
import { World } from '../../src/simulation/world.ts'
import { change } from './steering.ts'

/** Three nodes with four partitions, and two machines more. */
function formed(seed: string): SimulatedCluster {
  const cluster = new SimulatedCluster(new World(`settlement ${seed}`), {
    nodes: 5,
    later: 2,
    replicas: 3,
    partitions: 4,
    clients: 1,
    limits: {},
    moves: { replaceAfterMs: 10_000 }
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => unsettled(cluster) === undefined)).toBe(true)
  return cluster
}

test('what is not where it should be in the end is told, until it is', () => {
  const cluster = formed('told')
  const told = new Set<string>()
  const isSettled = (): boolean => {
    const ill = unsettled(cluster)
    if (ill !== undefined) told.add(/planned|knows|missing|removing/.exec(ill)?.[0] ?? ill)
    return ill === undefined
  }
  const settles = (): void => {
    expect(cluster.runTo(5_000, () => !isSettled())).toBe(true)
    expect(cluster.runTo(60_000, isSettled)).toBe(true)
  }
  cluster.nodes[3]?.boot()
  settles()
  expect(change(cluster, { type: 'remove', node: 'node1' })).toBe('')
  settles()
  cluster.nodes[4]?.boot()
  settles()
  const dead = cluster.nodes[2]
  dead?.leave('dead')
  dead?.kill()
  settles()
  expect([...told].sort()).toEqual(['knows', 'missing', 'planned', 'removing'])
})

test('every kind of migration is drawn, and the cluster comes to rest after them', () => {
  const seen = new Set<string>()
  for (let seed = 0; seed < 12 && seen.size < 7; seed++) {
    const cluster = formed(`drawn ${seed}`)
    const migrations = new Migrations(cluster)
    migrations.start()
    cluster.run(20_000)
    migrations.stop()
    expect(cluster.runTo(120_000, () => unsettled(cluster) === undefined)).toBe(true)
    for (const name of migrations.counts.keys()) seen.add(name)
  }
  expect(seen.size).toBe(7)
})
