import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { RecordingLogger } from '../../support/server/recording-logger.ts'
import { ReadFixture, serverOf } from '../harness/read-fixture.ts'

// Goal: followers serve strong reads where that helps, and never an old value. Method: read through
// a follower's own router, as HTTP does, or through a client of a busy leader.

const KEYS = Array.from({ length: 12 }, (_, i) => `k${i}`)
const GET = { kind: 'get', key: utf8('k'), consistency: 'strong' } as const

const countsOf = (node: SimulatedNode) => serverOf(node).nodeReplicas.followerReads.strong
const routerOf = (node: SimulatedNode) => serverOf(node).localClient
const getsOf = (node: SimulatedNode, caller: 'client' | 'peer', result = 'ok') =>
  serverOf(node).requestLog.stats[caller].kinds.get('get')?.outcomes.get(result)

test.each([
  [3, 1],
  [5, 2]
])('with %i replicas, a follower serves the latest write in %i round trips', (nodes, trips) => {
  const fixture = new ReadFixture(nodes)
  const [follower] = fixture.followersOf('k')
  for (const value of ['a', 'b', 'c']) {
    fixture.put('k', value)
    const read = () => expect(fixture.get('k', routerOf(follower))).toBe(value)
    expect(fixture.roundTrips(read)).toBe(trips)
  }
  expect(countsOf(follower)).toEqual({ served: 3, redirected: 0 })
})

test('a follower of a busy log learns the commit from the reply to its query', () => {
  const fixture = new ReadFixture(3)
  const [follower] = fixture.followersOf('k')
  fixture.cluster.network.delay = () => 0.5
  for (let i = 0; i < 100; i++) {
    fixture.put('k', `${i}`)
    expect(fixture.get('k', routerOf(follower))).toBe(`${i}`)
  }
  expect(countsOf(follower)).toEqual({ served: 100, redirected: 0 })
})

test('a follower with a slow disk leaves its reads to the leader until it has recovered', () => {
  const fixture = new ReadFixture(3)
  const { cluster } = fixture
  const [follower] = fixture.followersOf('k')
  follower.disk.syncDelayMs = 600
  const slowReads = KEYS.filter((key) => {
    fixture.put(key, 'new')
    const start = cluster.sim.now
    expect(fixture.get(key, routerOf(follower))).toBe('new')
    return cluster.sim.now - start > 40
  })
  expect([slowReads, countsOf(follower).served]).toEqual([['k0'], 0])
  follower.disk.syncDelayMs = 0
  cluster.run(4_000)
  expect([fixture.get('k0', routerOf(follower)), countsOf(follower).served]).toEqual(['new', 1])
})

test('a leader and one follower that are cut off from three others serve no read', () => {
  const fixture = new ReadFixture(5)
  const [follower, ...others] = fixture.followersOf('k')
  const minority = [fixture.leaderOf('k').name, follower.name]
  fixture.cluster.network.partition(
    minority,
    others.map(({ name }) => name)
  )
  expect(fixture.call(GET, routerOf(follower))).toMatchObject({ ok: false })
})

test('a leader names its commit index only to a follower of its own term', () => {
  const fixture = new ReadFixture(3)
  const [leader, [follower]] = [fixture.leaderOf('k'), fixture.followersOf('k')]
  const { log } = fixture.replicaOf(leader, 'k') ?? expect.unreachable()
  const from = fixture.replicaOf(follower, 'k')?.id ?? 0
  const replies: number[] = []
  for (const term of [log.raft.currentTerm, log.raft.currentTerm + 1]) {
    const query = { nonce: 0, id: 1, group: log.group, from, to: log.id, term }
    serverOf(leader).nodeReplicas.indexQueries.answer(query, (index) => replies.push(index))
  }
  expect(replies).toEqual([log.raft.commit, 0])
})

test('a new leader names no commit index before it has committed in its term', () => {
  const fixture = new ReadFixture(3)
  const { sim, nodes } = fixture.cluster
  const survivors = fixture.followersOf('k')
  fixture.leaderOf('k').kill(false)
  for (const { disk } of nodes) disk.syncDelayMs = 30
  const follows = (node: SimulatedNode) =>
    survivors.some((one) => one !== node && fixture.replicaOf(node, 'k')?.leaderNode === one.name)
  sim.runWhile(sim.now + 10_000, () => survivors.some(follows))
  const follower = survivors.find(follows) as SimulatedNode
  const replica = fixture.replicaOf(follower, 'k') ?? expect.unreachable()
  const results: string[] = []
  serverOf(follower).nodeReplicas.indexQueries.request(replica, {
    run: () => results.push('served'),
    fail: () => results.push('refused'),
    isExpired: () => false
  })
  fixture.cluster.run(100)
  expect(results).toEqual(['refused'])
})

test('a read at a follower does not wait for a leader that has exited', () => {
  const fixture = new ReadFixture(3)
  const [follower] = fixture.followersOf('k')
  fixture.put('k', 'value')
  fixture.leaderOf('k').kill(false)
  const start = fixture.cluster.sim.now
  expect(fixture.get('k', routerOf(follower))).toBe('value')
  expect(fixture.cluster.sim.now - start).toBeLessThan(500)
})

test('the leader serves a key with an intent', () => {
  const fixture = new ReadFixture(3, { logs: 2 })
  const key = fixture.leaveIntent(KEYS, 'new')
  const [follower] = fixture.followersOf(key)
  expect(fixture.get(key, routerOf(follower))).toBe('new')
  expect(countsOf(follower)).toEqual({ served: 0, redirected: 1 })
})

