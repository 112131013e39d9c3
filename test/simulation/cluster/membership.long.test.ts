import { expect, test } from 'vitest'
import { groupOfPartition, type NodeId } from '../../../src/base/protocol/ids.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { scaled } from '../../scale.ts'
import {
  fill,
  hasNoMoves,
  missingKeys,
  replicaCounts,
  requestChange,
  startCluster
} from '../../support/simulation/cluster.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: no write is lost when nodes join, leave or die and their replicas move.

const FIRST_PARTITION = groupOfPartition(0)

test('a joining node gets its share of replicas and no key is lost', () => {
  const cluster = startCluster('joins', 4, 1)
  fill(cluster, 40)
  cluster.nodes[3]?.boot()
  cluster.run(60_000)
  expect(hasNoMoves(cluster)).toBe(true)
  expect(replicaCounts(cluster)).toEqual({ node1: 6, node2: 6, node3: 6, node4: 6 })
  expect(missingKeys(cluster, 40)).toEqual([])
  expect(cluster.divergence).toBe(undefined)
})

test('a node is drained before it is removed', () => {
  const cluster = startCluster('drains', 4, 0)
  fill(cluster, 40)
  expect(requestChange(cluster, { type: 'remove', node: 'node2' })).toBe('')
  cluster.run(60_000)
  expect(replicaCounts(cluster)).toMatchObject({ node1: 8, node3: 8, node4: 8 })
  expect(missingKeys(cluster, 40)).toEqual([])
  expect(requestChange(cluster, { type: 'drain', node: 'node3' })).toContain('too_few_nodes')
})

test('a removed node exits and does not start again', () => {
  const cluster = startCluster('removes', 4, 0)
  fill(cluster, 10)
  const node = cluster.nodes[1]
  expect(requestChange(cluster, { type: 'remove', node: 'node2' })).toBe('')
  expect(cluster.runTo(60_000, () => node?.server === undefined)).toBe(true)
  expect(node?.fault?.message).toContain('was removed from the cluster')
  node?.boot()
  expect(node?.server).toBe(undefined)
  expect(node?.fault?.message).toContain('was removed from the cluster')
})

test('a node that was removed while down exits when it returns', () => {
  const cluster = startCluster('removes the absent', 4, 0)
  const [, node] = cluster.nodes
  node?.kill(false)
  expect(requestChange(cluster, { type: 'remove', node: 'node2' })).toBe('')
  cluster.run(60_000)
  node?.boot()
  expect(cluster.runTo(10_000, () => node?.server === undefined)).toBe(true)
  expect(node?.fault?.message).toContain('was removed from the cluster')
})

test('the cluster and the system group grow from one node to five', () => {
  const cluster = startCluster('grows', 5, 4, { placement: 'partitions' })
  fill(cluster, 20)
  for (const node of cluster.nodes.slice(1, 3)) node.boot()
  cluster.run(40_000)
  expect(replicaCounts(cluster)).toEqual({ node1: 8, node2: 8, node3: 8 })
  for (const node of cluster.nodes.slice(3)) node.boot()
  cluster.run(60_000)
  expect(hasNoMoves(cluster)).toBe(true)
  const shares = Object.values(replicaCounts(cluster)).sort()
  expect([shares[0], shares[4]]).toEqual([4, 6])
  const replicas = cluster.nodes.filter(({ server }) => server?.nodeReplicas.get(0) !== undefined)
  expect(replicas.length).toBe(5)
  expect(missingKeys(cluster, 20)).toEqual([])
})

test('an unreachable node is replaced, and gets replicas again on return', () => {
  const cluster = startCluster('gives up', 4, 0)
  fill(cluster, 20)
  const set = { type: 'set', settings: { replaceAfterMs: 10_000 } } as const
  expect(requestChange(cluster, set)).toBe('')
  cluster.nodes[2]?.kill()
  cluster.run(60_000)
  expect(replicaCounts(cluster)).toEqual({ node1: 8, node2: 8, node4: 8 })
  expect(missingKeys(cluster, 20)).toEqual([])
  cluster.nodes[2]?.boot()
  cluster.run(90_000)
  expect(replicaCounts(cluster)).toEqual({ node1: 6, node2: 6, node3: 6, node4: 6 })
  expect(missingKeys(cluster, 20)).toEqual([])
})

test('a dead node keeps its replicas if no other node can take them', () => {
  const cluster = startCluster('waits', 3, 0)
  const set = { type: 'set', settings: { replaceAfterMs: 10_000 } } as const
  expect(requestChange(cluster, set)).toBe('')
  cluster.nodes[2]?.kill()
  cluster.run(60_000)
  const map = cluster.nodes[0]?.server?.membership.map
  expect(map?.nodes.map(({ state }) => state)).toEqual(['up', 'up', 'up'])
  expect(map?.placements.every(({ members }) => members.length === 3)).toBe(true)
})

