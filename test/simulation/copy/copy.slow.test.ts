import { expect, test } from 'vitest'
import { z } from 'zod'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { internalsOf } from '../../../src/client/calls/internals.ts'
import { toPromise } from '../../../src/client/calls/promises.ts'
import type { CallOutcome } from '../../../src/client/routing/calls/types.ts'
import { BLOCK_BYTES } from '../../../src/core/state/history/blocks.ts'
import { blockKey } from '../../../src/core/state/rows/row-keys.ts'
import { differencesOf } from '../../../src/layers/copy/differences.ts'
import { Endpoint } from '../../../src/layers/copy/endpoint.ts'
import {
  type CopyOptions,
  type CopyProgress,
  copy,
  endCopy
} from '../../../src/layers/copy/index.ts'
import { openFiles } from '../../../src/layers/files/files.ts'
import { CHUNK_BYTES } from '../../../src/layers/files/layout.ts'
import { sealAll } from '../../../src/layers/moments/seals.ts'
import { promote } from '../../../src/layers/sealed-cluster/promote.ts'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { errorOf } from '../../support/simulation/program.ts'
import { clusterOf } from '../archive/fixture.ts'
import { damageRow, storeKeyOf } from '../storage/row-damage.ts'
import { CURSOR, contentsOf, listOf, ONCE, ROUTE, withoutHistory, withSites } from './sites.ts'

const KEEP = { ...ONCE, keep: true }
const FAST = { checksInvariants: false }

const withTwo = (seed: string, run: (edge: KeyMesh, centre: KeyMesh) => Promise<void>) =>
  withSites(seed, async (start) => run((await start(FAST)).kv, (await start(FAST)).kv))

const putOf = (key: string) => ({ type: 'put', key: utf8(key), value: utf8('1') }) as const
const putsOf = (length: number) => Array.from({ length }, (_, i) => putOf(`out/${i}`))

/** Has neither the limits of `batch`, nor only its options. */
function commit(kv: KeyMesh, writes: readonly DataOperation[]): Promise<unknown> {
  const call = { kind: 'transact', checks: [], writes } as const
  return toPromise<CallOutcome<'transact'>>(undefined, (done) =>
    internalsOf(kv, 'the test').context.call<'transact'>(call, { timeoutMs: 5_000 }, done)
  )
}

async function reportsOf(edge: KeyMesh, centre: KeyMesh, options: CopyOptions = ONCE) {
  const reports: CopyProgress[] = []
  await copy(edge, centre, { ...options, onProgress: (progress) => reports.push(progress) })
  return { changes: reports.at(-1)?.changes, types: reports.map(({ type }) => type) }
}

/** Returns the number of changes that the first commit has written. */
async function copyOneStep(edge: KeyMesh, centre: KeyMesh, keep = false): Promise<number> {
  const stop = new AbortController()
  const onProgress = ({ changes }: CopyProgress) => changes > 0 && stop.abort(changes)
  await copy(edge, centre, { ...ROUTE, keep, signal: stop.signal, onProgress })
  return stop.signal.reason
}

async function firstErrorOf(edge: KeyMesh, centre: KeyMesh, route: CopyOptions = ROUTE) {
  const stop = new AbortController()
  const onProgress = (one: CopyProgress) => stop.abort(one.type === 'waiting' && one.error)
  await copy(edge, centre, { ...route, signal: stop.signal, onProgress })
  return String(stop.signal.reason)
}

async function eventsOf(kv: KeyMesh, prefix: string) {
  const events: { readonly key: string }[] = []
  for await (const batch of kv.namespace(prefix).changes({ initial: true })) {
    if (batch.type === 'synced') break
    events.push(...batch.events)
  }
  return Object.fromEntries(events.map((event) => [event.key, event]))
}

