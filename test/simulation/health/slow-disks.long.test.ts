import { expect, test } from 'vitest'
import { clusterStatus } from '../../../src/core/placement/status/cluster-status.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { requestChange } from '../../support/simulation/cluster.ts'
import type { ClusterOptions } from '../../support/simulation/simulated-cluster.ts'
import { startSettled } from '../links/fixture.ts'
import { countLeaderChanges, link, shapeNodes } from '../links/shapes.ts'
import { poll } from './fixture.ts'
import { HANDOVER_MS_MAX, ledBy, setSyncMs, slowNodes, writeFor } from './slow-disks.ts'

function start(nodes: number, more: Partial<ClusterOptions> = {}) {
  const cluster = startSettled(nodes, { clients: 1, ...more })
  cluster.run(5_000)
  const leader = cluster.nodes.find((node) => ledBy(node).length > 0) as SimulatedNode
  const others = cluster.nodes.filter((node) => node !== leader)
  return { cluster, leader, others: others as [SimulatedNode, SimulatedNode] }
}

test.each([
  [3, 40, 'written'],
  [3, 400, 'idle'],
  [3, 900, 'written'],
  [3, 900, 'idle'],
  [3, 1_500, 'idle'],
  [6, 400, 'written'],
  [6, 100, 'idle']
])('of %i nodes, one with syncs of %i ms leads no %s log until it recovers', (nodes, ms, load) => {
  const { cluster, leader, others } = start(nodes)
  setSyncMs([leader], ms)
  if (load === 'idle') cluster.run(HANDOVER_MS_MAX)
  else writeFor(cluster, others[0], HANDOVER_MS_MAX)
  expect(ledBy(leader).length).toBe(0)
  const leaderChanges = countLeaderChanges(cluster)
  expect(writeFor(cluster, others[0], 20_000)).toBeLessThan(ms)
  expect(leaderChanges()).toBe(0)
  expect(clusterStatus(poll(cluster)).warnings).toMatchObject([{ node: leader.name }])
  setSyncMs([leader], 0)
  expect(cluster.runTo(30_000, () => ledBy(leader).length > 0)).toBe(true)
  expect(clusterStatus(poll(cluster)).warnings).toBeUndefined()
})

test.each([3, 6])('%i disks that slow down and recover together change no leader', (nodes) => {
  const { cluster, leader, others } = start(nodes)
  const leaderChanges = countLeaderChanges(cluster)
  setSyncMs([leader], 400)
  writeFor(cluster, leader, 2_000)
  setSyncMs(others, 200)
  writeFor(cluster, leader, 40_000)
  setSyncMs(cluster.nodes, 0)
  writeFor(cluster, leader, 15_000)
  expect([leaderChanges(), slowNodes(cluster)]).toEqual([0, []])
})

test('the only good disk of three leads, even outside the leader zones', () => {
  const { cluster, leader, others } = start(3, { zones: 3 })
  const leaderZones = [leader.zone, others[0].zone]
  expect(requestChange(cluster, { type: 'set', settings: { leaderZones } })).toBe('')
  setSyncMs([leader, others[0]], 300)
  cluster.run(HANDOVER_MS_MAX)
  const leaderChanges = countLeaderChanges(cluster)
  cluster.run(20_000)
  expect([ledBy(others[1]).length, leaderChanges()]).toEqual([1, 0])
})

test.each([0, 1] as const)('a stopping leader passes over the slow follower %i', (index) => {
  const { cluster, leader, others } = start(3)
  setSyncMs([others[index]], 100)
  cluster.run(15_000)
  leader.server?.stop(() => {})
  expect(cluster.runTo(3_000, () => others.some((node) => ledBy(node).length > 0))).toBe(true)
  expect(ledBy(others[index]).length).toBe(0)
})

test('a disk that is faster than the links keeps its leader', () => {
  const { cluster, leader } = start(3)
  shapeNodes(cluster, link(200, 100))
  setSyncMs([leader], 100)
  writeFor(cluster, leader, HANDOVER_MS_MAX)
  expect([ledBy(leader).length, slowNodes(cluster)]).toEqual([1, []])
})

test('leadership does not return to a slow disk when its node restarts', () => {
  const { cluster, leader } = start(3)
  const leadsAfterRestart = (syncMs: number): boolean => {
    leader.kill()
    leader.boot()
    setSyncMs([leader], syncMs)
    return cluster.runTo(HANDOVER_MS_MAX, () => ledBy(leader).length > 0)
  }
  setSyncMs([leader], 400)
  cluster.run(HANDOVER_MS_MAX)
  expect([leadsAfterRestart(400), leadsAfterRestart(0)]).toEqual([false, true])
})

test('no disk is slow in comparison with one that hangs', () => {
  const { cluster, leader, others } = start(3)
  setSyncMs([leader, others[0]], 200)
  setSyncMs([others[1]], 100_000)
  cluster.run(HANDOVER_MS_MAX)
  expect(slowNodes(cluster)).toEqual([])
})
