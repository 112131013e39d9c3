import { expect, test } from 'vitest'
import { stampAt } from '../../../src/base/protocol/history/stamp.ts'
import type { WatchedChange } from '../../../src/base/protocol/reads/watch.ts'
import { WatchPoller } from '../../../src/client/operations/watches/watch-poller.ts'
import { WatchedPartition } from '../../../src/client/operations/watches/watched-partition.ts'
import { BLOCK_BYTES } from '../../../src/core/state/history/blocks.ts'
import { CHAIN, decideRound, prepareRound, ROUND } from '../../support/state/rounds.ts'
import { serverOf } from '../logs/fixture.ts'
import { Connection, homeLeader, numbered } from '../redis/connection.ts'
import { changesOf, GROUPS, HistoryFixture, nameOf, putOf, spanOf } from './fixture.ts'

// Goal: no change follows a closed stamp that covers it, and a reader gets that stamp soon.

const prepareOf = (name: string) => prepareRound(1, { checks: [], writes: [putOf(name)] }, 3)
const querySince = (since: number, bytesMax: number) => ({
  stamps: true,
  bytesMax,
  history: { since, previous: false, closeUpTo: 0 }
})
const latestStamp = (fixture: HistoryFixture): number =>
  Math.max(...GROUPS.map((group) => fixture.leader(group).stamp))

/** Follows all keys, and has all partitions closed up to each change. */
function follow(fixture: HistoryFixture) {
  const feeds = GROUPS.map((group) => new WatchedPartition(group))
  const received: WatchedChange[] = []
  const highest = (): number => Math.max(0, ...received.map(({ stamp = 0 }) => stamp))
  const spec = { span: spanOf(''), timeoutMs: 5_000, prefersLeaders: true }
  const poller = new WatchPoller(fixture.context, spec, {
    wants: () => true,
    onStarted: () => {},
    onChanges: (_, changes) => received.push(...changes),
    onReply: () => poller.closeUpTo(highest()),
    onFailure: ({ message }) => expect.fail(message)
  })
  poller.start(feeds, { since: latestStamp(fixture), previous: false })
  fixture.cluster.run(100)
  /** Returns the simulated time from the commit of a put until all groups are closed up to it. */
  const lagOfPut = (name: string, group: number): number => {
    fixture.apply(putOf(name, 1, group), group)
    const [{ stamp }, { now }] = [fixture.leader(group), fixture.cluster.sim]
    fixture.until(() => feeds.every(({ closed }) => closed >= stamp))
    return fixture.cluster.sim.now - now
  }
  return { poller, received, lagOfPut }
}

test('pages that are cut short stay below the stamp of a late resolve', () => {
  const fixture = new HistoryFixture(1)
  const since = fixture.leader().stamp
  fixture.fill('a', 3, BLOCK_BYTES)
  fixture.apply(prepareOf('late'))
  const { applied, counter } = fixture.leader().state
  const votes = [
    { group: 1, applied: applied.index, results: [{ type: 'written', revision: counter }] }
  ] as const
  fixture.apply(decideRound(3, { checks: [], writes: [putOf('anchor', 1, 3)] }, votes), 3, ROUND)
  const { stamp } = fixture.leader(3)
  fixture.fill('b', 3, BLOCK_BYTES)
  fixture.apply({ type: 'resolve', committed: true, stamp }, 1, CHAIN)
  fixture.fill('c', 3, BLOCK_BYTES)
  const pages = fixture.pages({ group: 1, after: 0 }, querySince(since, 1))
  const changes = changesOf(pages)
  expect(changes.map(nameOf).join(' ')).toBe('a0 a1 a2 b0 b1 b2 late c0 c1 c2')
  for (const [i, { history }] of pages.entries())
    for (const later of changesOf(pages.slice(i + 1)))
      expect(later.stamp).toBeGreaterThan(history?.closed as number)
  expect(pages[1]?.history?.closed).toBeGreaterThanOrEqual(changes[0]?.stamp as number)
  expect(pages.at(-1)?.history?.closed).toBe(fixture.leader().stamp)
  const afterCommit = fixture.pages({ group: 1, after: 0 }, querySince(stamp, 1))
  expect(changesOf(afterCommit).map(nameOf).join(' ')).toBe('b0 b1 b2 c0 c1 c2')
})