test.each(['scan', 'feed'])('the %s copies TTLs and attributes, but no leased key', (path) =>
  withTwo(path, async (edge, centre) => {
    await edge.put('out/leased', 0)
    if (path === 'feed') await copy(edge, centre, ONCE)
    const expiresAt = edge.runtime.now() + 60_000
    await edge.increment('out/counter', 5, { ttl: 60_000 })
    await edge.put('out/expired', 1, { ttl: 100 })
    await commit(edge, [{ ...putOf('out/encoded'), contentEncoding: 'br' }, putOf('outside')])
    for (const key of ['out/leased', 'out/freed'])
      await edge.put(key, 1, { lease: await edge.lock(key) })
    await edge.put('out/freed', 2)
    await edge.runtime.sleep(3_000)
    await copy(edge, centre, ONCE)
    expect(await contentsOf(centre)).toEqual({ counter: 5, encoded: 1, freed: 2 })
    expect(await eventsOf(centre, 'site/7/')).toMatchObject({
      counter: { counter: true, expiresAt: expect.closeTo(expiresAt, -3) },
      encoded: { contentEncoding: 'br' }
    })
    expect(await eventsOf(edge, 'out/')).toMatchObject({ leased: { leased: true } })
  })
)

test('keep sends what the source dropped before the first contact, and deletes nothing', () =>
  withTwo('keep', async (edge, centre) => {
    await withoutHistory(edge, () => edge.put('out/old', 1))
    await edge.put('out/deleted', 2)
    await edge.delete('out/deleted')
    await edge.put('out/expiring', 3, { ttl: 60_000 })
    expect(await reportsOf(edge, centre, KEEP)).toMatchObject({ changes: 3 })
    await withoutHistory(edge, () => edge.clear({ prefix: 'out/' }))
    expect((await reportsOf(edge, centre, KEEP)).types).toContain('gap')
    expect(await contentsOf(centre)).toEqual({ old: 1, deleted: 2, expiring: 3 })
    expect(await centre.getEntry('site/7/expiring')).not.toHaveProperty('expiresIn')
  }))

test('keep sends a key of which the history has only the end', () =>
  withTwo('ends', async (edge, centre) => {
    await withoutHistory(edge, async () => {
      await edge.put('out/deleted', 1)
      await edge.increment('out/expired', 2, { ttl: 3_000 })
      await edge.put('out/leased', 3, { lease: await edge.lock('out/leased') })
      await edge.put('out/late', 4)
    })
    await edge.batch([{ delete: 'out/deleted' }, { delete: 'out/leased' }])
    await edge.runtime.sleep(5_000)
    await copyOneStep(edge, centre, true)
    await edge.delete('out/late')
    await copy(edge, centre, KEEP)
    expect(await contentsOf(centre)).toEqual({ deleted: 1, expired: 2, late: 4 })
  }))

test('keep sends what follows a damaged block, even if the source is slow to drop it', () =>
  withSites('damage 1', async (start) => {
    const { kv: edge, nodes } = await start({ ...FAST, partitions: 1 })
    const { kv: centre } = await start(FAST)
    const [node = expect.unreachable()] = nodes
    for (let i = 0; i < 6; i++) await edge.put('out/large', String(i).repeat(BLOCK_BYTES))
    await edge.put('out/dropped', 1)
    await edge.delete('out/dropped')
    await edge.runtime.sleep(2_500)
    damageRow(node, storeKeyOf(node, 1, blockKey(2)), 'value')
    const copying = reportsOf(edge, centre, KEEP)
    while (!node.server?.nodeReplicas.get(1)?.state.quarantine) await edge.runtime.sleep(1)
    // The partition serves again before it drops the block.
    await edge.get('out/dropped')
    node.disk.hangSyncs()
    await edge.runtime.sleep(2_000)
    node.disk.resumeSyncs()
    const { types } = await copying
    expect(await centre.get('site/7/dropped')).toBe(1)
    expect(types).toContain('waiting')
  }))

