import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { groupOfPartition } from '../../../src/base/protocol/ids.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { partitionOf } from '../../../src/base/protocol/keys/partitioning.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { isPageRow } from '../../../src/core/state/redis/pages.ts'
import { StateDamaged } from '../../../src/core/state/rows/damage.ts'
import { dataKey } from '../../../src/core/state/rows/row-keys.ts'
import { subKeyOf } from '../../../src/core/storage/layout/store-keys.ts'
import { isValueFile } from '../../../src/core/storage/values/value-files.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { awaitResult, startCluster } from '../../support/simulation/cluster.ts'
import { ONE_NODE, runProgram } from '../../support/simulation/program.ts'
import { awaitIntactStores } from '../harness/liveness.ts'
import { PARTITIONS, RecoveryFixture } from '../harness/recovery-fixture.ts'
import { serverOf } from '../logs/fixture.ts'
import { Connection } from '../redis/connection.ts'
import { WITH_HISTORY } from './history-fixture.ts'
import {
  damage,
  Fixture,
  groupOf,
  HOST,
  isDamaged,
  KEYS,
  keyIn,
  keysIn,
  LARGE
} from './repair-fixture.ts'
import { CheckedCalls, damageRow, storeKeyOf } from './row-damage.ts'

// Goal: a value without a reachable copy costs only itself, and can be replaced.

const KEY = keyIn(2)
const OTHERS = KEYS.filter((key) => key !== KEY)
const SIZES = [
  ['large', LARGE],
  ['small', 'small']
] as const

function restartDamaged(node: SimulatedNode): void {
  node.kill()
  damage(node, KEY)
  node.boot()
}

async function fill(kv: KeyMesh, value: string): Promise<void> {
  await kv.batch(OTHERS.map((key) => ({ put: key, value: 'first' })))
  await kv.put(KEY, value, { ttl: 3_600_000 })
}

test.each(SIZES)('one replica serves all but a %s value, and replaces it', async (seed, value) => {
  await runProgram(
    seed,
    { ...ONE_NODE, ...WITH_HISTORY },
    async ({ clients, cluster, runtime }) => {
      const [kv] = clients
      const node = cluster.nodes[0] as SimulatedNode
      await fill(kv, value)
      await runtime.sleep(3_000)
      const since = new Date(runtime.now() - 1_000)
      restartDamaged(node)
      await expect(kv.get(KEY)).rejects.toThrow(`the value of "${KEY}" is damaged`)
      await expect(kv.increment(KEY)).rejects.toThrow(`the value of "${KEY}" is damaged`)
      for (const key of OTHERS) expect(await kv.get(key)).toBe('first')
      for (const key of [...keysIn(2).slice(1), 'a', 'b', 'c', 'd', 'e'])
        await kv.put(key, 'second')
      await kv.put(KEY, 'new')
      node.kill()
      node.boot()
      expect(await kv.get(KEY)).toBe('new')
      for await (const change of kv.watch({ key: KEY, since, previous: true })) {
        if (change.type !== 'put') continue
        expect(change).toMatchObject({ value: 'new', previousLost: true })
        break
      }
      const past = await kv.snapshot({ at: since })
      await expect(past.get(KEY)).rejects.toThrow(
        `the value that "${KEY}" had at this moment is lost`
      )
      expect(await past.get(keyIn(2, 1))).toBe('first')
      expect(node.fault).toBeUndefined()
    }
  )
})

test.each(SIZES)('a put keeps the TTL of a lost %s value, or is refused', async (seed, value) => {
  await runProgram(seed, ONE_NODE, async ({ clients: [kv], cluster, runtime }) => {
    await fill(kv, value)
    await runtime.sleep(3_000)
    restartDamaged(cluster.nodes[0] as SimulatedNode)
    await expect(kv.get(KEY)).rejects.toThrow('is damaged')
    const put = kv.put(KEY, 'new', { keepTtl: true })
    // Only a large value has an intact copy of its header.
    if (value !== LARGE) return await expect(put).rejects.toThrow('is damaged')
    await put
    expect((await kv.getEntry(KEY))?.expiresIn).toBeGreaterThan(3_500_000)
  })
})

test('a committed put replaces a lost value, and the intact replica applies it alike', () => {
  const fixture = new Fixture(WITH_HISTORY)
  const away = fixture.nodes.find((node) => node !== fixture.leader) as SimulatedNode
  fixture.write([KEY], LARGE)
  for (const node of fixture.nodes) if (node !== away) damage(node, KEY)
  // The leader has yet to notice that a voter is down, so it proposes the put unread.
  away.kill()
  fixture.write([KEY], 'new')
  fixture.write(OTHERS, 'second')
  away.boot()
  expect(fixture.expectIntact()).toBe(0)
})

