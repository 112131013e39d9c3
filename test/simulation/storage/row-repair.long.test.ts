import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { NODE_LIMITS } from '../../../src/core/runtime/limits.ts'
import { StateDamaged } from '../../../src/core/state/rows/damage.ts'
import { META_KEY, SESSION_PREFIX } from '../../../src/core/state/rows/row-keys.ts'
import { prefixRange, VALUE_INDEX_PREFIX } from '../../../src/core/storage/layout/store-keys.ts'
import { isValueFile } from '../../../src/core/storage/values/value-files.ts'
import { startCluster } from '../../support/simulation/cluster.ts'
import { verifiableRanges } from '../../support/simulation/disk-state.ts'
import { setFreeBytes } from '../faults/disk-space.ts'
import { link, shapeNodes } from '../links/shapes.ts'
import { hasFlushedRelease, LogsFixture, logsOn, serverOf } from '../logs/fixture.ts'
import {
  damage,
  Fixture,
  groupOf,
  HOST,
  isDamaged,
  KEYS,
  keyIn,
  keysIn,
  LARGE,
  PARTITIONS,
  SCRUBS
} from './repair-fixture.ts'
import {
  awaitScrubs,
  CheckedCalls,
  checkRepairOfAllReplicas,
  damageRow,
  type RowDamage,
  storeKeyOf
} from './row-damage.ts'

// Goal: while each row has an intact copy, damaged replicas repair each other without a snapshot.

test.each<[string, RowDamage]>([
  ['small', 'value'],
  ['large', 'value'],
  ['small', 'key'],
  ['large', 'key'],
  ['small', 'lost']
])('each %s row of a partition has only one copy left: %s', (size, kind) => {
  const fixture = new Fixture()
  if (size === 'large') fixture.write(keysIn(2), LARGE)
  fixture.restartAll((node, i) => {
    for (const [k, key] of keysIn(2).entries()) if (k % 3 !== i) damage(node, key, kind)
  })
  expect(fixture.expectIntact()).toBe(0)
})

test.each(['get', 'put'] as const)('a %s meets a damaged value on each running node', (use) => {
  const fixture = new Fixture(SCRUBS)
  const keys = [1, 2, 3].map((group) => keyIn(group))
  fixture.write(keys, LARGE)
  for (const [i, node] of fixture.nodes.entries()) damage(node, keyIn(i + 1))
  for (const key of [...keys, ...keysIn(4)]) fixture.calls[use](key, 'second')
  fixture.calls.finish()
  awaitScrubs(fixture.cluster)
  expect(fixture.expectIntact()).toBe(0)
})

test('a leader that meets damage hands over without an election timeout', () => {
  const fixture = new Fixture()
  const { cluster, calls } = fixture
  fixture.write([keyIn(2)], LARGE)
  damage(fixture.leader, keyIn(2))
  const startedAt = cluster.sim.now
  calls.get(keyIn(2))
  calls.finish()
  expect(cluster.sim.now - startedAt).toBeLessThan(500)
  expect(fixture.expectIntact()).toBe(0)
})

test('the latest replica takes lost rows from an earlier one, and keeps its later writes', () => {
  const fixture = new Fixture()
  const [early] = fixture.nodes
  early.kill()
  fixture.write([keyIn(2, 0), keyIn(2, 2), keyIn(2, 4)], 'second')
  fixture.restartAll((node) => {
    // The others have overwritten the row that `early` needs.
    if (node === early) damage(node, keyIn(2, 0))
    else for (const i of [1, 3]) damage(node, keyIn(2, i), 'lost')
  })
  expect(fixture.expectIntact()).toBe(1)
})

test('an earlier replica takes a lost row from a later one, but none of its later writes', () => {
  const fixture = new Fixture()
  const [early] = fixture.nodes
  early.kill()
  fixture.write([keyIn(2, 0), keyIn(2, 2)], 'second')
  damage(early, keyIn(2, 1), 'lost')
  early.boot()
  fixture.cluster.run(1_000)
  expect(fixture.expectIntact()).toBe(0)
  expect(serverOf(early).services.repairs.counts.rows).toBe(1)
})

test.each(['value', 'lost', 'outdated'] as const)('each node has a meta row: %s', (kind) => {
  const fixture = new Fixture()
  const groups = [HOST, 2, PARTITIONS]
  const old = fixture.nodes.map((node, i) =>
    node.store.all(prefixRange(storeKeyOf(node, groups[i] as number, Uint8Array.of())))
  )
  fixture.write(KEYS, 'second')
  fixture.restartAll((node, i) => {
    // The simulator's own checks read the meta rows.
    fixture.cluster.invariants.markDiskLost(node.name)
    if (kind !== 'outdated') damageRow(node, storeKeyOf(node, groups[i] as number, META_KEY), kind)
    else node.store.alter((old[i] ?? []).map(([key, value]) => ({ key, value })))
  })
  expect(fixture.expectIntact()).toBe(0)
})

