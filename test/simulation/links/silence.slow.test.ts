import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import { BYPASS_MS, DETOUR_MS, TICK_MS } from '../../../src/base/protocol/timing.ts'
import type { RequestRouter } from '../../../src/client/routing/request-router.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult } from '../../support/simulation/cluster.ts'
import { keyIn } from '../../support/simulation/program.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { setSyncMs } from '../health/slow-disks.ts'
import { checkLiveness } from '../invariants/liveness.ts'
import { serverOf } from '../logs/fixture.ts'
import { startSettled } from './fixture.ts'

// Goal: no call waits more than half a second beyond the election that a silent machine causes.

const BEYOND_MS_MAX = 500

const groupOfKey = (): number => groupOfPartition(partitionOf(utf8('key'), 4))
const replicaOn = ({ server }: SimulatedNode) => server?.nodeReplicas.get(groupOfKey())

function start(seed = 'silence', nodes = 3) {
  const cluster = startSettled(nodes, { clients: 1, placement: 'sets' }, seed)
  const leader = cluster.nodes.find((node) => replicaOn(node)?.isLeader) as SimulatedNode
  const others = cluster.nodes.filter((node) => node !== leader)
  const { router } = cluster.clients[0] as SimulatedClient
  return { cluster, leader, others: others as [SimulatedNode, SimulatedNode], router }
}

/** Returns when the put has succeeded. */
function put(cluster: SimulatedCluster, router: RequestRouter, bytes = 1, key = 'key'): number {
  const operation = { type: 'put', key: utf8(key), value: new Uint8Array(bytes) } as const
  return awaitResult<number>(cluster, (done) =>
    router.call({ kind: 'mutate', operation }, { timeoutMs: 10_000 }, ({ ok }) =>
      done(ok ? cluster.sim.now : Number.POSITIVE_INFINITY)
    )
  )
}

/** Freezes the leader. The result gets the time of its successor's first commit. */
function freeze({ cluster, leader, others }: ReturnType<typeof start>): { at: number } {
  const elected = { at: 0 }
  const watcher = cluster.sim.spawn('watcher')
  const watch = (): void => {
    if (others.some((node) => replicaOn(node)?.raft.committedInTerm)) elected.at = cluster.sim.now
    else cluster.sim.schedule(watcher, 5, 'watch', watch)
  }
  leader.process?.pause(60_000)
  watch()
  return elected
}

test.each([
  ['a', 1, 0],
  ['b', 1, 0],
  ['c', 1, 900],
  ['d', 500_000, 0]
])(
  'in run %s, a put of %i bytes, %i ms after a freeze, follows the election',
  (seed, bytes, ms) => {
    const started = start(seed)
    const { cluster, router } = started
    put(cluster, router)
    const elected = freeze(started)
    cluster.run(ms)
    expect(put(cluster, router, bytes) - elected.at).toBeLessThan(BEYOND_MS_MAX)
  }
)

test.each(['a', 'b'])('in run %s, so does a put through each other node of five', (seed) => {
  const started = start(seed, 5)
  const { cluster, others } = started
  const routers = others.map((node) => serverOf(node).localClient)
  for (const router of routers) put(cluster, router)
  const elected = freeze(started)
  const times = routers.map((router) => put(cluster, router))
  expect(Math.max(...times) - elected.at).toBeLessThan(BEYOND_MS_MAX)
})

test.each(['a', 'b', 'c'])('in run %s, every node learns of a new leader at once', (seed) => {
  const started = start(seed, 7)
  const elected = freeze(started)
  started.cluster.runTo(3_000, () => elected.at > 0)
  started.cluster.run(1.5 * TICK_MS)
  const leaders = started.others.map((node) => serverOf(node).view()?.leaders[groupOfKey()])
  expect([new Set(leaders).size, leaders.includes(started.leader.name)]).toEqual([1, false])
})

test('a client that has not written yet finds the successor of a frozen leader', () => {
  const started = start()
  const { cluster, router } = started
  const elected = freeze(started)
  cluster.runTo(3_000, () => elected.at > 0)
  expect(put(cluster, router) - elected.at).toBeLessThan(BEYOND_MS_MAX)
})

test('a client that has found the successor uses it for the other partitions too', () => {
  const started = start()
  const { cluster, router } = started
  const keys = [0, 1, 2, 3].map((partition) => keyIn(partition, 'key'))
  for (const key of keys) put(cluster, router, 1, key)
  const elected = freeze(started)
  const times = keys.map((key) => put(cluster, router, 1, key))
  expect(Math.max(...times) - elected.at).toBeLessThan(BEYOND_MS_MAX)
})

test('a client asks the followers who leads, and not the leader that is late', () => {
  const { cluster, leader, others, router } = start()
  put(cluster, router)
  setSyncMs(cluster.nodes, 900)
  const servedBy = (node: SimulatedNode): number => serverOf(node).requestLog.finished
  const served = () => [servedBy(leader), servedBy(others[0]) + servedBy(others[1])] as const
  const [byLeader, byFollowers] = served()
  put(cluster, router)
  expect(served()[0] - byLeader).toBe(1)
  expect(served()[1] - byFollowers).toBeGreaterThan(2)
})

