import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import {
  openWatch,
  type Watch,
  type WatchItem
} from '../../../src/client/operations/watches/open-watch.ts'
import type { WatchSpec } from '../../../src/client/operations/watches/watcher.ts'
import type { CallOperation, CallOutcome } from '../../../src/client/routing/calls/types.ts'
import type { NodeLimits } from '../../../src/core/runtime/limits.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { Simulator } from '../../../src/testing/simulation/simulator.ts'
import { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'

// Goal: a watch keeps each guarantee in docs/guarantees.md, despite leader failures and missing or
// short histories.

const PARTITIONS = 4
/** A replica stops serving watches after this time without a leader. */
const STALE_MS = 5_000

class WatchFixture {
  readonly cluster: SimulatedCluster
  readonly items: WatchItem[] = []
  watcher: Watch
  notifications = 0

  constructor(seed: string, limits: Partial<NodeLimits> = {}) {
    const options = { nodes: 3, replicas: 3, partitions: PARTITIONS, clients: 2, limits }
    this.cluster = new SimulatedCluster(new Simulator(seed), options)
    this.cluster.boot()
    expect(this.cluster.runTo(20_000, () => this.cluster.isHealthy)).toBe(true)
    this.cluster.run(2_000)
    this.watcher = this.watch({})
  }

  /** Watches the prefix `a`. */
  get cursor(): string {
    return this.watcher.current?.reader.cursor ?? ''
  }

  watch(request: Partial<WatchSpec>): Watch {
    this.watcher?.close()
    const driver = this.cluster.clients[0]?.router
    if (driver === undefined) throw new Error('no client')
    const whole: WatchSpec = {
      span: spanOfPrefix(utf8('a')),
      groupsOf: (count) => Array.from({ length: count }, (_, i) => groupOfPartition(i)),
      timeoutMs: 5_000,
      ...request
    }
    this.watcher = openWatch(driver, whole, () => this.notifications++)
    this.watcher.start()
    return this.watcher
  }

  /** Collects items for `ms`, or until the watch fails. */
  drain(ms = 4_000): readonly WatchItem[] {
    const fresh: WatchItem[] = []
    this.cluster.runTo(ms, () => {
      for (let item = this.watcher.take(); item !== undefined; item = this.watcher.take()) {
        fresh.push(item)
      }
      return this.watcher.failure !== undefined
    })
    this.items.push(...fresh)
    return fresh
  }

  write(operation: DataOperation): void {
    this.#end({ kind: 'mutate', operation })
  }

  put(key: string, value: string, more: { ttlMs?: number } = {}): void {
    this.write({ type: 'put', key: utf8(key), value: utf8(value), ...more })
  }

  transact(writes: readonly DataOperation[]): void {
    this.#end({ kind: 'transact', checks: [], writes })
  }

  leaderOf(group: number): SimulatedNode {
    const node = this.cluster.nodes.find(({ server }) => server?.nodeReplicas.get(group)?.isLeader)
    if (node === undefined) throw new Error(`group ${group} has no leader`)
    return node
  }

  #end(operation: CallOperation): void {
    let outcome: CallOutcome | undefined
    this.cluster.clients[1]?.router.call(operation, { timeoutMs: 8_000 }, (end) => {
      outcome = end
    })
    this.cluster.runTo(10_000, () => outcome !== undefined)
    if (!outcome?.ok) throw new Error(`the call failed: ${JSON.stringify(outcome)}`)
  }
}

const changesOf = (items: readonly WatchItem[]): string[] =>
  items.flatMap((item) => {
    if (item.type !== 'change') return []
    const { key, value, expired } = item.change
    const what = value === undefined ? (expired ? 'expired' : 'deleted') : utf8Text(value)
    return [`${utf8Text(key)} ${what}`]
  })

const cursorAfter = (items: readonly WatchItem[], index = items.length - 1): string =>
  items[index]?.cursor ?? ''

test('ordered: the changes of a key arrive in commit order', () => {
  const fixture = new WatchFixture('ordered')
  fixture.drain()
  for (let i = 0; i < 5; i++) for (const key of ['a1', 'a2', 'b']) fixture.put(key, `${i}`)
  fixture.write({ type: 'delete', key: utf8('a1') })
  const all = changesOf(fixture.drain())
  const of = (key: string): string[] => all.filter((line) => line.startsWith(key))
  expect(of('a1')).toEqual([0, 1, 2, 3, 4, 'deleted'].map((what) => `a1 ${what}`))
  expect(of('a2')).toEqual([0, 1, 2, 3, 4].map((what) => `a2 ${what}`))
  expect(of('b')).toEqual([])
})

