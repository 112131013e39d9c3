import { expect, test } from 'vitest'
import {
  COPIER_BARRIER,
  COPY_TARGETS_SINCE
} from '../../../src/base/protocol/backup/copy-target.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { hasCode } from '../../../src/client/calls/promises.ts'
import { copy, endCopy } from '../../../src/layers/copy/index.ts'
import { call, FIRST_GROUP, inAllGroups } from '../../../src/layers/moments/cluster.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { errorOf } from '../../support/simulation/program.ts'
import { clusterOf } from '../archive/fixture.ts'
import { CURSOR, change, contentsOf, listOf, ONCE, ROUTE, withSites } from './sites.ts'

/** Each partition has a log of its own, so transactions need two phases. */
const SEVERAL_LOGS = { nodes: 3, replicas: 1, partitions: 4 }
const SHAPES = [{}, SEVERAL_LOGS]
const END = { prefix: ROUTE.toPrefix }
const KEY = 'site/7/a'
const REFUSED = { code: 'forbidden', message: expect.stringContaining('"keymesh copy --end"') }

const ownPuts = Array.from({ length: 8 }, (_, i) => ({ put: `own/${i}`, value: 1 }))

/** Leaves the copy as a restore or an earlier release would: with a cursor, but unprotected. */
async function unprotect(kv: KeyMesh): Promise<void> {
  const target = { prefix: utf8(ROUTE.toPrefix), keep: false }
  const operation = { type: 'copy-target', step: 'end', target } as const
  const cluster = clusterOf(kv)
  await inAllGroups(cluster, (group) => call(cluster, { kind: 'mutate', group, operation }))
}

test.each(SHAPES)('the target refuses every write but those of its copier: %j', (shape) =>
  withSites('writes', async (start) => {
    const [{ kv: edge }, { kv: centre }] = [await start(), await start(shape)]
    await edge.put('out/a', 1)
    await copy(edge, centre, ONCE)
    const lease = await centre.lock(KEY)
    const before = await listOf(centre.scan())
    for (const write of [
      () => centre.put(KEY, 2),
      () => centre.put(KEY, 2, { lease }),
      () => centre.put('site/7/new', 2),
      () => centre.increment(KEY),
      () => centre.touch(KEY, 1_000),
      () => centre.delete(KEY),
      () => centre.delete(CURSOR),
      () => centre.clear({ prefix: 'site/' }),
      () => centre.batch([...ownPuts, { put: KEY, value: 2 }]),
      () => centre.batch([{ put: CURSOR, value: {} }, { delete: KEY }]),
      () => centre.transaction(async (tx) => tx.put(KEY, (await tx.get('own/0')) ?? 2))
    ])
      expect(await errorOf(write()), String(write)).toMatchObject(REFUSED)
    expect(await listOf(centre.scan())).toEqual(before)

    await centre.batch(
      ['site/7', 'site/70', 'site/6/a', '.copy/s'].map((put) => ({ put, value: 1 }))
    )
    await centre.transaction(async (tx) => tx.put('own/0', await tx.get(KEY)))
    await edge.batch([...'abcdef'].map((name) => ({ put: `out/${name}`, value: 3 })))
    await copy(edge, centre, ONCE)
    expect(await contentsOf(centre)).toEqual(await contentsOf(edge, ROUTE.prefix))
  })
)

test('the target refuses a restore, and a copier that does not write its cursor', () =>
  withSites('commands', async (start) => {
    const [{ kv: edge }, { kv: centre }] = [await start(), await start({ partitions: 1 })]
    await edge.put('out/a', 1)
    await copy(edge, centre, ONCE)
    const [cluster, group, key] = [clusterOf(centre), FIRST_GROUP, utf8(KEY)]
    const id = 'b'.repeat(32)
    const raise = (prefix: string) =>
      ({ type: 'barrier', step: 'raise', id, prefixes: [utf8(prefix)] }) as const
    for (const operation of [
      { type: 'begin-restore', source: id, prefix: utf8(''), counter: 0 },
      { type: 'restore', followsPage: false, records: [{ type: 'delete', key }] },
      ...['site/', 'site/7/tables/', '.copy/'].map(raise)
    ] as const)
      expect(await errorOf(call(cluster, { kind: 'mutate', group, operation }))).toMatchObject(
        REFUSED
      )
    const forged = { kind: 'mutate', operation: { type: 'delete', key } } as const
    expect(await errorOf(call(cluster, forged, { barrier: COPIER_BARRIER }))).toMatchObject(REFUSED)
    await call(cluster, { kind: 'mutate', group, operation: raise('site/8/') })
  }))

test('with keep, others may delete the copied keys, and nothing else', () =>
  withSites('keep', async (start) => {
    const [{ kv: edge }, { kv: centre }] = [await start(), await start(SEVERAL_LOGS)]
    await edge.batch([...'abcdef'].map((name) => ({ put: `out/${name}`, value: 1 })))
    await copy(edge, centre, { ...ONCE, keep: true })
    expect(await errorOf(centre.put(KEY, 2))).toMatchObject(REFUSED)
    expect(await errorOf(centre.delete(CURSOR))).toMatchObject(REFUSED)
    await centre.batch([...ownPuts, { delete: KEY }])
    await centre.clear(END)
    await copy(edge, centre, { ...ONCE, keep: true })
    expect(await contentsOf(centre)).toEqual({})
  }))

