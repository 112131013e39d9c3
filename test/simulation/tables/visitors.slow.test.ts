import { expect, test } from 'vitest'
import { z } from 'zod'
import { defineTable, dropTable, openTables } from '../../../src/layers/tables/index.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { longTest } from '../../long-test.ts'
import { scaled, seeds } from '../../scale.ts'
import { toArray } from '../../support/files/workload.ts'
import { runShop, type Shop } from './visitors-fixture.ts'

const schema = z.object({
  owner: z.union([z.string(), z.number()]),
  id: z.string(),
  slug: z.string(),
  amount: z.number()
})
const indexes = {
  bySlug: { on: 'slug', unique: true },
  byOwnSlug: { on: ['owner', 'slug'], unique: true },
  byAmount: ['owner', 'amount']
} as const
const shape = { schema, key: ['owner', 'id'], shards: 4, indexes } as const
const notes = defineTable({ ...shape, shardBy: 'owner' })
const SHAPES = {
  'sharded by owner': notes,
  'sharded by key': defineTable(shape),
  'with one shard': defineTable({ ...shape, shards: 1 })
}
const FORBIDDEN = { code: 'forbidden' }
const NOT_FOUND = { code: 'not_found' }
const LAZY = { lazy: true }

const rowOf = (owner: string | number, id: string, amount = 0) => ({
  owner,
  id,
  slug: `${id} of ${owner}`,
  amount
})

/** With this many further owners, a token has its grants in the compact form. */
const MANY = 40
const CASES = Object.entries(SHAPES).flatMap(([name, notes]) =>
  [0, MANY].map((further) => ({ name, notes, further }))
)

for (const { name, notes, further } of CASES) {
  test(`a visitor with ${further + 1} grants reads exactly its rows of a table ${name}`, () =>
    runShop(name, async ({ backend, visit }) => {
      const db = await openTables(backend, { notes, notes2: notes })
      const others = ['', 'ab', 'a\0', '7', 7.000001, 8]
      await db.notes.insertMany(others.map((owner) => rowOf(owner, 'secret')))
      for (const owner of ['a', 7]) {
        const [x, y] = [rowOf(owner, 'x', 2), rowOf(owner, 'y', 1)]
        await db.notes.insertMany([x, y])
        const owners = [owner, ...Array.from({ length: further }, (_, i) => `team${i}`)]
        const grants = await Promise.all(owners.map((owner) => db.notes.grant({ owner })))
        const { kv, frames } = await visit(grants.flat())
        const page = await openTables(kv, { notes, notes2: notes, hidden: notes })
        expect(await page.notes.get({ owner, id: 'x' })).toEqual(x)
        expect(await page.notes.get({ owner, id: 'z' })).toBeUndefined()
        expect(await page.notes.get({ owner, slug: y.slug })).toEqual(y)
        expect(await page.notes.count({ where: { owner } })).toBe(2)
        const query = { where: { owner }, orderBy: 'amount', limit: 1 } as const
        const { rows, next: after } = await page.notes.find(query)
        expect([rows, await page.notes.find({ ...query, after })]).toEqual([[y], { rows: [x] }])
        const live = page.notes.live({ where: { owner }, orderBy: 'amount' })
        expect((await live.next()).value).toEqual([y, x])
        await live.return?.()
        const refused = [
          ...others.flatMap((owner) => [
            () => page.notes.get({ owner, id: 'secret' }),
            () => page.notes.get({ owner, slug: `secret of ${owner}` }),
            () => page.notes.find({ where: { owner }, orderBy: 'amount' }),
            () => page.notes.live({ where: { owner } }).next()
          ]),
          () => page.notes.find(),
          () => page.notes.find({ where: { owner: { startsWith: 'a' } } }),
          () => page.notes.get({ slug: x.slug }),
          () => page.notes.live({}, { consistent: true }).next(),
          () => page.notes.insert(rowOf(owner, 'z')),
          () => page.notes2.find({ where: { owner } }),
          () => kv.get('tables/c/notes2'),
          () => toArray(kv.scan({ prefix: 'tables/c/notes' })),
          () => page.hidden.live({ where: { owner } }).next(),
          () => openTables(kv, { notes }, { migrate: true })
        ]
        expect(frames.join()).not.toContain('secret')
        for (const call of refused)
          await expect(call(), String(call)).rejects.toMatchObject(FORBIDDEN)
      }
    }))
}