test('moves to a dead node are redirected', () => {
  const cluster = startCluster('turns', 5, 1)
  fill(cluster, 20)
  const set = { type: 'set', settings: { replaceAfterMs: 10_000 } } as const
  expect(requestChange(cluster, set)).toBe('')
  const joiner = cluster.nodes[4]
  joiner?.boot()
  const isPlaced = (): boolean => {
    const { placements = [] } = cluster.nodes[0]?.server?.membership.map ?? {}
    return placements.some(({ members }) => members.some(({ node }) => node === joiner?.name))
  }
  expect(cluster.runTo(20_000, isPlaced)).toBe(true)
  joiner?.kill()
  cluster.run(60_000)
  expect(isPlaced()).toBe(false)
  expect(hasNoMoves(cluster)).toBe(true)
  expect(missingKeys(cluster, 20)).toEqual([])
})

test('a replica that missed its removal does not block a move to its node', () => {
  const shape = { nodes: 3, replicas: 1, partitions: 1, clients: 1, limits: {} }
  const cluster = new SimulatedCluster(new Simulator('left behind'), shape)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const on = (node: NodeId) =>
    cluster.nodes.find(({ name }) => name === node)?.server?.nodeReplicas.get(FIRST_PARTITION)
  const replicas = (node: NodeId): number | undefined => on(node)?.raft.configuration.members.length
  const isPlacedOn = (node: NodeId): boolean => {
    const { placements = [] } = cluster.nodes[0]?.server?.membership.map ?? {}
    return placements.at(-1)?.members[0]?.node === node
  }
  const send = (to: NodeId, from: NodeId): void => {
    expect(requestChange(cluster, { type: 'undrain', node: to })).toBe('')
    expect(requestChange(cluster, { type: 'drain', node: from })).toBe('')
  }
  const origin = 'node1'
  const away = 'node3'
  expect(isPlacedOn(origin)).toBe(true)
  // With one move at a time, the system group moves first and is on `origin` when the link is cut.
  expect(requestChange(cluster, { type: 'set', settings: { movesMax: 1 } })).toBe('')
  expect(requestChange(cluster, { type: 'drain', node: 'node2' })).toBe('')
  send(away, origin)
  expect(cluster.runTo(20_000, () => replicas(away) === 2)).toBe(true)
  send(origin, away)
  const isBack = (): boolean => isPlacedOn(origin) && on(origin)?.raft.committedInTerm === true
  expect(cluster.sim.runWhile(cluster.sim.now + 20_000, isBack)).toBe(true)
  const heal = cluster.network.partition([origin], [away])
  expect(cluster.runTo(20_000, () => replicas(origin) === 1)).toBe(true)
  expect(replicas(away)).toBe(2)
  expect(requestChange(cluster, { type: 'set', settings: { movesMax: 2 } })).toBe('')
  send(away, origin)
  expect(cluster.runTo(20_000, () => isPlacedOn(away))).toBe(true)
  heal()
  cluster.run(30_000)
  expect(replicaCounts(cluster)).toEqual({ node1: 0, node2: 0, node3: 1 })
})

test('a replica whose move is cancelled while it opens is removed', () => {
  const cluster = startCluster('cancelled', 4, 0, { partitions: 1 })
  const idle = cluster.nodes.find(
    ({ server }) => !server?.nodeReplicas.get(FIRST_PARTITION)
  ) as SimulatedNode
  const isPlaced = (): boolean =>
    idle.server?.membership.map?.placements
      .at(-1)
      ?.members.some(({ node }) => node === idle.name) === true
  idle.store.delayMs = 1_500
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 4 } })).toBe('')
  expect(cluster.runTo(10_000, isPlaced)).toBe(true)
  expect(requestChange(cluster, { type: 'set', settings: { replicas: 3 } })).toBe('')
  expect(requestChange(cluster, { type: 'drain', node: idle.name })).toBe('')
  expect(cluster.runTo(10_000, () => !isPlaced())).toBe(true)
  expect(idle.server?.nodeReplicas.get(FIRST_PARTITION)).toBe(undefined)
  idle.store.delayMs = 0
  cluster.run(8_000)
  expect(idle.server?.nodeReplicas.get(FIRST_PARTITION)).toBe(undefined)
})

test('a joining node can be stopped at any moment', () => {
  for (let ms = 0; ms < 1_500; ms += scaled(300, 50)) {
    const cluster = startCluster(`stops after ${ms}`, 4, 1)
    fill(cluster, 10)
    const late = cluster.nodes[3] as SimulatedNode
    // Keeps reads in flight until the store closes.
    late.store.delayMs = 20
    late.boot()
    cluster.run(ms)
    late.stop()
    expect(cluster.runTo(20_000, () => late.server === undefined)).toBe(true)
    expect(late.fault).toBe(undefined)
  }
})