test('a client does not look for another leader while all replies are slow', () => {
  const { cluster, others, router } = start()
  setSyncMs(cluster.nodes, 300)
  put(cluster, router)
  const served = () => others.map((node) => serverOf(node).requestLog.finished)
  put(cluster, router)
  const before = served()
  for (let i = 0; i < 5; i++) {
    cluster.run(700)
    put(cluster, router)
  }
  expect(served()).toEqual(before)
})

test.each([false, true])('calls go around a silent link; the third node is down: %s', (isDown) => {
  const { cluster, leader, others } = start('link', isDown ? 5 : 3)
  const members = replicaOn(leader)?.raft.configuration.members.map(({ node }) => node)
  const [follower, third] = others.filter(({ name }) => members?.includes(name))
  if (isDown) third?.kill()
  cluster.run(3_000)
  cluster.network.knobs.linkTimeoutMs = [60_000, 60_000]
  cluster.network.partition([leader.name], [follower?.name ?? ''])
  // The leader may lose its majority just before the detour begins.
  const msMax = isDown ? 3_000 : DETOUR_MS + BEYOND_MS_MAX
  const limits = { forMs: 6_000, putMsMax: msMax, getMsMax: msMax, keepsLeaders: !isDown }
  const routers = [leader, follower].map((node) => serverOf(node as SimulatedNode).localClient)
  checkLiveness(cluster, { ...limits, routers, fault: 'a silent link' })
})

test('a put that waits on a silent link takes the detour before that link is closed', () => {
  const { cluster, leader, others } = start()
  const { localClient, peerLinks } = serverOf(others[0])
  put(cluster, localClient)
  const link = peerLinks.link(leader.name)
  cluster.network.knobs.linkTimeoutMs = [60_000, 60_000]
  cluster.network.partition([leader.name], [others[0].name])
  const cutAt = cluster.sim.now
  expect(put(cluster, localClient) - cutAt).toBeLessThan(BYPASS_MS)
  expect(link !== undefined && peerLinks.link(leader.name) === link).toBe(true)
})

test('entries take the detour before a silent link is closed', () => {
  const { cluster, leader, others, router } = start()
  const linkOfLeader = () => serverOf(leader).peerLinks.link(others[0].name)
  const link = linkOfLeader()
  cluster.network.knobs.linkTimeoutMs = [60_000, 60_000]
  cluster.network.partition([leader.name], [others[0].name])
  put(cluster, router)
  const commitOn = (node: SimulatedNode) => replicaOn(node)?.raft.commit
  expect(commitOn(others[0])).not.toBe(commitOn(leader))
  expect(cluster.runTo(BYPASS_MS, () => commitOn(others[0]) === commitOn(leader))).toBe(true)
  expect(link !== undefined && linkOfLeader() === link).toBe(true)
})

test.each(['both ways', 'to the leader', 'from the leader'])(
  'a large put goes around a link that is silent %s',
  (way) => {
    const { cluster, leader, others } = start(way)
    const router = serverOf(others[0]).localClient
    const [from, to] = way === 'to the leader' ? [others[0], leader] : [leader, others[0]]
    put(cluster, router)
    cluster.network.knobs.linkTimeoutMs = [60_000, 60_000]
    cluster.network.partition([from.name], [to.name], way === 'both ways' ? 'both' : 'one')
    const detourAt = cluster.sim.now + DETOUR_MS
    expect(put(cluster, router, 900_000) - detourAt).toBeLessThan(BEYOND_MS_MAX)
  }
)

test('a link that carries only statuses is given up as soon', () => {
  const { cluster, others } = start()
  cluster.network.knobs.linkTimeoutMs = [60_000, 60_000]
  cluster.network.partition([others[0].name], [others[1].name], 'one')
  const isClosed = () => serverOf(others[1]).peerLinks.link(others[0].name) === undefined
  const { detector } = serverOf(others[1])
  const msMax = BYPASS_MS + TICK_MS - detector.silenceMs(others[0].name)
  expect(cluster.runTo(msMax + 1, isClosed)).toBe(true)
})

test.each([1_400, 2_000, 4_000])('a node that pauses for %i ms keeps its links', (ms) => {
  const { cluster, leader, others } = start()
  const links = () => [leader, others[1]].map((it) => serverOf(it).peerLinks.link(others[0].name))
  const before = links()
  others[0].process?.pause(ms)
  cluster.run(ms + 2_000)
  expect(links().map((link, i) => link !== undefined && link === before[i])).toEqual([true, true])
})

test('a link that is silent for a moment is used again', () => {
  const { cluster, leader, others } = start()
  cluster.network.knobs.linkTimeoutMs = [60_000, 60_000]
  const heal = cluster.network.partition([leader.name], [others[0].name])
  const relay = () => serverOf(leader).detector.detourTo(others[0].name)
  cluster.runTo(DETOUR_MS + 1, () => relay() !== undefined)
  expect(relay()).toBe(others[1].name)
  heal()
  cluster.run(500)
  expect(relay()).toBeUndefined()
})

test('a leader goes around a link on which its follower hears nothing', () => {
  const { cluster, leader, others } = start()
  cluster.network.knobs.linkTimeoutMs = [60_000, 60_000]
  cluster.network.partition([leader.name], [others[0].name], 'one')
  cluster.run(3_200)
  expect(serverOf(others[0]).nodeReplicas.get(1)?.leaderNode).toBe(leader.name)
})