test('a deleted value file costs no snapshot, although its values are being overwritten', () => {
  const fixture = new Fixture()
  const node = fixture.nodes.find((one) => one !== fixture.leader) as SimulatedNode
  fixture.write(KEYS, LARGE)
  node.kill()
  for (const name of node.disk.list()) if (name.startsWith('value-')) node.disk.remove(name)
  fixture.write(KEYS.slice(0, 10), 'second')
  node.boot()
  expect(fixture.expectIntact()).toBe(0)
})

test('lost values that scrubs keep reporting do not hold up the repair', () => {
  const fixture = new Fixture({ limits: { scrubMs: 100 } })
  const node = fixture.nodes.find((one) => one !== fixture.leader) as SimulatedNode
  fixture.write(KEYS, LARGE)
  node.kill()
  for (const name of node.disk.list()) if (name.startsWith('value-')) node.disk.remove(name)
  fixture.write(KEYS, 'second')
  node.boot()
  const report = (): void => {
    const { damaged } = serverOf(node).services
    if (isDamaged(node)) damaged.onFault(new StateDamaged(HOST, 'a scrub has met a lost value'))
  }
  const isRepaired = (): boolean => {
    report()
    return serverOf(node).nodeReplicas.getLog(HOST) !== undefined && !isDamaged(node)
  }
  const { sim } = fixture.cluster
  expect(sim.runWhile(sim.now + 20_000, () => isDamaged(node))).toBe(true)
  expect(sim.runWhile(sim.now + 20_000, isRepaired)).toBe(true)
  expect(fixture.expectIntact()).toBe(0)
})

test('a flipped bit in a value file is corrected, although no replica is intact', () => {
  const fixture = new Fixture()
  fixture.write([KEY], LARGE)
  fixture.restartAll(({ disk }) => {
    for (const name of disk.list().filter(isValueFile)) disk.flipBit(name, 8 * 60_000 + 3)
  })
  expect(fixture.expectIntact()).toBe(0)
})

/** Damages the small record of KEY on all nodes, and commits `operation`, which replaces it. */
function commitOverDamage(fixture: Fixture, operation: DataOperation): void {
  const { cluster, nodes } = fixture
  // The restart empties the caches.
  fixture.restartAll(() => {})
  cluster.run(5_000)
  for (const [i, node] of nodes.entries()) {
    const key = storeKeyOf(node, groupOf(KEY), dataKey(utf8(KEY)))
    const row = node.store.get(key) as Uint8Array
    // Each replica has another idea of the revision at which the key was created.
    node.store.alter([{ key, value: row.with(10, i + 1).with(-1, 0) }])
  }
  const committed = () => serverOf(leader).nodeReplicas.getLog(HOST)?.raft.status.commit ?? 0
  const leader = fixture.leader
  const before = committed()
  cluster.clients[0]?.call({ kind: 'mutate', operation }, 1_000, () => {})
  expect(cluster.sim.runWhile(cluster.sim.now + 5_000, () => nodes.some(isDamaged))).toBe(true)
  expect(committed()).toBeGreaterThan(before)
}

test.each([
  ['put', {}],
  ['put', WITH_HISTORY],
  ['delete', WITH_HISTORY]
] as const)(
  'a committed %s replaces a small value that all replicas have lost (%#)',
  (type, more) => {
    const fixture = new Fixture(more)
    fixture.write([KEY], 'small')
    const key = utf8(KEY)
    commitOverDamage(fixture, type === 'put' ? { type, key, value: utf8('new') } : { type, key })
    fixture.write(OTHERS, 'second')
    fixture.cluster.run(5_000)
    awaitIntactStores(fixture.cluster)
    fixture.write([KEY], 'third')
    fixture.expectIntact()
  }
)

test('a committed put over a lost small value waits for a replica that may be intact', () => {
  const fixture = new Fixture(WITH_HISTORY)
  const { cluster, nodes } = fixture
  fixture.write([KEY], 'small')
  const [away, ...running] = nodes
  const intact = away.store.get(storeKeyOf(away, groupOf(KEY), dataKey(utf8(KEY))))
  commitOverDamage(fixture, { type: 'put', key: utf8(KEY), value: utf8('new') })
  away.kill()
  cluster.run(10_000)
  expect(running.every(isDamaged)).toBe(true)
  // Its read errors were temporary.
  away.store.alter([{ key: storeKeyOf(away, groupOf(KEY), dataKey(utf8(KEY))), value: intact }])
  away.boot()
  fixture.write([KEY], 'third')
  fixture.expectIntact()
})

