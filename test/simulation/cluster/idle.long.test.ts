import { assert, expect, test } from 'vitest'
import { concatBytes } from '../../../src/base/protocol/bytes.ts'
import { decodeFrame, FRAME } from '../../../src/base/protocol/links/frame.ts'
import { startCluster } from '../../support/simulation/cluster.ts'

// Goal: the work of an idle node grows only with the number of its peers.

const NODES = 9
const SECONDS = 10

function start(seed: string, replicas = 3) {
  const cluster = startCluster(seed, NODES, 0, { partitions: 128, replicas })
  cluster.run(10_000)
  const hosts = cluster.nodes.flatMap(({ server }) => server?.nodeReplicas ?? [])
  const followers = hosts.flatMap((nodeReplicas) =>
    [...nodeReplicas.replicas()]
      .filter(({ isLeader }) => !isLeader)
      .map((replica) => ({ nodeReplicas, replica }))
  )
  const stalenessOf = ({ nodeReplicas, replica }: (typeof followers)[number]): number =>
    nodeReplicas.clock.monotonic() - replica.staleness.currentAt
  return { cluster, hosts, followers, stalenessOf }
}

test('idle nodes share frames and ReadIndex rounds between their groups', () => {
  const { cluster, hosts } = start('frames')
  const rounds = () => hosts.reduce((sum, { readIndex }) => sum + readIndex.rounds, 0)
  const before = { frames: cluster.network.sent.frames, rounds: rounds() }
  cluster.run(1_000 * SECONDS)
  expect((rounds() - before.rounds) / NODES / SECONDS).toBeLessThanOrEqual(5)
  // Per second: five heartbeats and at most five confirmations with their replies, one frame of
  // index queries with its reply, and a status.
  const frames = cluster.network.sent.frames - before.frames
  expect(frames / NODES / (NODES - 1) / SECONDS).toBeLessThanOrEqual(23)
})

test.each([3, 5])('with %i replicas, idle queries share the writes of heartbeats', (replicas) => {
  const { cluster } = start('writes', replicas)
  /** The frames that a node sends to a peer at one moment are one network write. */
  const writes = new Map<string, number[]>()
  for (const { name, server } of cluster.nodes) {
    assert(server !== undefined)
    const { transport } = server.deps
    const led = [...server.nodeReplicas.logs()].filter(({ isLeader }) => isLeader)
    const getsHeartbeats = (peer: string): boolean =>
      led.some(({ raft }) => raft.configuration.members.some(({ node }) => node === peer))
    const send = transport.send.bind(transport)
    transport.send = (peer, parts, channel) => {
      const key = `${name} ${peer} ${cluster.sim.now}`
      const { kind } = decodeFrame(concatBytes(parts))
      if (getsHeartbeats(peer)) writes.set(key, [...(writes.get(key) ?? []), kind])
      return send(peer, parts, channel)
    }
  }
  cluster.run(3_000)
  const writesWith = (kind: number) => [...writes.values()].filter((kinds) => kinds.includes(kind))
  for (const kind of [FRAME.indexQuery, FRAME.confirm]) {
    expect(writesWith(kind).length).toBeGreaterThan(0)
    expect(writesWith(kind).filter((kinds) => !kinds.includes(FRAME.raft))).toEqual([])
  }
  const frames = [...writes.values()].flat()
  for (const kind of [FRAME.indexQuery, FRAME.indexReply])
    expect(frames.filter((one) => one === kind).length).toBeLessThanOrEqual(3 * NODES * (NODES - 1))
})

test('followers look active again right after a quorum check', () => {
  const { cluster, hosts } = start('active')
  const leaders = hosts.flatMap((nodeReplicas) =>
    [...nodeReplicas.replicas()].filter(({ isLeader }) => isLeader)
  )
  const inactive = () =>
    leaders.filter(({ raft }) =>
      raft.configuration.members.some(
        ({ replica }) => raft.progress(replica)?.recentActive === false
      )
    )
  for (let before = inactive(), i = 0; i < 50; i++) {
    cluster.run(40)
    const now = inactive()
    expect(now.filter((leader) => before.includes(leader)).length).toBe(0)
    before = now
  }
})

test('an idle follower is stale by about a second', () => {
  const { cluster, followers, stalenessOf } = start('idle')
  for (let i = 0; i < 100; i++) {
    cluster.run(30)
    expect(Math.max(...followers.map(stalenessOf))).toBeLessThan(1_300)
  }
})

test('the query for a follower that is being read does not wait for heartbeats', () => {
  const { cluster, followers, stalenessOf } = start('read')
  for (let i = 0; i < 30; i++) {
    const follower = followers[(17 * i) % followers.length]
    assert(follower !== undefined)
    follower.replica.staleness.needsRefresh = true
    cluster.run(130)
    expect(stalenessOf(follower)).toBeLessThanOrEqual(130)
  }
})
