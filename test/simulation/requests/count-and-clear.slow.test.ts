import { assert, expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { spanOfPrefix } from '../../../src/base/protocol/reads/scan.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { ONE_NODE, PARTITIONS, type Program, runProgram } from '../../support/simulation/program.ts'
import { ReadFixture, serverOf } from '../harness/read-fixture.ts'
import { Connection } from '../redis/connection.ts'

const KEYS = 2_000
/** Only the first page of a partition is read with its records. */
const FIRST_PAGES = 64 * PARTITIONS
const RANGE = { prefix: 'k/' }
const CONSISTENCIES = ['strong', 'session', 'eventual'] as const
const nameOf = (i: number): string => `k/${String(i).padStart(5, '0')}`

async function load(kv: KeyMesh): Promise<void> {
  for (let from = 0; from < KEYS; from += 500)
    await kv.batch(Array.from({ length: 500 }, (_, i) => ({ put: nameOf(from + i), value: i })))
  await kv.batch(['k', 'k0'].map((put) => ({ put, value: 'outside' })))
}

/** What the first client receives from now on, and how many records the nodes read. */
function measure({ cluster }: Program) {
  const work = { entries: 0, records: 0 }
  const { router } = cluster.clients[0] as SimulatedClient
  const call = router.call.bind(router)
  router.call = (operation, options, done) => {
    return call(operation, options, (outcome) => {
      if (outcome.ok && 'page' in outcome) work.entries += outcome.page.entries.length
      done(outcome)
    })
  }
  for (const { cache } of cluster.nodes.map((node) => serverOf(node).nodeReplicas)) {
    const readRange = cache.readRange.bind(cache)
    cache.readRange = (group, options, done) =>
      readRange(group, options, (fault, page) => {
        if (options.size) work.records += page.entries.length
        done(fault, page)
      })
  }
  return work
}

test.each(CONSISTENCIES)('nodes count the keys of a long range (%s)', async (consistency) => {
  await runProgram('count', {}, async (program) => {
    const [kv] = program.clients
    await load(kv)
    await program.runtime.sleep(2_000)
    await kv.batch([{ delete: nameOf(1_900) }, { delete: nameOf(1_901) }, { put: 'k/z', value: 1 }])
    await program.runtime.sleep(200)
    const work = measure(program)
    expect(await kv.count({ ...RANGE, consistency })).toBe(KEYS - 1)
    expect(work.entries).toBeLessThan(1_300)
    expect(work.records).toBeLessThanOrEqual(FIRST_PAGES)
  })
})

test('keys that have expired are neither counted nor reported as deleted', async () => {
  await runProgram('expired', {}, async ({ clients: [kv], runtime, cluster }) => {
    await load(kv)
    for (const node of cluster.nodes)
      for (const { expiryPause } of serverOf(node).nodeReplicas.replicas())
        expiryPause.stops = ({ type }) => type === 'sweep'
    const expire = async (from: number, length: number, ttl: number) => {
      await kv.batch(Array.from({ length }, (_, i) => ({ put: `k/x${from + i}`, value: 1, ttl })))
      await runtime.sleep(200)
    }
    const counts = () =>
      Promise.all(CONSISTENCIES.map((consistency) => kv.count({ ...RANGE, consistency })))
    await expire(0, 10, 600_000)
    await expire(10, 20, 100)
    expect(await counts()).toEqual(CONSISTENCIES.map(() => KEYS + 10))
    // More than a page of keys looks up in the expiry index.
    for (const from of [1_000, 2_000]) await expire(from, 700, 100)
    expect(await counts()).toEqual(CONSISTENCIES.map(() => KEYS + 10))
    expect(await kv.clear(RANGE)).toEqual({ deleted: KEYS + 10 })
  })
})

const PAGE = { reverse: false, keysOnly: true, entriesMax: 100, bytesMax: 10_000 }
const HINTED = { ...PAGE, areKeysEnough: true, isCountEnough: true }

/** Counts as a client does after the first page of each partition. */
function countWithHints(fixture: ReadFixture, prefix: string): number {
  let count = 0
  for (let group = 1; group <= 8; group++) {
    const { start, end } = spanOfPrefix(utf8(prefix))
    for (let next: Uint8Array | undefined = start; next !== undefined;) {
      const scan = { ...HINTED, start: next, end }
      const outcome = fixture.call({ kind: 'scan', group, scan, consistency: 'strong' })
      assert(outcome.ok && outcome.kind === 'scan')
      count += outcome.page.entries.length + (outcome.page.omitted ?? 0)
      next = outcome.page.next
    }
  }
  return count
}

test('a key counts once its transaction has committed, even as an intent', () => {
  const fixture = new ReadFixture(3, { logs: 2 })
  const keys = Array.from({ length: 16 }, (_, i) => nameOf(i))
  fixture.leaveIntent(keys, 'v')
  expect(countWithHints(fixture, 'k/')).toBe(keys.length)
})

test('the keys of a flushed Redis database do not count before their sweep', () => {
  const fixture = new ReadFixture(3)
  const redis = new Connection(fixture.cluster)
  redis.run(['mset', ...Array.from({ length: 300 }, (_, i) => [`key${i}`, 'v']).flat()])
  expect(countWithHints(fixture, '{redis:0}')).toBe(300)
  const { expiryPause, state } =
    fixture.replicaOf(fixture.leaderOf('{redis:0}'), '{redis:0}') ?? assert.fail()
  expiryPause.stops = ({ type }) => type === 'sweep'
  redis.run('flushdb')
  redis.run('set key0 again')
  expect(countWithHints(fixture, '{redis:0}')).toBe(1)
  expect(state.keyCount).toBeGreaterThanOrEqual(300)
})

test('a session gets the keys with a TTL, because it may have seen them expire', () => {
  const fixture = new ReadFixture(1, { partitions: 1 })
  fixture.put('k/a', 'v', { ttlMs: 60_000 })
  const scan = { ...HINTED, ...spanOfPrefix(utf8('k/')) }
  expect(fixture.call({ kind: 'scan', group: 1, scan, consistency: 'session' })).toMatchObject({
    page: { entries: [{ expiresAt: expect.any(Number) }] }
  })
})

test('both calls work at version 7', async () => {
  await runProgram('version 7', { version: 7, ...ONE_NODE }, async ({ clients: [kv] }) => {
    await load(kv)
    expect(await kv.count(RANGE)).toBe(KEYS)
    expect(await kv.clear(RANGE)).toEqual({ deleted: KEYS })
  })
})
