import { expect, test } from 'vitest'
import { z } from 'zod'
import { defineTable, openTables } from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { longTest } from '../../long-test.ts'
import { scaled } from '../../scale.ts'
import { range } from '../../support/tables/bank.ts'
import { openBoard, TRIP_MS, where } from './board-fixture.ts'
import { runShop } from './visitors-fixture.ts'

const BY_INDEX = { where: { ...where, column: 0 }, orderBy: 'rank' } as const
const CLUSTERS = [
  { run: test, nodes: 3, isSpread: false },
  { run: longTest, nodes: 6, isSpread: true }
]

for (const { run, nodes, isSpread } of CLUSTERS) {
  run(`a page needs few round trips to ${nodes} nodes`, () =>
    runShop(
      'trips',
      async (shop) => {
        // A new cluster moves its leaders, and each redirect would cost a round trip.
        await shop.backend.runtime.sleep(15_000)
        const { db, kv, rows, open, frames, advance } = await openBoard(shop, {
          rows: 1_000,
          isSpread
        })
        const trips: Record<string, number> = {}
        const step = async <T>(name: string, call: () => Promise<T>): Promise<T> => {
          const start = kv.runtime.monotonic()
          const result = await call()
          trips[name] = Math.floor((kv.runtime.monotonic() - start) / TRIP_MS)
          return result
        }
        const cards = await step('open', open)
        const live = cards.live({ ...BY_INDEX, limit: 20 })
        expect((await step('first', () => live.next())).value).toEqual(rows.slice(-20).reverse())
        expect((await step('key', () => cards.find({ where }))).rows).toEqual(rows)
        expect((await step('index', () => cards.find(BY_INDEX))).rows).toEqual(rows.toReversed())
        const listed = { where: { ...where, id: { in: range(1_000) } } }
        expect((await step('list', () => cards.find(listed))).rows).toEqual(rows)
        frames.length = 0
        expect(await step('count', () => cards.count({ where: BY_INDEX.where }))).toBe(1_000)
        expect(await cards.count({ where })).toBe(1_000)
        expect(frames.join()).not.toContain('xxxxx')
        await advance(1_000)
        await db.cards.update({ ...where, id: 999 }, { column: 1 })
        expect((await step('move', () => live.next())).value).toEqual(rows.slice(-21, -1).reverse())
        // Several logs each need a check, and the query reads the versions of its shards before it.
        const own = isSpread
          ? { first: 4, key: 3, list: 2, count: 3 }
          : { first: 3, key: 2, list: 1, count: 2 }
        expect(trips).toEqual({ open: 1, index: 3, move: 0, ...own })
      },
      nodes
    )
  )
}

test.each([
  { rows: 200, bytes: 100, seconds: 1 },
  scaled({ rows: 6, bytes: 600_000, seconds: 20 }, { rows: 1_100, bytes: 3_000, seconds: 20 })
])('$rows rows of $bytes bytes load by index at a rate of 20', ({ seconds, ...shape }) =>
  runShop(
    'rate',
    async (shop) => {
      const { kv, rows, open } = await openBoard(shop, shape)
      const start = kv.runtime.monotonic()
      expect((await (await open()).live(BY_INDEX).next()).value).toEqual(rows.toReversed())
      expect(kv.runtime.monotonic() - start).toBeLessThan(1_000 * seconds)
    },
    3,
    { rate: 20 }
  )
)

test('rows that transactions hold are fetched with the others', () =>
  runShop('held', async (shop) => {
    const { db } = await openBoard(shop, { rows: 40, isSpread: true })
    let isWriting = true
    const write = async () => {
      for (const i of range(10)) {
        await db.transaction((tx) =>
          Promise.all(range(8).map((id) => tx.cards.update({ ...where, id }, { text: `${i}` })))
        )
      }
      isWriting = false
    }
    const writing = write()
    while (isWriting)
      expect((await db.cards.find(BY_INDEX)).rows.map(({ id }) => id)).toEqual(range(40).reverse())
    await writing
  }))

test('count agrees with find, with long keys, defaults and upgrades', () =>
  simulate({ seed: 1, nodes: 1, partitions: 1 }, async ({ clients: [kv] }) => {
    const schema = z.object({ id: z.string(), a: z.number().optional(), b: z.number() })
    const shape = { schema, key: 'id', shards: 2, indexes: { byA: 'a' } } as const
    const { t: old } = await openTables(kv, { t: defineTable(shape) })
    const rowOf = (b: number) => ({ id: `${b}`.padEnd(1_000), b, ...(b % 9 && { a: b % 3 }) })
    await old.insertMany(range(160).map(rowOf))
    const definitions = [
      defineTable(shape),
      defineTable({ ...shape, schema: schema.extend({ a: z.number().default(1) }) }),
      defineTable({ ...shape, upgrade: (row) => ({ ...row, a: 2 }) })
    ]
    const values = [null, 1, { gte: 0 }, { in: [0, 2] }, { in: [] }, { gt: 2, lt: 1 }]
    for (const definition of definitions) {
      const { t } = await openTables(kv, { t: definition })
      for (const more of [{}, { id: { lt: '5' } }, { b: 4 }]) {
        for (const a of values) {
          const query = { where: { a, ...more }, orderBy: 'id', allowScan: true } as const
          const { rows } = await t.find(query as never)
          expect(await t.count({ where: query.where } as never)).toBe(rows.length)
        }
      }
    }
  }))

test('count agrees with find if a later column of the index has got a default', () =>
  simulate({ seed: 1, nodes: 1, partitions: 1 }, async ({ clients: [kv] }) => {
    const schema = z.object({ id: z.number(), a: z.number(), b: z.number().optional() })
    const shape = { schema, key: 'id', shards: 1, indexes: { byAB: ['a', 'b'] } } as const
    const { t: old } = await openTables(kv, { t: defineTable(shape) })
    await old.insertMany(range(12).map((id) => ({ id, a: id % 2, ...(id % 3 && { b: id % 3 }) })))
    const filled = schema.extend({ b: z.number().default(1) })
    const { t } = await openTables(kv, { t: defineTable({ ...shape, schema: filled }) })
    for (const a of [1, { gte: 0 }, { in: [0, 1] }]) {
      for (const more of [{}, { b: 1 }, { b: { lt: 2 } }, { b: { in: [1, 2] } }]) {
        const query = { where: { a, ...more } }
        expect(await t.count(query), JSON.stringify(query)).toBe((await t.find(query)).rows.length)
      }
    }
  }))

test.each([2 ** 32, Number.MAX_SAFE_INTEGER])('a query may have the limit %i', (limit) =>
  runShop(
    'limit',
    async (shop) => {
      const { db, rows } = await openBoard(shop, { rows: 1 })
      for (const query of [{ limit }, { ...BY_INDEX, limit }]) {
        expect(await db.cards.find(query)).toEqual({ rows })
        expect(await db.transaction((tx) => tx.cards.find(query))).toEqual({ rows })
        expect((await db.cards.live(query).next()).value).toEqual(rows)
      }
    },
    1
  )
)