test('after a gap, only the differences are written, and an empty source is refused', () =>
  withTwo('gap', async (edge, centre) => {
    await commit(edge, putsOf(3))
    await copy(edge, centre, ONCE)
    await withoutHistory(edge, () => edge.batch([{ delete: 'out/0' }, { put: 'out/1', value: 7 }]))
    expect(await reportsOf(edge, centre)).toMatchObject({ changes: 2 })
    await withoutHistory(edge, () => edge.clear({ prefix: 'out/' }))
    await edge.put('out/online', 1, { lease: await edge.lock('out/online') })
    expect(String(await errorOf(copy(edge, centre, ONCE)))).toContain('the source is empty')
    expect(await contentsOf(centre)).toEqual({ 1: 7, 2: 1 })
  }))

test('an interrupted first copy continues, and is complete only at a moment of the source', () =>
  withTwo('first', async (edge, centre) => {
    const large = 'x'.repeat(300_000)
    for (const key of 'abc') await edge.put(`out/${key}`, large, { ttl: 60_000 })
    expect(await copyOneStep(edge, centre)).toBe(1)
    await edge.batch([{ delete: 'out/a' }, { delete: 'out/c' }])
    const complete: number[] = []
    const onProgress = ({ type, changes }: CopyProgress) =>
      type === 'following' && complete.push(changes)
    await copy(edge, centre, { ...ONCE, onProgress })
    expect(complete[0]).toBe(3)
    expect(Object.keys(await contentsOf(centre))).toEqual(['b'])
  }))

test('the largest transaction stays whole, and a larger stamp resumes after its last piece', () =>
  withTwo('large', async (edge, centre) => {
    await edge.put('out/0', 0)
    await copy(edge, centre, ONCE)
    await commit(edge, putsOf(1_024))
    expect(await copyOneStep(edge, centre)).toBe(1_024)
    expect(await centre.get(CURSOR)).toMatchObject({ complete: true })
    await commit(edge, putsOf(2_100))
    expect(await copyOneStep(edge, centre)).toBe(1_024)
    expect(await centre.get(CURSOR)).toMatchObject({ complete: false })
    expect(await reportsOf(edge, centre)).toMatchObject({ changes: 2_100 - 1_024 })
    expect(await centre.count({ prefix: 'site/7/' })).toBe(2_100)
    expect(await centre.get(CURSOR)).toMatchObject({ complete: true })
  }))

test('two copiers write each change once, and end when a client closes', () =>
  withTwo('two', async (edge, centre) => {
    const counts = [0, 0]
    const copiers = counts.map((_, i) =>
      copy(edge, centre, { ...ROUTE, onProgress: ({ changes }) => counts.splice(i, 1, changes) })
    )
    for (let i = 1; i <= 5; i++) {
      await edge.runtime.sleep(500)
      await edge.put('out/n', i)
      while ((await centre.get('site/7/n')) !== i);
    }
    await edge.runtime.sleep(500)
    await Promise.all([centre.close(), ...copiers])
    expect(counts.reduce((a, b) => a + b)).toBe(5)
  }))