test('a page has nothing of a large write until its last chunk is applied', () => {
  const fixture = new HistoryFixture(1, {
    limits: { redisInlineUnitsMax: 0, redisChunkRowsMax: 1 }
  })
  const { replica } = homeLeader(fixture.cluster)
  const redis = new Connection(fixture.cluster)
  const [start, query] = [fixture.now(replica.group), querySince(replica.stamp, 1_000_000)]
  redis.run('set first 1')
  const keys = numbered('k', 20)
  redis.send(['mset', ...keys.flatMap((key) => [key, 'v'])])
  fixture.until(() => (replica.state.chunks.pending?.count ?? Infinity) <= keys.length / 2)
  const early = fixture.poll({ ...query, positions: [start] })
  expect(changesOf(early).map(nameOf).at(-1)).toBe('first')
  fixture.until(() => replica.tryRead() !== undefined)
  const rest = changesOf(fixture.pages({ ...start, after: early[0]?.upTo as number }, query))
  expect(rest).toHaveLength(keys.length)
  expect(rest[0]?.stamp).toBeGreaterThan(early[0]?.history?.closed as number)
})

test('the partitions that are behind divide a reply', () => {
  const fixture = new HistoryFixture(1)
  const [positions, since] = [GROUPS.map((group) => fixture.now(group)), latestStamp(fixture)]
  for (let i = 0; i < 20; i++) fixture.apply(putOf(`k${i}`, BLOCK_BYTES, 3 + (i % 2)), 3 + (i % 2))
  const pages = fixture.poll({ ...querySince(since, 8 * BLOCK_BYTES), positions })
  expect(pages.map(({ changes }) => changes.length)).toEqual([0, 0, 4, 4])
})

test('idle logs are closed without waiting for a tick, and then write nothing', () => {
  const fixture = new HistoryFixture(3)
  const { cluster } = fixture
  const { received, lagOfPut } = follow(fixture)
  const names = Array.from({ length: 12 }, (_, i) => `k${i}`)
  for (const [i, name] of names.entries()) {
    expect(lagOfPut(name, 1 + (i % 4))).toBeLessThan(50)
    cluster.run(130 * (i % 2))
  }
  const waiting = cluster.nodes.map((node) => serverOf(node).nodeReplicas.watches.waiting)
  expect(Math.max(...waiting)).toBeLessThanOrEqual(GROUPS.length)
  const stamp = latestStamp(fixture)
  cluster.run(10_000)
  expect(latestStamp(fixture)).toBe(stamp)
  expect(received.map(nameOf)).toEqual(names)
})

test('a change that answers two polls is delivered once', () => {
  const fixture = new HistoryFixture(1)
  const { poller, received } = follow(fixture)
  const { watches } = serverOf(fixture.leaderNode()).nodeReplicas
  poller.closeUpTo(latestStamp(fixture) + stampAt(60_000))
  fixture.until(() => watches.waiting === 2)
  fixture.apply(putOf('k'))
  fixture.cluster.run(100)
  expect([watches.counts.delivered, received.length]).toEqual([2, 1])
})

test('a prepared part without a coordinator holds the closed stamp back only briefly', () => {
  const fixture = new HistoryFixture(1)
  const { received, lagOfPut } = follow(fixture)
  fixture.apply(prepareOf('orphan'))
  expect(lagOfPut('k', 2)).toBeLessThan(1_000)
  expect(fixture.leader().state.transactions.counts.parts).toBe(0)
  expect(received.map(nameOf)).toEqual(['k'])
})

test('a reader follows the leaders after a failover', () => {
  const fixture = new HistoryFixture(3)
  const { received, lagOfPut } = follow(fixture)
  fixture.leaderNode().kill()
  fixture.cluster.run(8_000)
  for (const group of GROUPS) expect(lagOfPut('k', group)).toBeLessThan(50)
  expect(received).toHaveLength(GROUPS.length)
})

test('readers that wait for the future add no work to an entry', () => {
  const fixture = new HistoryFixture(1)
  const replica = fixture.leader()
  let examined = 0
  const isExpired = (): boolean => ++examined < 0
  replica.closeUpTo(2 * replica.stamp, { isExpired, onClosed: () => expect.fail() })
  fixture.fill('a', 40, 1)
  expect(examined).toBeLessThan(10)
})

test('without history, a poll cannot make a log write', () => {
  const fixture = new HistoryFixture(1, { history: { historyMs: 0 } })
  fixture.cluster.run(1_000)
  const { stamp } = fixture.leader()
  const history = { since: 0, previous: false, closeUpTo: stamp + 1 }
  fixture.poll({ stamps: true, history, positions: [fixture.now()] })
  fixture.cluster.run(500)
  expect(fixture.leader().stamp).toBe(stamp)
})
