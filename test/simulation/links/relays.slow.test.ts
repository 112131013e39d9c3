import { expect, test } from 'vitest'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { serverOf } from '../logs/fixture.ts'
import { Connection, homeLeader } from '../redis/connection.ts'
import { startSettled } from './fixture.ts'
import { countLeaderChanges, link, shapeNodes } from './shapes.ts'

// Goal: a leader that reaches its majority only through a relay survives long and thin links, and
// is still replaced if it fails.

/** Takes 4 s at 1 Mbit/s, which is longer than the limit on the silence of a relayed node. */
const LARGE = 'x'.repeat(500_000)

/** The partition has two replicas without a link, so it needs both of them and the relay. */
function start() {
  const cluster = startSettled(3, { replicas: 2, partitions: 1 })
  const { leader, others } = homeLeader(cluster)
  const follower = others.find(({ server }) => server?.nodeReplicas.get(1)) as SimulatedNode
  const relay = others.find((node) => node !== follower) as SimulatedNode
  cluster.network.partition([leader.name], [follower.name])
  cluster.network.reset(leader.name, follower.name)
  cluster.run(8_000)
  const redis = new Connection(cluster, leader)
  const ok = redis.run('set small 1')
  expect(homeLeader(cluster).leader.name).toBe(leader.name)
  return { cluster, leader, follower, relay, ok, leaderChanges: countLeaderChanges(cluster) }
}

test.each([
  { thin: 'leader', bufferKib: 32 },
  { thin: 'leader', bufferKib: 4_096 },
  { thin: 'follower', bufferKib: 32 },
  { thin: 'follower', bufferKib: 4_096 }
] as const)('a large write crosses the thin link of the $thin, buffer $bufferKib KiB', (shape) => {
  const { cluster, relay, ok, leaderChanges, ...ends } = start()
  cluster.network.shape([ends[shape.thin].name], [relay.name], link(2, 1, shape.bufferKib * 1024))
  const write = new Connection(cluster, ends.follower).send(['set', 'large', LARGE])
  expect([write.wait(), leaderChanges()]).toEqual([ok, 0])
})

test('the round trip of both links may rise to 600 ms at any moment', () => {
  const { cluster, leaderChanges } = start()
  for (let i = 0; i < 10; i++) {
    const restore = shapeNodes(cluster, link(600, 10))
    cluster.run(1_700)
    restore()
    cluster.run(2_000 + 100 * i)
  }
  expect(leaderChanges()).toBe(0)
})

test('a follower gives up a frozen leader, although the relay keeps sending data', () => {
  const { cluster, leader, follower, relay } = start()
  const { links, relays, nodeReplicas } = serverOf(follower)
  const leaderId = nodeReplicas.get(1)?.raft.leader
  leader.process?.pause(10_000)
  for (let ms = 0; ms < 4_000; ms += 100) {
    links.onReceiving(relay.name)
    relays.progress.onReceiving(relay.name)
    cluster.run(100)
  }
  expect(nodeReplicas.get(1)?.raft.leader).not.toBe(leaderId)
})

test('a leader that has stepped down is given up, although its node keeps sending data', () => {
  const { cluster, leader, follower, relay } = start()
  const raft = serverOf(follower).nodeReplicas.get(1)?.raft
  const leaderId = raft?.leader
  // It cannot store a vote, so it is not elected again.
  leader.disk.hangSyncs()
  serverOf(leader).nodeReplicas.logOf(1)?.stepDown()
  for (let ms = 0; ms < 4_500; ms += 100) {
    serverOf(relay).relays.progress.onReceiving(leader.name)
    cluster.run(100)
  }
  expect(raft?.leader).not.toBe(leaderId)
})