test('each refusal names its cause, and changes nothing', () =>
  withSites('refusals', async (start) => {
    const [{ kv: edge }, { kv: centre }] = [await start(), await start()]
    const { kv: other } = await start({ history: undefined })
    await edge.put('out/a', 1)
    await edge.put('long/'.padEnd(4_096, 'x'), 1)
    await centre.put('used/x', 1)
    await centre.put('.copy/damaged/', 1)
    await copy(edge, centre, ONCE)
    const before = await listOf(centre.scan())
    const cases: [KeyMesh, Partial<CopyOptions>, string][] = [
      [other, {}, 'wrong or replaced'],
      [other, { toPrefix: 'new/' }, 'in the source: history is off'],
      [edge, { prefix: 'typo/' }, 'another prefix, "out/"'],
      [edge, { keep: true }, 'without the option "keep"'],
      [edge, { toPrefix: 'used/' }, 'other data, such as "used/x"'],
      [edge, { toPrefix: 'site/' }, 'overlaps the copy'],
      [edge, { toPrefix: 'site/7/inner/' }, 'overlaps the copy'],
      [edge, { toPrefix: 'damaged/' }, 'cannot read'],
      [edge, { prefix: 'long/', toPrefix: 'longer/' }, 'would have 4098 bytes'],
      [edge, { prefix: '{redis:0}' }, 'Redis keys'],
      [edge, { toPrefix: 'redis:1:' }, 'Redis keys'],
      [edge, { prefix: '' }, 'the prefix is empty'],
      [centre, { prefix: 'site/' }, 'the same cluster']
    ]
    for (const [source, options, cause] of cases)
      expect(String(await errorOf(copy(source, centre, { ...ONCE, ...options })))).toContain(cause)
    await copy(edge, centre, { prefix: 'empty/', once: true })
    expect(await listOf(centre.scan())).toEqual(before)
  }))

test.each([
  ['has only scanned', 0],
  ['has stopped', 9],
  ['runs', 0],
  ['runs', 9]
])('a copier that %s refuses a source on old disks after %i new writes', (state, writes) =>
  withSites('old disks', async (start) => {
    const [site, { kv: centre }] = [await start(FAST), await start(FAST)]
    const [edge, reader] = [site.kv, await site.cluster.connect()]
    await edge.put('out/n', 'old')
    if (state !== 'has only scanned') await copy(reader, centre, ONCE)
    const rollBack = site.imageDisks()
    await edge.put('out/n', 'lost')
    const running = state === 'runs' ? errorOf(copy(reader, centre, ROUTE)) : undefined
    if (running === undefined) await copy(reader, centre, ONCE)
    while ((await centre.get('site/7/n')) !== 'lost');
    const reconnect = site.cluster.cut([reader])
    await rollBack()
    for (let i = 0; i < writes; i++) await edge.put('out/n', i)
    reconnect()
    expect(String(await (running ?? errorOf(copy(reader, centre, ONCE))))).toContain('older copies')
    expect(await contentsOf(centre)).toEqual({ n: 'lost' })
  })
)

test('the time in the cursor advances while the source is idle', () =>
  withTwo('idle', async (edge, centre) => {
    await edge.put('out/n', 1)
    const copier = copy(edge, centre, ROUTE)
    await edge.runtime.sleep(240_000)
    const { time } = (await centre.get(CURSOR)) as { time: number }
    expect(edge.runtime.now() - time).toBeLessThan(150_000)
    await Promise.all([centre.close(), copier])
  }))

test('of overlapping copies that start together, one is refused', () =>
  withTwo('overlap', async (edge, centre) => {
    await edge.put('out/a', 1)
    const routes = ['site/', 'site//'].map((toPrefix) => ({ ...ONCE, toPrefix }))
    const ends = await Promise.all(routes.map((route) => copy(edge, centre, route).catch(String)))
    expect(await centre.count({ prefix: '.copy/' })).toBe(1)
    expect(ends.filter(Boolean)).toEqual([expect.stringContaining('overlaps that of another copy')])
  }))

test('a copy waits for a standby that has its keys, but not yet its cursor', () =>
  withTwo('sealed target', async (edge, centre) => {
    await centre.put('site/7/a', 1)
    await sealAll(clusterOf(centre), 1)
    expect(await firstErrorOf(edge, centre)).toContain('in the target: the cluster is a standby')
  }))

