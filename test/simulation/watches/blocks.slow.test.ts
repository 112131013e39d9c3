import { expect, test } from 'vitest'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import type { WatchPage } from '../../../src/base/protocol/reads/watch.ts'
import { openWatch } from '../../../src/client/operations/watches/open-watch.ts'
import { BLOCK_BYTES } from '../../../src/core/state/history/blocks.ts'
import { blockKey } from '../../../src/core/state/rows/row-keys.ts'
import { longTest } from '../../long-test.ts'
import { awaitResult, requestChange } from '../../support/simulation/cluster.ts'
import { serverOf } from '../logs/fixture.ts'
import { Connection, homeLeader, numbered } from '../redis/connection.ts'
import { damageRow, storeKeyOf } from '../storage/row-damage.ts'
import { changesOf, GROUPS, HistoryFixture, keyOf, nameOf, putOf, spanOf } from './fixture.ts'

// Goal: a watch gets from the stored history what it would have got from memory, at a bounded cost.

const FORGETFUL = { limits: { recentChangesMax: 1 } }
const WITH_PREVIOUS = { stamps: true, history: { since: 0, previous: true, closeUpTo: 0 } }

function transact(fixture: HistoryFixture, writes: readonly DataOperation[]): void {
  const call = { kind: 'transact', checks: [], writes } as const
  const outcome = awaitResult(fixture.cluster, (done) =>
    fixture.context.call(call, { timeoutMs: 5_000 }, done)
  )
  expect(outcome).toMatchObject({ ok: true })
}

/** The result returns the bytes that polls have read and searched since its last call. */
function meter(fixture: HistoryFixture): () => number {
  const { counts } = serverOf(fixture.leaderNode()).nodeReplicas.watches
  let total = counts.blockBytes
  return () => {
    const before = total
    total = counts.blockBytes
    return total - before
  }
}

test('after a crash, blocks give the same changes as memory did', () => {
  const fixture = new HistoryFixture(1)
  const starts = GROUPS.map((group) => fixture.now(group))
  const redis = new Connection(fixture.cluster)
  fixture.apply({ ...putOf('expires'), ttlMs: 1 })
  fixture.fill('k', 10, 700)
  fixture.apply({ type: 'increment', key: keyOf('expires'), by: 1 })
  transact(
    fixture,
    numbered('t', 40).map((name, i) => putOf(name, 500, 1 + (i % 2)))
  )
  fixture.apply({ type: 'delete', key: keyOf('k1') })
  redis.pipeline([
    ['rpush', 'list', ...numbered('member', 2_000)],
    'mset a 1 b 2',
    'flushdb',
    'set a 3'
  ])
  fixture.cluster.run(2_000)
  const queries = [{}, { stamps: true }, { bytesMax: 1 }, { span: spanOf('t1'), bytesMax: 600 }]
  const read = () =>
    queries.map((query) => starts.flatMap((at) => changesOf(fixture.pages(at, query))))
  const fromMemory = read()
  expect(fromMemory.map(({ length }) => length)).toEqual([62, 62, 62, 11])
  expect(fromMemory.map(([first]) => typeof first?.stamp).slice(0, 2)).toEqual([
    'undefined',
    'number'
  ])
  fixture.crash()
  expect(serverOf(fixture.leaderNode()).nodeReplicas.watches.recentSize.changes).toBe(0)
  expect(read()).toEqual(fromMemory)
})

test('a narrow watch reads a long history in steps, and many share a turn', () => {
  const fixture = new HistoryFixture(1, FORGETFUL)
  const start = fixture.now()
  fixture.fill('other', 100, 20_000)
  fixture.apply(putOf('mine'))
  const bytesRead = meter(fixture)
  const query = { span: spanOf('mine'), holdMs: 2_000 }
  const pages = fixture.pages(start, query)
  expect(changesOf(pages).map(nameOf)).toEqual(['mine'])
  expect(pages.length).toBeGreaterThan(3)
  // The blocks have 2 MB, and one search reads 0.3 MB.
  expect(bytesRead()).toBeLessThan(2_500_000)
  let answers = 0
  const positions = [{ ...start, after: pages[0]?.upTo as number }]
  for (let i = 0; i < 50; i++) fixture.send({ ...query, positions }, () => answers++)
  expect(bytesRead()).toBeLessThan(1_100_000)
  fixture.until(() => answers === 50)
  expect(bytesRead()).toBeLessThan(50 * 100_000)
})