test('a refusal names the table and the value', () =>
  runShop('refusals', async ({ backend, visit }) => {
    const db = await openTables(backend, { notes })
    const { kv } = await visit(await db.notes.grant({ owner: 7 }))
    const page = await openTables(kv, { notes })
    for (const call of [
      () => page.notes.get({ owner: 8, id: 'x' }),
      () => page.notes.count({ where: { owner: 8, amount: { gt: 1 } } }),
      () => page.notes.find({ where: { owner: 8 }, orderBy: 'amount' }),
      () => page.notes.live({ where: { owner: 8 } }).next()
    ])
      await expect(call(), String(call)).rejects.toThrow(/the table notes .* begins with 8/)
  }))

test('a grant needs leading columns, and does not widen when its table changes', () =>
  runShop('changes', async ({ backend, visit }) => {
    const db = await openTables(backend, {
      notes: defineTable({ ...shape, shardBy: 'owner', indexes: {} })
    })
    const owners = [undefined, null, true, { gt: '' }].map((owner) => ({ owner }))
    for (const wrong of [undefined, {}, { id: 'x' }, { owner: 'a', slug: 'x' }, ...owners])
      await expect(db.notes.grant(wrong as never)).rejects.toMatchObject({
        code: 'invalid_argument'
      })
    const rows = await db.notes.insertMany([rowOf('a', 'x'), rowOf('c', 'x')])
    const where = { owner: 'a' }
    const { kv } = await visit([
      ...(await db.notes.grant(where)),
      ...(await db.notes.grant({ owner: 'c' }))
    ])
    await openTables(backend, { notes })
    const page = await openTables(kv, { notes }, LAZY)
    expect(await page.notes.count({ where: { ...where, amount: 0 } })).toBe(1)
    const sorted = { where, orderBy: 'amount' } as const
    await expect(page.notes.find(sorted)).rejects.toMatchObject(FORBIDDEN)
    const later = await openTables((await visit(await db.notes.grant(where))).kv, { notes }, LAZY)
    expect((await later.notes.find(sorted)).rows).toEqual([rows[0]])

    const live = page.notes.live({ where: { owner: { in: ['a', 'c'] } } })
    expect((await live.next()).value).toEqual(rows)
    await dropTable(backend, 'notes')
    await expect(live.next()).rejects.toMatchObject(NOT_FOUND)
    const byId = { notes: defineTable({ schema, key: 'id', shards: 4 }) }
    await (await openTables(backend, byId)).notes.insert(rowOf('b', 'a'))
    await expect((await openTables(kv, byId)).notes.get({ id: 'a' })).rejects.toMatchObject(
      FORBIDDEN
    )
    await expect(db.notes.grant(where)).rejects.toMatchObject(NOT_FOUND)
  }))

test('a live query waits for its table, and can be ended meanwhile', () =>
  runShop('waiting', async ({ backend, visit }) => {
    const { kv } = await visit(['tables/'])
    const page = await openTables(kv, { notes, never: notes }, LAZY)
    const stop = new AbortController()
    const [live, left] = [page.notes.live({ where: { owner: 'a' } }), page.never.live()]
    const [first, ended, closed] = [live.next(), left.next(), page.never.live().next()]
    const aborted = page.never.live({}, { signal: stop.signal }).next()
    await expect(page.notes.find()).rejects.toMatchObject(NOT_FOUND)
    await expect(page.transaction((tx) => tx.notes.count())).rejects.toMatchObject(NOT_FOUND)
    await kv.runtime.sleep(3_000)
    stop.abort('stopped')
    await expect(aborted).rejects.toBe('stopped')
    await left.return?.()
    const db = await openTables(backend, { notes })
    expect((await first).value).toEqual([])
    const row = await db.notes.insert(rowOf('a', 'x'))
    expect([(await live.next()).value, await toArray(page.notes.scan())]).toEqual([[row], [row]])
    expect(await page.transaction((tx) => tx.notes.count())).toBe(1)
    expect((await page.notes.live({ where: { owner: { in: [] } } }).next()).value).toEqual([])
    expect([live.staleness < 6_000, left.staleness]).toEqual([true, Infinity])
    await kv.close()
    expect(live.staleness).toBe(Infinity)
    expect([(await ended).done, (await closed).done]).toEqual([true, true])
  }))