test('unique and reliable: each change arrives once across leader failures', () => {
  const fixture = new WatchFixture('unique')
  fixture.drain()
  const expected: string[] = []
  for (let round = 0; round < 6; round++) {
    for (let i = 0; i < 4; i++) {
      fixture.put(`a${i}`, `${round}`)
      expected.push(`a${i} ${round}`)
    }
    const victim = fixture.leaderOf(1 + (round % PARTITIONS))
    victim.kill()
    fixture.drain(500)
    victim.boot()
  }
  fixture.drain(8_000)
  expect(changesOf(fixture.items).sort()).toEqual(expected.sort())
})

test('atomic: the changes of a transaction in one partition arrive together', () => {
  const fixture = new WatchFixture('atomic')
  fixture.drain()
  const put = (key: string, value: string) =>
    ({ type: 'put', key: utf8(key), value: utf8(value) }) as const
  fixture.transact([put('a{x}1', '1'), put('a{x}2', '2'), put('a{y}1', '3'), put('a{y}2', '4')])
  const items = fixture.drain()
  const all = changesOf(items)
  expect(all.toSorted()).toEqual(['a{x}1 1', 'a{x}2 2', 'a{y}1 3', 'a{y}2 4'])
  expect(Math.abs(all.indexOf('a{x}1 1') - all.indexOf('a{x}2 2'))).toBe(1)
  const middle = items.findIndex((item) => item.type === 'change')
  fixture.watch({ from: cursorAfter(items, middle) })
  expect(changesOf(fixture.drain())).toHaveLength(3)
})

test('resumable: a watch continues after any cursor, also on other nodes', () => {
  const fixture = new WatchFixture('resumable')
  fixture.drain()
  for (let i = 0; i < 12; i++) fixture.put(`a${i % 3}`, `${i}`)
  const items = fixture.drain()
  const all = changesOf(items)
  const changes = items.filter((item) => item.type === 'change')
  for (const at of [0, 5, 11]) {
    fixture.leaderOf(1 + (at % PARTITIONS)).kill()
    fixture.watch({ from: cursorAfter(changes, at) })
    const rest = changesOf(fixture.drain(6_000))
    expect(rest.toSorted()).toEqual(all.slice(at + 1).toSorted())
    for (const node of fixture.cluster.nodes) if (node.server === undefined) node.boot()
    fixture.cluster.runTo(20_000, () => fixture.cluster.isHealthy)
  }
})

test('bookmarkable: progress events arrive at the start and periodically', () => {
  const fixture = new WatchFixture('bookmarkable')
  fixture.put('a1', 'before')
  fixture.watch({})
  expect(fixture.drain(3_000)).toMatchObject([{ type: 'progress', cursor: fixture.cursor }])
  fixture.put('a1', 'after')
  const later = fixture.drain(21_000)
  expect(changesOf(later)).toEqual(['a1 after'])
  expect(later.filter(({ type }) => type === 'progress').length).toBeGreaterThanOrEqual(2)
  fixture.watch({ from: cursorAfter(later) })
  expect(changesOf(fixture.drain(3_000))).toEqual([])
})

test.each([1, 20])('progress says how long no node has answered one of %i watches', (count) => {
  const fixture = new WatchFixture('staleness')
  // Beyond eight watches, polls are long.
  const { router } = fixture.cluster.clients[0] as SimulatedClient
  const spec = { span: spanOfPrefix(utf8('b')), groupsOf: () => [1], timeoutMs: 5_000 }
  const preferredNode = fixture.cluster.nodes[0]?.name
  for (let i = 1; i < count; i++) openWatch(router, { ...spec, preferredNode }, () => {}).start()
  fixture.cluster.run(500)
  fixture.watch({ preferredNode })
  const stalenessWithin = (ms: number): readonly number[] =>
    fixture.drain(ms).flatMap((item) => (item.type === 'progress' ? [item.staleness] : []))
  expect(Math.max(...stalenessWithin(16_000))).toBeLessThan(2_500)
  for (const node of fixture.cluster.nodes) node.kill()
  const [, second = 0] = stalenessWithin(10_000)
  expect(second).toBeGreaterThan(8_500)
  expect(second).toBeLessThan(12_000)
  fixture.cluster.boot()
  expect(stalenessWithin(15_000).at(-1)).toBeLessThan(2_500)
})

function restartAll({ cluster }: WatchFixture, whileDown = (_: SimulatedNode): void => {}): void {
  for (const node of cluster.nodes) node.stop()
  expect(cluster.runTo(10_000, () => cluster.nodes.every(({ server }) => !server))).toBe(true)
  cluster.nodes.forEach(whileDown)
  cluster.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
}