test('a put that would record a lost value is refused, and other keys go on', () => {
  const fixture = new Fixture(WITH_HISTORY)
  const { cluster, nodes } = fixture
  // It lies in a value file, but is too small for a placeholder.
  fixture.write([KEY], 'v'.repeat(1_000))
  const [away] = nodes
  fixture.restartAll((node) => node !== away && damage(node, KEY))
  away.kill()
  cluster.run(10_000)
  const operation = { type: 'put', key: utf8(KEY), value: utf8('new') } as const
  const outcome = awaitResult(cluster, (done) =>
    cluster.clients[0]?.call({ kind: 'mutate', operation }, 5_000, done)
  )
  expect(outcome).toMatchObject({ failure: { code: 'unavailable' } })
  const calls = new CheckedCalls(cluster)
  for (const key of OTHERS) calls.put(key, 'second')
  calls.finish()
})

test('a small value that all replicas have lost can be replaced, also while one is down', () => {
  const fixture = new Fixture(WITH_HISTORY)
  const { cluster, nodes } = fixture
  fixture.write([KEY], 'small')
  fixture.restartAll((node) => damage(node, KEY))
  cluster.run(10_000)
  const get = { kind: 'get', key: utf8(KEY), consistency: 'strong' } as const
  const outcome = awaitResult(cluster, (done) => cluster.clients[0]?.call(get, 5_000, done))
  expect(JSON.stringify(outcome)).toContain('is damaged on all replicas. Put or delete the key')
  const again = new CheckedCalls(cluster)
  nodes[0].kill()
  nodes[1].kill()
  nodes[1].boot()
  for (const key of [KEY, 'a', 'b', 'c', 'd', 'e']) again.put(key, 'new')
  again.finish()
  nodes[0].boot()
  cluster.run(10_000)
  awaitIntactStores(cluster)
})

test('one replica serves all but the Redis value with a lost page, and deletes it', () => {
  const cluster = startCluster('lost page', 1, 0, { ...ONE_NODE, ...WITH_HISTORY, partitions: 1 })
  const node = cluster.nodes[0] as SimulatedNode
  const fields = Array.from({ length: 300 }, (_, i) => `field${i} ${'v'.repeat(60)}`).join(' ')
  const before = new Connection(cluster)
  expect(before.run(`hset broken ${fields}`)).toBe(300)
  cluster.run(2_000)
  const isPage = (key: Uint8Array): boolean => key[0] === 1 && isPageRow(subKeyOf(key))
  const pages = [...node.store.image().keys()]
    .map((text) => Uint8Array.from(text, (one) => one.charCodeAt(0)))
    .filter(isPage)
  expect(before.run(`hset intact ${fields}`)).toBe(300)
  cluster.run(2_000)
  node.kill()
  for (const page of pages) damageRow(node, page, 'value')
  node.boot()
  expect(cluster.runTo(20_000, () => cluster.isHealthy)).toBe(true)
  const redis = new Connection(cluster)
  const failure = /ERR the value is damaged: page \d+ of the value is missing/
  expect(JSON.stringify(redis.run('hget broken field7'))).toMatch(failure)
  expect(redis.run('hvals intact')).toHaveLength(300)
  expect(redis.pipeline(['del broken', 'hset broken a b', 'hget broken a'])).toEqual([1, 1, 'b'])
  cluster.run(5_000)
  expect(pages.filter((page) => node.store.get(page))).toEqual([])
  awaitIntactStores(cluster)
})

test.each(['value', 'key', 'lost'] as const)('a recovery drops only a damaged row: %s', (kind) => {
  const fixture = new RecoveryFixture(kind, 3, 1)
  const keys = Array.from({ length: 20 }, (_, i) => `k${i}`)
  fixture.boot(1, 2, 3)
  const old = fixture.client(1, 2, 3)
  for (const key of keys) fixture.put(old, key, 'old')
  fixture.run(2_000)
  for (const node of fixture.nodes) node.kill()
  const [node, partition] = [fixture.node(1), partitionOf(utf8('k0'), PARTITIONS)]
  damageRow(node, storeKeyOf(node, groupOfPartition(partition), dataKey(utf8('k0'))), kind)
  const dropped = { isComplete: kind !== 'lost' }
  const recovery = fixture.recover(1)
  if (recovery instanceof Error) throw recovery
  expect(recovery.partitions[partition]).toMatchObject({ lost: undefined, dropped })
  fixture.boot(1)
  const client = fixture.client(1)
  expect(keys.filter((key) => fixture.get(client, key) !== 'old')).toEqual(['k0'])
})