test('each node has a damaged session, which has no hash of its own', () => {
  const fixture = new Fixture()
  fixture.restartAll((node, i) => {
    for (const [key] of node.store.all(prefixRange(storeKeyOf(node, i + 1, SESSION_PREFIX))))
      damageRow(node, key, 'value')
  })
  expect(fixture.expectIntact()).toBe(0)
})

test('one repair covers all partitions with damage in the same value file', () => {
  const fixture = new Fixture()
  const { leader, calls } = fixture
  const keys = [1, 2, 3].map((group) => keyIn(group))
  fixture.write(keys, LARGE)
  for (const key of keys) damage(leader, key)
  calls.get(keyIn(2))
  calls.finish()
  fixture.cluster.run(2_000)
  const { repairs, damaged } = serverOf(leader).services
  expect([damaged.counts.marks, repairs.counts.rows]).toEqual([1, 3])
  expect(fixture.expectIntact()).toBe(0)
})

test('a repair starts a scrub, which finds the damage of other logs', () => {
  const cluster = startCluster('two logs', 3, 0, { partitions: PARTITIONS, logs: 2 })
  const calls = new CheckedCalls(cluster)
  const keys = [1, 2, 3, 4].map((group) => keyIn(group))
  for (const key of keys) calls.put(key, LARGE)
  calls.finish()
  cluster.run(2_500)
  const leaders = cluster.nodes.filter(({ server }) => server?.nodeReplicas.get(2)?.isLeader)
  for (const leader of leaders) for (const key of keys) damage(leader, key)
  calls.get(keyIn(2))
  calls.finish()
  cluster.run(10_000)
  expect(leaders.map((node) => serverOf(node).services.repairs.counts.rows)).toEqual([4])
})

test('a node with unreadable value files fetches their values', () => {
  const fixture = new Fixture(SCRUBS)
  const { disk } = fixture.leader
  fixture.write(KEYS, LARGE)
  for (const name of disk.list().filter(isValueFile)) disk.corrupt(name, 0, disk.size(name))
  awaitScrubs(fixture.cluster)
  expect(fixture.expectIntact()).toBe(0)
  expect(fixture.nodes.map((node) => serverOf(node).services.repairs.counts.rows)).toContain(40)
})

test('a value that the index of its file has lost is listed again', () => {
  const fixture = new Fixture()
  const [node] = fixture.nodes
  fixture.write([keyIn(2)], LARGE)
  const index = () => node.store.all(prefixRange(VALUE_INDEX_PREFIX))
  for (const [key] of index()) damageRow(node, key, 'lost')
  serverOf(node).services.damaged.onFault(new StateDamaged(2, 'a block of the index'))
  expect(fixture.expectIntact()).toBe(0)
  expect(index()).toHaveLength(1)
})

test.each([1, 3])('a read error that does not recur costs %i replicas nothing', (nodes) => {
  const fixture = new Fixture({ nodes, replicas: nodes })
  for (const node of fixture.nodes)
    serverOf(node).services.damaged.onFault(new StateDamaged(2, 'EIO'))
  expect(fixture.nodes.every(isDamaged)).toBe(true)
  expect(fixture.expectIntact()).toBe(0)
})

test.each([false, true])('checksums do not clear a divergence (restart: %s)', (restarts) => {
  const fixture = new Fixture()
  const [node] = fixture.nodes
  const { damaged } = serverOf(node).services
  damaged.onFault(new StateDamaged(2, 'EIO'))
  damaged.mark(2, 'it differs from the others')
  if (restarts) fixture.restartAll(() => {})
  expect(fixture.expectIntact()).toBe(1)
})

test.each([1, 2, 3])('all nodes lose power after write %i of a repair', (writes) => {
  const fixture = new Fixture()
  const { sim } = fixture.cluster
  const [first] = fixture.nodes
  fixture.restartAll((node, i) => {
    for (const group of [1, 2]) damage(node, keyIn(group, i), 'key')
  })
  expect(sim.runWhile(sim.now + 5_000, () => isDamaged(first))).toBe(true)
  const until = first.store.version + writes
  expect(sim.runWhile(sim.now + 5_000, () => first.store.version >= until)).toBe(true)
  expect(isDamaged(first)).toBe(true)
  fixture.restartAll(() => {})
  expect(fixture.expectIntact()).toBe(0)
})