test('no worker runs a job of a copied queue', () =>
  withSites('queue', async (start) => {
    const [{ kv: edge }, { kv: centre }] = [await start(), await start()]
    await queue(edge.namespace(ROUTE.prefix), 'charges').add(1)
    await copy(edge, centre, ONCE)
    let runs = 0
    const worker = queue(centre.namespace(ROUTE.toPrefix), 'charges').work({}, () => void runs++)
    expect(await errorOf(worker)).toMatchObject(REFUSED)
    expect(runs).toBe(0)
  }))

test('the protection outlasts restarts, and ends only with its own copy', () =>
  withSites('end', async (start) => {
    const [{ kv: edge }, { kv: centre, nodes }] = [await start(), await start()]
    await edge.put('out/a', 1)
    for (const site of [8, 6, 7]) await copy(edge, centre, { ...ONCE, toPrefix: `site/${site}/` })
    await centre.runtime.sleep(3_000)
    for (const node of nodes) node.kill()
    for (const node of nodes) node.boot()
    expect(await endCopy(centre, { prefix: 'site/' })).toBe(false)
    expect(await endCopy(centre.namespace('site/'), { prefix: '7/' })).toBe(true)
    expect(await centre.getMany([KEY, CURSOR])).toEqual([1, undefined])
    await centre.put(KEY, 2)
    for (const key of ['site/6/a', 'site/8/a'])
      expect(await errorOf(centre.put(key, 2))).toMatchObject(REFUSED)
    expect(String(await errorOf(copy(edge, centre, ONCE)))).toContain('has other data')
    await centre.clear(END)
    await copy(edge, centre, ONCE)
    expect(await contentsOf(centre)).toEqual({ a: 1 })
  }))

test('a running copier protects and repairs its copy once the target is upgraded', () =>
  withSites('upgrade', async (start, runtime) => {
    const { kv: edge } = await start()
    const { kv: centre, nodes } = await start({ version: COPY_TARGETS_SINCE - 1 })
    await edge.put('out/a', 1)
    const copier = copy(edge, centre, ROUTE)
    while (!(await centre.has(KEY))) await runtime.sleep(100)
    await centre.batch([KEY, 'site/7/foreign'].map((put) => ({ put, value: 2 })))
    for (const node of nodes) {
      node.kill()
      node.version = COPY_TARGETS_SINCE
      node.boot()
    }
    await change(centre, { type: 'upgrade', version: COPY_TARGETS_SINCE })
    while ((await centre.get(KEY)) !== 1) await runtime.sleep(1_000)
    expect(await errorOf(centre.put(KEY, 2))).toMatchObject(REFUSED)
    expect(await contentsOf(centre)).toEqual({ a: 1 })
    await Promise.all([centre.close(), copier])
  }))

test.each([1, 2, 3, 4, 5, 6])('no write that races the protection stays, seed %i', (seed) =>
  withSites(`race ${seed}`, async (start) => {
    const [{ kv: edge }, target] = [await start(), await start(SHAPES[seed % 2])]
    await edge.put('out/a', 1)
    await copy(edge, target.kv, ONCE)
    await unprotect(target.kv)
    const writers = Array.from({ length: 8 }, async (_, i) => {
      const kv = await target.cluster.connect()
      const puts = [`site/7/${i}`, `own/${i}`].slice(0, 1 + (i % 2))
      const write = (value: number) => kv.batch(puts.map((put) => ({ put, value })))
      try {
        for (let value = 0; ; value++) await write(value)
      } catch (error) {
        if (!hasCode(error, 'forbidden')) throw error
      }
    })
    while ((await target.kv.count(END)) < writers.length);
    await Promise.all([copy(edge, target.kv, ONCE), ...writers])
    expect(await contentsOf(target.kv)).toEqual({ a: 1 })
  })
)

test('a write that races the first copy is refused, or else leaves the prefix writable', () =>
  withSites('first', async (start, runtime) => {
    const [{ kv: edge }, { kv: centre }] = [await start(), await start()]
    await edge.put('out/a', 1)
    const outcomes = new Set<string>()
    for (let delayMs = 0; !outcomes.has('copied'); delayMs++) {
      const toPrefix = `${delayMs}/`
      const write = () => centre.put(`${toPrefix}foreign`, 1)
      const [copied, written] = await Promise.allSettled([
        copy(edge, centre, { ...ONCE, toPrefix }),
        runtime.sleep(delayMs).then(write)
      ])
      expect(copied.status).not.toBe(written.status)
      if (written.status === 'fulfilled') await write()
      outcomes.add(copied.status === 'fulfilled' ? 'copied' : 'written')
    }
    expect(outcomes.size).toBe(2)
  }))
