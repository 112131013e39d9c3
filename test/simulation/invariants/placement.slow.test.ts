import { expect, test } from 'vitest'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { longTest } from '../../long-test.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { MembershipFaults } from '../faults/membership.ts'
import { Redundancy } from '../faults/redundancy.ts'
import { placementProblem } from './placement.ts'

/** Three nodes with four partitions, and two spare nodes. */
function startCluster(seed: string): SimulatedCluster {
  const cluster = new SimulatedCluster(new Simulator(`settlement ${seed}`), {
    nodes: 5,
    spares: 2,
    replicas: 3,
    partitions: 4,
    clients: 1,
    limits: {},
    moves: { replaceAfterMs: 10_000 }
  })
  cluster.boot()
  expect(cluster.runTo(20_000, () => placementProblem(cluster) === undefined)).toBe(true)
  return cluster
}

test('reports each kind of placement problem until it is resolved', () => {
  const cluster = startCluster('told')
  const problems = new Set<string>()
  const isSettled = (): boolean => {
    const problem = placementProblem(cluster)
    if (problem !== undefined)
      problems.add(/planner|members|missing|removing/.exec(problem)?.[0] ?? problem)
    return problem === undefined
  }
  const settles = (): void => {
    expect(cluster.runTo(5_000, () => !isSettled())).toBe(true)
    expect(cluster.runTo(60_000, isSettled)).toBe(true)
  }
  cluster.nodes[3]?.boot()
  settles()
  expect(requestChange(cluster, { type: 'remove', node: 'node1' })).toBe('')
  settles()
  cluster.nodes[4]?.boot()
  settles()
  const dead = cluster.nodes[2]
  dead?.markAbsent('dead')
  dead?.kill()
  settles()
  expect([...problems].sort()).toEqual(['members', 'missing', 'planner', 'removing'])
})

test.each([5, 6])('the spares among %i nodes leave whole sets in use', (nodes) => {
  const options = { nodes, replicas: 3, partitions: 4, clients: 0, limits: {} }
  const cluster = new SimulatedCluster(new Simulator('spares'), {
    ...options,
    placement: 'spares'
  })
  cluster.boot()
  cluster.runTo(20_000, () => placementProblem(cluster) === undefined)
  expect(placementProblem(cluster)).toBeUndefined()
})

longTest('placement converges after every kind of membership fault', () => {
  const seen = new Set<string>()
  for (let seed = 0; seed < 12 && seen.size < 8; seed++) {
    const cluster = startCluster(`drawn ${seed}`)
    const membership = new MembershipFaults(cluster, new Redundancy(cluster))
    membership.start()
    cluster.run(20_000)
    membership.stop()
    expect(cluster.runTo(120_000, () => placementProblem(cluster) === undefined)).toBe(true)
    for (const name of membership.counts.keys()) seen.add(name)
  }
  expect(seen.size).toBe(8)
})
