import { expect, test } from 'vitest'
import { clusterStatus } from '../../../src/core/placement/status/cluster-status.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { startSettled } from '../links/fixture.ts'
import { poll } from './fixture.ts'
import { ledBy, slowNodes, writeFor } from './slow-disks.ts'

const LOSS = 0.2

function start(nodes: number, seed?: string) {
  const cluster = startSettled(nodes, { clients: 1 }, seed)
  cluster.run(5_000)
  const leader = cluster.nodes.find((node) => ledBy(node).length > 0) as SimulatedNode
  const others = cluster.nodes.filter((node) => node !== leader)
  return { cluster, leader, others: others as [SimulatedNode, ...SimulatedNode[]] }
}

function losePackets(
  { network }: SimulatedCluster,
  senders: readonly SimulatedNode[],
  receivers: readonly SimulatedNode[],
  share = LOSS
): void {
  for (const from of senders)
    for (const to of receivers) network.losePackets(from.name, to.name, share)
}

test.each([
  [3, 'sends', 'idle'],
  [3, 'receives', 'busy'],
  [3, 'sends and receives', 'busy'],
  [6, 'sends', 'busy'],
  [6, 'sends and receives', 'idle']
])('of %i nodes, one that loses packets as it %s leads no %s log', (nodes, way, load) => {
  const { cluster, leader, others } = start(nodes)
  const setLoss = (share: number): void => {
    if (way.includes('sends')) losePackets(cluster, [leader], others, share)
    if (way.includes('receives')) losePackets(cluster, others, [leader], share)
  }
  setLoss(LOSS)
  if (load === 'idle') cluster.run(60_000)
  else writeFor(cluster, others[0], 60_000)
  expect([ledBy(leader).length, slowNodes(cluster)]).toEqual([0, [leader.name]])
  const status = clusterStatus(poll(cluster))
  expect(status.health).toBe('degraded')
  expect(status.nodes.filter((node) => node.losesPackets)).toMatchObject([{ id: leader.name }])
  setLoss(0)
  expect(cluster.runTo(90_000, () => ledBy(leader).length > 0)).toBe(true)
  expect(clusterStatus(poll(cluster)).health).toBe('healthy')
})

test.each([['one link', 0], ...Array.from({ length: 12 }, (_, i) => ['all links', 12 + i])])(
  'loss on %s blames no node, with seed %i',
  (links, seed) => {
    const { cluster, leader, others } = start(3, `loss ${seed}`)
    const ends = links === 'one link' ? [leader, others[0]] : cluster.nodes
    losePackets(cluster, ends, ends)
    expect(cluster.runTo(60_000, () => slowNodes(cluster).length > 0)).toBe(false)
  }
)

test('a leader whose process is often busy does not count as losing packets', () => {
  const { cluster, leader } = start(3)
  for (let pause = 0; pause < 100; pause++) {
    leader.process?.pause(400)
    cluster.run(530)
    expect(slowNodes(cluster)).toEqual([])
  }
})

test('links that suddenly become long do not count as losing packets', () => {
  const { cluster, leader, others } = start(3)
  const shape = { delayMs: 300, bytesPerMs: 64, bufferBytes: 262_144 }
  cluster.network.shape(
    [leader.name],
    others.map(({ name }) => name),
    shape
  )
  expect(cluster.runTo(30_000, () => slowNodes(cluster).length > 0)).toBe(false)
})