test('watches and cursors survive orderly restarts of all nodes', () => {
  const fixture = new WatchFixture('restart')
  const from = cursorAfter(fixture.drain(100))
  const large = 'x'.repeat(5_000)
  fixture.put('a', large)
  fixture.write({ type: 'delete', key: utf8('a') })
  for (let round = 0; round < 2; round++) {
    for (let i = 0; i < 8; i++) fixture.put(`b${i}`, 'unwatched')
    restartAll(fixture)
  }
  fixture.put('a', 'new')
  const all = [`a ${large}`, 'a deleted', 'a new']
  expect(changesOf(fixture.drain())).toEqual(all)
  fixture.watch({ from })
  expect(changesOf(fixture.drain())).toEqual(all)
})

test.each(['damaged', 'outdated'])('a saved history that is %s hides no change', (problem) => {
  const fixture = new WatchFixture('saved')
  const from = cursorAfter(fixture.drain(100))
  fixture.watcher.close()
  for (let i = 0; i < 8; i++) fixture.put(`b${i}`, 'unwatched')
  const first = new Map<SimulatedNode, Uint8Array | undefined>()
  restartAll(fixture, (node) => first.set(node, node.disk.image().get('watch-history')))
  fixture.put('a', 'new')
  fixture.cluster.run(2_000)
  restartAll(fixture, (node) => {
    const old = first.get(node) as Uint8Array
    if (problem === 'damaged') node.disk.flipBit('watch-history', 100)
    else node.disk.restore(new Map([...node.disk.image(), ['watch-history', old]]))
  })
  fixture.watch({ from })
  fixture.drain(8_000)
  expect(fixture.watcher.failure?.code).toBe('compacted')
})

test('overwriting an expired key reports the expiry and then the put', () => {
  const fixture = new WatchFixture('expiry')
  fixture.drain()
  fixture.put('a', 'old', { ttlMs: 50 })
  fixture.cluster.run(200)
  fixture.put('a', 'new')
  const items = fixture.drain()
  expect(changesOf(items)).toEqual(['a old', 'a expired', 'a new'])
  const revisions = items.flatMap((item) => (item.type === 'change' ? [item.change.revision] : []))
  expect(revisions).toEqual(revisions.toSorted((a, b) => a - b))
  expect(new Set(revisions).size).toBe(3)
})

test('a cursor older than every history fails as compacted', () => {
  const fixture = new WatchFixture('compacted', { recentChangesMax: 3 })
  const [first] = fixture.drain()
  fixture.watcher.close()
  for (let i = 0; i < 40; i++) fixture.put(`a${i}`, `${i}`)
  fixture.watch({ from: first?.cursor ?? '' })
  fixture.drain(8_000)
  expect(fixture.watcher.failure?.code).toBe('compacted')
})

test.each([0, 1, 2])('an old cursor fails as compacted while node %i hangs', (which) => {
  const fixture = new WatchFixture('silent', { recentChangesMax: 3 })
  const [first] = fixture.drain()
  fixture.watcher.close()
  for (let i = 0; i < 40; i++) fixture.put(`a${i}`, `${i}`)
  fixture.cluster.nodes[which]?.process?.pause(Number.POSITIVE_INFINITY)
  fixture.cluster.run(2_000)
  fixture.watch({ from: first?.cursor ?? '', timeoutMs: 4_000 })
  fixture.drain(5_000)
  expect(fixture.watcher.failure?.code).toBe('compacted')
})

test('a watch moves to a node that has the history', () => {
  const fixture = new WatchFixture('history')
  const [first] = fixture.drain()
  fixture.watcher.close()
  for (let i = 0; i < 8; i++) fixture.put(`a${i}`, `${i}`)
  fixture.cluster.run(3_000)
  for (const node of fixture.cluster.nodes.slice(0, 2)) {
    node.kill()
    node.boot()
    fixture.cluster.runTo(20_000, () => fixture.cluster.isHealthy)
  }
  fixture.cluster.run(3_000)
  fixture.watch({ from: first?.cursor ?? '' })
  expect(changesOf(fixture.drain(6_000))).toHaveLength(8)
})

test('a watch does not skip the changes that a node received in a snapshot', () => {
  const limits = { segmentBytes: 4_096, flushMs: 50, logBytesMax: 50_000, logEntriesKept: 0 }
  const fixture = new WatchFixture('snapshot', limits)
  const from = cursorAfter(fixture.drain(100))
  fixture.watcher.close()
  const [lagging] = fixture.cluster.nodes as [SimulatedNode]
  lagging.kill()
  for (let i = 0; i < 20; i++) fixture.put('a', 'x'.repeat(5_000))
  fixture.cluster.run(1_000)
  lagging.boot()
  fixture.cluster.run(3_000)
  expect(lagging.server?.services.incoming.counts.received).toBeGreaterThan(0)
  fixture.watch({ from, preferredNode: lagging.name })
  expect(changesOf(fixture.drain())).toHaveLength(20)
})