test('replicas without an intact copy wait until the node that has one is back', () => {
  const fixture = new Fixture()
  const [away, ...others] = fixture.nodes
  fixture.restartAll((node) => damage(node, keyIn(node === away ? 3 : 2), 'lost'))
  away.kill()
  fixture.cluster.run(20_000)
  expect(others.map(isDamaged)).toEqual([true, true])
  away.boot()
  expect(fixture.expectIntact()).toBe(0)
})

test('damaged replicas on low disks keep the entries that their repair needs', () => {
  const fixture = new Fixture()
  const { cluster, nodes } = fixture
  const key = keyIn(2)
  fixture.write([key], LARGE)
  // Only an intact leader proposes a write that needs the value.
  const away = fixture.leader
  const others = nodes.filter((node) => node !== away)
  for (const node of others) damage(node, key)
  const touch = { kind: 'mutate', operation: { type: 'touch', key: utf8(key) } } as const
  cluster.clients[0]?.call(touch, 15_000, () => {})
  expect(cluster.sim.runWhile(cluster.sim.now + 5_000, () => others.some(isDamaged))).toBe(true)
  away.kill()
  damage(away, keyIn(3))
  cluster.run(15_000)
  for (const node of others) {
    // Other logs would fill the segment.
    serverOf(node).services.log.rotate()
    setFreeBytes(node, NODE_LIMITS.diskLowBytes / 2)
  }
  cluster.run(25_000)
  expect(others.map(isDamaged)).toEqual([true, true])
  away.boot()
  fixture.expectIntact()
})

test('a partition of many pages is repaired from a peer on a long and thin link', () => {
  const fixture = new Fixture()
  const keys = Array.from({ length: 10_000 }, (_, i) => `many${10_000 + i}`)
  const own = keys.filter((key) => groupOf(key) === 2)
  for (let i = 0; i < own.length; i += 500) fixture.write(own.slice(i, i + 500), 'value')
  shapeNodes(fixture.cluster, link(600, 10))
  fixture.restartAll((node, i) => {
    for (const key of own.slice(800 * i, 800 * i + 300)) damage(node, key, 'lost')
  })
  expect(fixture.expectIntact()).toBe(0)
})

test.each([0, 3, 8])('all nodes find damage %i ms into a merge', (ms) => {
  const fixture = new LogsFixture(`merge ${ms}`, 2)
  fixture.setLogs(1)
  fixture.stopWhen(() => fixture.cluster.nodes.some(hasFlushedRelease))
  fixture.cluster.run(ms)
  for (const [i, node] of fixture.cluster.nodes.entries())
    serverOf(node).services.damaged.onFault(new StateDamaged(i + 1, 'EIO'))
  fixture.expectLogs(1)
})

test.each([0, 3, 8])('all nodes find damage %i ms into a split', (ms) => {
  const fixture = new LogsFixture(`split ${ms}`, 1)
  fixture.setLogs(2)
  fixture.stopWhen(() => fixture.cluster.nodes.some((node) => logsOn(node).length === 2))
  fixture.cluster.run(ms)
  for (const [i, node] of fixture.cluster.nodes.entries())
    serverOf(node).services.damaged.onFault(new StateDamaged(i + 1, 'EIO'))
  fixture.expectLogs(2)
})

test('a scrub finds rows that nobody reads', () => {
  const fixture = new Fixture(SCRUBS)
  for (const [i, node] of fixture.nodes.entries()) damage(node, keyIn(2, i), 'lost')
  awaitScrubs(fixture.cluster)
  expect(fixture.expectIntact()).toBe(0)
})

test('a scrub drops a damaged log segment, so that the next start meets no damage', () => {
  const fixture = new Fixture(SCRUBS)
  for (const node of fixture.nodes) {
    for (const { name, to } of verifiableRanges(node).recorded) node.disk.flipBit(name, 4 * to)
  }
  awaitScrubs(fixture.cluster)
  fixture.restartAll(() => {})
  expect(fixture.nodes.flatMap((node) => serverOf(node).services.log.damage.findings)).toEqual([])
  expect(fixture.expectIntact()).toBe(0)
})

test.each(['identity.json', 'cluster-map', 'founding-map'])('a scrub restores %s', (name) => {
  const fixture = new Fixture(SCRUBS)
  for (const { disk } of fixture.nodes) disk.corrupt(name, 0, disk.size(name))
  awaitScrubs(fixture.cluster)
  fixture.restartAll(() => {})
  expect(fixture.expectIntact()).toBe(0)
})

test.each([1, 2, 3])('six nodes repair random damage on all of them (seed %i)', (seed) => {
  const cluster = startCluster(`six nodes ${seed}`, 6, 0, SCRUBS)
  checkRepairOfAllReplicas(cluster, seededRandom(`${seed}`))
})