test.each([false, true])("others' writes cause no replies (consistent: %s)", (consistent) =>
  runShop('quiet', async ({ backend, visit }) => {
    const db = await openTables(backend, { notes })
    const { kv, frames } = await visit(['tables/'])
    const page = await openTables(kv, { notes }, LAZY)
    await db.notes.insert(rowOf('a', 'x'))
    await page.notes.live({ where: { owner: 'a' } }, { consistent }).next()
    const framesDuring = async (writes: number): Promise<number> => {
      const [before, period] = [frames.length, kv.runtime.sleep(10_000)]
      for (let i = 0; i < writes; i++) await db.notes.insert(rowOf(i, 'secret'))
      await period
      return frames.length - before
    }
    const idle = await framesDuring(0)
    // Two polls, and the cluster map.
    expect(idle).toBeLessThanOrEqual(4)
    expect(await framesDuring(60)).toBeLessThanOrEqual(idle + 2)
    expect(frames.join()).not.toContain('secret')
  })
)

longTest('the live queries of a backend hold a limited number of polls', () =>
  runShop('many', async ({ backend, secured }) => {
    const db = await openTables(backend, { notes: defineTable({ ...shape, shards: 128 }) })
    const queries = [0, 1, 2, 3, 4, 5].map((owner) => db.notes.live({ where: { owner } }))
    for (const live of queries) await live.next()
    const row = await db.notes.insert(rowOf(5, 'x'))
    expect((await queries[5]?.next())?.value).toEqual([row])
    const polls = secured.servers.map(({ nodeReplicas }) => nodeReplicas.watches.waiting)
    expect(polls.reduce((sum, count) => sum + count)).toBeLessThan(5 * 128)
  })
)

/** Cuts a random node off from the others for a while, or kills and restarts it. */
async function disturb(
  { backend, secured }: Pick<Shop, 'backend' | 'secured'>,
  kills: boolean
): Promise<void> {
  const { random, sleep } = backend.runtime
  const node = secured.cluster.nodes[Math.floor(random() * 3)] as SimulatedNode
  await sleep(random() * 100)
  if (kills) secured.kill(node)
  const heal = secured.cluster.network.partition(
    [node.name],
    secured.cluster.nodes.filter((other) => other !== node).map(({ name }) => name)
  )
  await sleep(1_000 + random() * 4_000)
  heal()
  if (kills) node.boot()
  await sleep(1_000)
}

for (const seed of seeds(scaled(1, 8))) {
  test(`no frame has another's row, and results stay exact under faults: seed ${seed}`, () =>
    runShop(seed, async ({ backend, secured, visit }) => {
      const notes = SHAPES['sharded by key']
      const db = await openTables(backend, { notes })
      const { random, sleep } = backend.runtime
      const query = { where: { owner: 'a' }, orderBy: 'amount' } as const
      const { kv, frames } = await visit(await db.notes.grant(query.where))
      const page = await openTables(kv, { notes }, LAZY)
      const shown: unknown[] = []
      const sums = new Set<number>()
      const followers = [false, true].map(async (consistent, i) => {
        for await (const rows of page.notes.live(query, { consistent })) {
          shown[i] = rows
          if (consistent) sums.add(rows.reduce((sum, { amount }) => sum + amount, 0))
        }
      })
      const write = (pair: number, amount: number) =>
        db.transaction(async (tx) => {
          const own = [rowOf('a', `own+${pair}`, amount), rowOf('a', `own-${pair}`, -amount)]
          const rows = [...own, ...['', 'ab'].map((owner) => rowOf(owner, `secret${pair}`, amount))]
          await Promise.all(
            rows.map((row) =>
              amount % 4 ? tx.notes.upsert(row) : tx.notes.delete({ owner: row.owner, id: row.id })
            )
          )
        })
      await sleep(500)
      for (let round = 0; round < scaled(2, 6); round++) {
        const fault = disturb({ backend, secured }, round % 2 === 0)
        for (let i = 1; i <= 10; i++) await write(Math.floor(random() * 5), 10 * round + i)
        await fault
      }
      await sleep(10_000)
      const { rows } = await db.notes.find(query)
      expect([shown, [...sums]]).toEqual([[rows, rows], [0]])
      expect(frames.join()).toContain('own+')
      expect(frames.join()).not.toContain('secret')
      await kv.close()
      await Promise.all(followers)
    }))
}