test('a command with many blocks is read over several turns, and split only with previous', () => {
  const fixture = new HistoryFixture(1, FORGETFUL)
  const names = numbered('k', 30)
  fixture.fill('k', names.length, 100_000)
  const start = fixture.now()
  transact(
    fixture,
    names.map((name) => ({ type: 'delete', key: keyOf(name) }))
  )
  fixture.apply(putOf('later'))
  const bytesRead = meter(fixture)
  const query = { span: spanOf('k') }
  const whole = awaitResult<readonly WatchPage[]>(fixture.cluster, (done) => {
    fixture.send({ ...query, positions: [start] }, done)
    expect(bytesRead()).toBeLessThan(1_500_000)
  })
  expect(changesOf(whole).map(nameOf).sort()).toEqual(names.toSorted())
  const parts = fixture.pages(start, { ...query, ...WITH_PREVIOUS })
  expect(Math.max(...parts.map(({ changes }) => changes.length))).toBe(1)
  expect(changesOf(parts).map(({ previous }) => previous?.value.length)).toEqual(
    names.map(() => 100_000)
  )
})

test('a page ends before the Redis pages that a sweep deletes', () => {
  const fixture = new HistoryFixture(1, FORGETFUL)
  const redis = new Connection(fixture.cluster)
  const { group } = homeLeader(fixture.cluster).replica
  redis.run(['rpush', 'list', ...numbered('x'.repeat(2_000), 1_000)])
  const start = fixture.now(group)
  redis.run('del list')
  fixture.until(() => fixture.leader(group).state.history.bytes > 4_000_000)
  redis.run('set a 1')
  const bytesRead = meter(fixture)
  expect(changesOf(fixture.pages(start)).map(nameOf)).toEqual(['list', 'a'])
  expect(bytesRead()).toBeLessThan(1_000_000)
})

test('a watch with previous reads no block for the recent changes of other keys', () => {
  const fixture = new HistoryFixture(1)
  const start = fixture.now()
  fixture.fill('other', 20, 1_000)
  const bytesRead = meter(fixture)
  expect(changesOf(fixture.pages(start, { ...WITH_PREVIOUS, span: spanOf('mine') }))).toEqual([])
  expect(bytesRead()).toBe(0)
})

test('a gap in the history is reported as compacted', () => {
  const fixture = new HistoryFixture(1, FORGETFUL)
  const [positions, since] = [[fixture.now()], fixture.leader().stamp]
  for (const historyMs of [0, 3_600_000]) {
    expect(requestChange(fixture.cluster, { type: 'set', settings: { historyMs } })).toBe('')
    fixture.until(() => fixture.leader().state.history.isRecording === historyMs > 0)
    fixture.fill('k', 2, 1)
    const fromStamp = { ...WITH_PREVIOUS, history: { ...WITH_PREVIOUS.history, since } }
    for (const query of [{}, WITH_PREVIOUS, fromStamp])
      expect(fixture.poll({ ...query, positions })).toMatchObject([{ verdict: 'compacted' }])
  }
})

longTest('a watch that meets a damaged block continues on another replica', () => {
  const fixture = new HistoryFixture(3)
  const spec = { span: spanOf('k'), groupsOf: () => [1], timeoutMs: 5_000 }
  const first = openWatch(fixture.context, spec, () => {})
  first.start()
  fixture.until(() => first.take() !== undefined)
  const from = first.current?.reader.cursor
  first.close()
  fixture.fill('k', 20, BLOCK_BYTES / 4)
  fixture.crash()
  fixture.cluster.run(5_000)
  const node = fixture.leaderNode()
  const damaged = fixture.leader()
  damageRow(node, storeKeyOf(node, 1, blockKey(damaged.state.history.firstBlock + 2)), 'value')
  const watcher = openWatch(fixture.context, { ...spec, from, preferredNode: node.name }, () => {})
  watcher.start()
  const names: unknown[] = []
  fixture.until(() => {
    const item = watcher.take()
    return item?.type === 'change' && names.push(nameOf(item.change)) === 20
  })
  expect(names).toEqual(numbered('k', 20))
  expect(damaged.damage).toBeDefined()
  expect(node.fault).toBeUndefined()
})

test('a watch that needs a block without an intact copy ends with `compacted`', () => {
  const fixture = new HistoryFixture(1)
  const spec = { span: spanOf('k'), groupsOf: () => [1], timeoutMs: 5_000, previous: true }
  const since = new Date(fixture.leader().clock.peek() + 200)
  fixture.cluster.run(500)
  fixture.fill('k', 5, BLOCK_BYTES)
  fixture.cluster.run(2_500)
  const node = fixture.leaderNode()
  damageRow(node, storeKeyOf(node, 1, blockKey(2)), 'value')
  const watcher = openWatch(fixture.context, { ...spec, since }, () => {})
  watcher.start()
  fixture.until(() => watcher.take() === undefined && watcher.failure !== undefined)
  expect(watcher.failure?.code).toBe('compacted')
  fixture.until(() => node.server?.nodeReplicas.get(1)?.state.history.firstBlock === 3)
})