test('the leader serves a key that is about to expire', () => {
  const fixture = new ReadFixture(3)
  const [follower] = fixture.followersOf('k')
  fixture.put('k', 'value', { ttlMs: 7_000 })
  expect(fixture.get('k', routerOf(follower))).toBe('value')
  fixture.cluster.run(3_000)
  expect(fixture.get('k', routerOf(follower))).toBe('value')
  expect(countsOf(follower)).toEqual({ served: 1, redirected: 1 })
})

/** Returns the share of 1,800 gets that each follower has served. */
function sharesOfBursts(fixture: ReadFixture): number[] {
  let served = 0
  fixture.cluster.network.delay = () => 0.5
  const followers = fixture.followersOf('k')
  const before = followers.map((node) => countsOf(node).served)
  for (let burst = 0; burst < 12; burst++) {
    for (let i = 0; i < 150; i++)
      fixture.client.call(GET, { timeoutMs: 400 }, ({ ok }) => (served += Number(ok)))
    fixture.cluster.run(50)
  }
  fixture.cluster.run(400)
  expect(served).toBe(1_800)
  return followers.map((node, i) => (countsOf(node).served - (before[i] as number)) / served)
}

test('a client uses the followers only while the leader is busy', () => {
  const fixture = new ReadFixture(3)
  expect(sharesOfBursts(fixture)).toEqual([0, 0])
  fixture.leaderOf('k').process?.setUtilization(0.95)
  fixture.cluster.run(300)
  for (const share of sharesOfBursts(fixture)) expect(share).toBeGreaterThan(0.2)
  fixture.leaderOf('k').process?.setUtilization(0.5)
  fixture.cluster.run(3_000)
  expect(sharesOfBursts(fixture)).toEqual([0, 0])
})

test('a burst of reads makes the next one use the followers', () => {
  const fixture = new ReadFixture(3)
  fixture.cluster.network.delay = () => 0.5
  for (let i = 0; i < 200; i++) fixture.client.call(GET, { timeoutMs: 400 }, () => {})
  fixture.cluster.run(10)
  for (const share of sharesOfBursts(fixture)) expect(share).toBeGreaterThan(0.2)
})

test('a silent follower fails no read, and is not taken for the leader', () => {
  const fixture = new ReadFixture(3, { limits: { busyPercent: 0 } })
  const [silent, other] = fixture.followersOf('k')
  sharesOfBursts(fixture)
  fixture.cluster.network.partition([silent.name], [fixture.cluster.clients[0]?.name ?? ''])
  expect(sharesOfBursts(fixture)[0]).toBe(0)
  const { requestLog } = serverOf(other)
  const before = requestLog.finished
  fixture.put('k', 'value')
  expect(requestLog.finished).toBe(before)
})

test('a distant follower does not send each of its reads to the leader too', () => {
  const fixture = new ReadFixture(3)
  const { cluster } = fixture
  const [far] = fixture.followersOf('k')
  cluster.network.delay = (from, to) => (from === far.name || to === far.name ? 150 : 0.5)
  for (let i = 0; i < 10; i++) fixture.get('k', routerOf(far))
  expect([countsOf(far).served, getsOf(fixture.leaderOf('k'), 'peer')]).toEqual([10, 1])
})

test('a client avoids a follower that is stopping', () => {
  const fixture = new ReadFixture(3, { limits: { busyPercent: 0 } })
  const [stopping] = fixture.followersOf('k')
  sharesOfBursts(fixture)
  serverOf(stopping).requestHandler.close()
  const [, other] = sharesOfBursts(fixture)
  expect(getsOf(stopping, 'client', 'not_leader')).toBeLessThan(200)
  expect(other).toBeGreaterThan(0.3)
})

test('the log of slow requests shows how long a follower has waited for its leader', () => {
  const logger = new RecordingLogger(false)
  const fixture = new ReadFixture(3, { logger, slowMs: 50 })
  const [follower] = fixture.followersOf('k')
  fixture.roundTrips(() => fixture.get('k', routerOf(follower)))
  expect(logger.of('slow request').at(-1)).toMatchObject({
    kind: 'get',
    roundMs: expect.closeTo(100, -1)
  })
})

test('a follower whose disk is only somewhat slower delays few reads', () => {
  const fixture = new ReadFixture(3)
  const { cluster } = fixture
  const [follower] = fixture.followersOf('k')
  cluster.network.delay = () => 0.5
  follower.disk.syncDelayMs = 30
  let delayed = 0
  for (let i = 0; i < 40; i++) {
    fixture.put('other', `${i}`)
    const start = cluster.sim.now
    fixture.get('k', routerOf(follower))
    if (cluster.sim.now - start > 10) delayed++
  }
  expect(delayed).toBeLessThan(5)
})

test('a follower that always lags knows its staleness, and does not understate it', () => {
  const fixture = new ReadFixture(3)
  const { cluster } = fixture
  const [follower] = fixture.followersOf('k')
  const replica = fixture.replicaOf(follower, 'k') ?? expect.unreachable()
  const { state } = fixture.replicaOf(fixture.leaderOf('k'), 'k') ?? expect.unreachable()
  follower.disk.syncDelayMs = 400
  const writes: { readonly index: number; readonly at: number }[] = []
  let missed = 0
  for (let i = 0; i < 80; i++) {
    fixture.put('k', `${i}`)
    writes.push({ index: state.applied.index, at: cluster.sim.now })
    cluster.run(50)
    const stalenessMs = serverOf(follower).nodeReplicas.followerReads.stalenessMs(replica)
    const missing = writes.find(({ index }) => index > replica.state.applied.index)
    if (missing !== undefined) missed++
    expect(stalenessMs).toBeGreaterThanOrEqual(cluster.sim.now - (missing?.at ?? cluster.sim.now))
    expect(stalenessMs).toBeLessThan(2_500)
  }
  expect(missed).toBeGreaterThan(70)
})