test('a copy waits while its source is a standby, and is incomplete up to the promotion', () =>
  withTwo('standby', async (edge, centre) => {
    await edge.put('out/a', 1)
    await copy(edge, centre, ONCE)
    for (const key of 'bc') await edge.put(`out/${key}`, 'x'.repeat(300_000))
    await sealAll(clusterOf(edge), 1)
    for (const route of [ROUTE, { prefix: 'empty/' }])
      expect(await firstErrorOf(edge, centre, route)).toContain('is a standby')
    expect(await contentsOf(centre)).toEqual({ a: 1 })
    await promote(clusterOf(edge))
    await copyOneStep(edge, centre)
    expect(await centre.get(CURSOR)).toMatchObject({ complete: false })
    await copy(edge, centre, ONCE)
    expect(await centre.get(CURSOR)).toMatchObject({ complete: true })
  }))

test('an upload outlasts its lease in a copied store, which is collected only after its end', () =>
  withTwo('files', async (edge, centre) => {
    const source = await openFiles(edge.namespace('out/'), { grace: 4_000 })
    const finish = Promise.withResolvers<void>()
    async function* content() {
      yield new Uint8Array(2 * CHUNK_BYTES)
      await finish.promise
    }
    const upload = source.write('a', content())
    while ((await edge.count({ prefix: 'out/files/c/' })) === 0);
    await copy(edge, centre, ONCE)
    await edge.runtime.sleep(5_000)
    const files = await openFiles(centre.namespace('site/7/'))
    expect(await files.collect()).toEqual({ chunks: 0 })
    finish.resolve()
    await upload
    await copy(edge, centre, ONCE)
    expect(await errorOf(files.delete('a'))).toMatchObject({ code: 'forbidden' })
    await endCopy(centre, { prefix: ROUTE.toPrefix })
    await files.delete('a')
    expect(await files.collect({ immediate: true })).toEqual({ chunks: 2 })
  }))

test('opening copied tables adds no table, column or index until the copy has ended', () =>
  withTwo('tables', async (edge, centre) => {
    const schema = z.object({ id: z.number(), a: z.number(), b: z.number() })
    const rows = defineTable({ schema, key: ['id'], indexes: { byA: ['a'] } })
    const more = { rows: defineTable({ schema, key: ['id'], indexes: { byB: ['b'] } }) }
    const row = { id: 1, a: 2, b: 3 }
    await (await openTables(edge.namespace('out/'), { rows })).rows.insert(row)
    await copy(edge, centre, ONCE)
    const site = centre.namespace('site/7/')
    const before = await listOf(centre.scan({ keysOnly: true }))
    const wider = defineTable({ schema: schema.extend({ c: z.number().optional() }), key: ['id'] })
    const copied = await openTables(site, { rows: wider })
    expect(await copied.rows.find({ where: { a: 2 } })).toEqual({ rows: [row] })
    await openTables(site, { rows })
    await openTables(site, more, { migrate: false })
    expect(await errorOf(openTables(site, more))).toMatchObject({ code: 'forbidden' })
    expect(await errorOf(openTables(site, { wider }))).toMatchObject({ code: 'forbidden' })
    expect(await errorOf(copied.rows.delete({ id: 1 }))).toMatchObject({ code: 'forbidden' })
    expect(await listOf(centre.scan({ keysOnly: true }))).toEqual(before)
    await endCopy(centre, { prefix: ROUTE.toPrefix })
    const own = await openTables(site, more)
    expect(await own.rows.find({ where: { b: 3 } })).toEqual({ rows: [row] })
  }))

test('with keep, the scan has the expired keys that await their sweep', () =>
  withTwo('unswept', async (edge, centre) => {
    await edge.put('out/a', 1, { ttl: 500 })
    // A seal stops the sweeps.
    await sealAll(clusterOf(edge), 1)
    await edge.runtime.sleep(1_000)
    const { signal } = new AbortController()
    const from = new Endpoint('source', clusterOf(edge), utf8('out/'), signal)
    const to = new Endpoint('target', clusterOf(centre), utf8('out/'), signal)
    const scan = (keep: boolean) => listOf(differencesOf(from, to, { start: utf8(''), keep }))
    expect(await scan(true)).toMatchObject([{ updates: { length: 1 } }])
    expect(await scan(false)).toEqual([])
  }))