/** Sets up three nodes of which only the last runs and has the history since `from`. */
function historyOnLastNode(name: string) {
  const fixture = new WatchFixture(name)
  const [first] = fixture.drain(100)
  fixture.watcher.close()
  for (let i = 0; i < 8; i++) fixture.put(`a${i}`, `${i}`)
  // Wait for a flush: a restart replays unflushed entries into the history.
  fixture.cluster.run(3_000)
  const [one, two, last] = fixture.cluster.nodes as [SimulatedNode, SimulatedNode, SimulatedNode]
  for (const node of [one, two]) node.kill()
  // Until then the last node serves watches without a leader.
  fixture.cluster.run(STALE_MS)
  const cutOff = () => fixture.cluster.network.partition([last.name], [one.name, two.name])
  return { on: fixture, one, two, cutOff, from: first?.cursor ?? '', timeoutMs: 30_000 }
}

test('a watch does not wait for the history of an isolated replica', () => {
  const { on: fixture, one, two, cutOff, ...request } = historyOnLastNode('cut-off')
  cutOff()
  for (const node of [one, two]) node.boot()
  fixture.watch(request)
  fixture.drain(12_000)
  expect(fixture.watcher.failure?.code).toBe('compacted')
})

test('a watch waits for the history while the group has no leader', () => {
  const { on: fixture, one, two, cutOff, ...request } = historyOnLastNode('leaderless')
  const heal = cutOff()
  one.boot()
  fixture.watch(request)
  expect(fixture.drain(12_000)).toEqual([])
  heal()
  two.boot()
  expect(changesOf(fixture.drain(6_000))).toHaveLength(8)
})

test('a slow reader uses little memory and misses nothing', () => {
  const fixture = new WatchFixture('slow')
  fixture.drain()
  const value = 'x'.repeat(50_000)
  for (let i = 0; i < 60; i++) fixture.put(`a${i % 7}`, value)
  fixture.cluster.run(5_000)
  let most = 0
  const { requestHandler } = fixture.leaderOf(1).server ?? {}
  most = Math.max(most, requestHandler?.inFlightBytes ?? 0)
  expect(most).toBeLessThan(100_000)
  expect(changesOf(fixture.drain(6_000))).toHaveLength(60)
})

test.each([
  ['of another cluster', '1-00000000-4-1.1.1.1'],
  ['with another partition count', '1-$cluster-8-1.1.1.1.1.1.1.1'],
  ['of a single partition', '1-$cluster-4-1_5'],
  ['that is malformed', 'hello']
])('a cursor %s is refused', (_, text) => {
  const fixture = new WatchFixture('refused')
  const id = fixture.cluster.clients[0]?.router.view?.map.clusterId ?? ''
  fixture.watch({ from: text.replace('$cluster', id.slice(0, 8)) })
  fixture.drain(2_000)
  expect(fixture.watcher.failure?.code).toBe('invalid_argument')
})

test('a cursor beyond the latest position is rejected', () => {
  const fixture = new WatchFixture('ahead')
  fixture.drain()
  const id = fixture.cluster.clients[0]?.router.view?.map.clusterId ?? ''
  for (const positions of ['zzzzz.zzzzz.zzzzz.zzzzz', '0.0.0.zzzzz']) {
    fixture.watch({ from: `1-${id.slice(0, 8)}-4-${positions}` })
    // No event precedes the failure.
    expect(fixture.drain(4_000)).toEqual([])
    expect(fixture.watcher.failure?.code).toBe('invalid_argument')
  }
})

test('a cursor ahead of a replica is accepted when the replica catches up', () => {
  const fixture = new WatchFixture('behind')
  fixture.put('a', 'first')
  fixture.watch({})
  fixture.drain()
  // Only the partition of this key is at position 1.
  fixture.watch({ from: fixture.cursor.replace(/\b1(?=\.|$)/, '2') })
  expect(fixture.drain(100)).toEqual([])
  for (const value of ['second', 'third']) fixture.put('a', value)
  // Long enough for a follower to apply, but shorter than an idle long poll of two seconds.
  const items = fixture.drain(500)
  expect(items[0]?.type).toBe('progress')
  expect(changesOf(items)).toEqual(['a third'])
})
