import { expect, test } from 'vitest'
import { z } from 'zod'
import { ConflictError } from '../../../src/base/protocol/errors.ts'
import { claimPrefix } from '../../../src/client/keys/claim-prefix.ts'
import {
  defineTable,
  openTables,
  type Query,
  type RowOf,
  type Tables,
  type TablesTx
} from '../../../src/layers/tables/index.ts'
import type { Simulation } from '../../../src/testing/api.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { scaled } from '../../scale.ts'
import { range } from '../../support/tables/bank.ts'
import { recount } from '../../support/tables/recount.ts'

const schema = z.object({
  customer: z.string(),
  id: z.number(),
  status: z.enum(['open', 'paid']).default('open'),
  total: z.number().optional(),
  invoice: z.string().optional(),
  placed: z.date().optional()
})
const shape = { key: ['customer', 'id'], shardBy: 'customer' } as const
const orders = defineTable({
  schema,
  ...shape,
  indexes: { byStatus: ['status', 'total'], byInvoice: { on: ['invoice'], unique: true } }
})
type Order = RowOf<typeof orders>
const ADA = { customer: 'ada', id: 1 }
const BOB = { customer: 'b}o{b}', id: 2 }

function run(program: (db: Tables<{ orders: typeof orders }>, sim: Simulation) => Promise<void>) {
  return simulate({ seed: 1, nodes: 1, partitions: 4 }, async (sim) => {
    await program(await openTables(sim.clients[0], { orders }), sim)
    await recount(sim.clients[0])
  })
}

test('rows are inserted, changed and deleted', () =>
  run(async (db) => {
    const row = await db.orders.insert({ ...ADA, invoice: 'A', placed: new Date(5) })
    expect(row).toEqual({ ...ADA, status: 'open', invoice: 'A', placed: new Date(5) })
    expect([await db.orders.get(ADA), await db.orders.get({ invoice: 'A' })]).toEqual([row, row])
    await expect(db.orders.insert(ADA)).rejects.toBeInstanceOf(ConflictError)
    await expect(db.orders.upsert({ ...BOB, invoice: 'A' })).rejects.toMatchObject({
      index: 'byInvoice',
      message: expect.stringContaining('orders already has a row with { invoice: "A" }')
    })
    await db.orders.insert(BOB)
    expect(await db.orders.update(ADA, { invoice: undefined })).not.toHaveProperty('invoice')
    await db.orders.update(BOB, (bob) => Object.assign(bob, { invoice: 'A' }))
    expect(await db.orders.get({ invoice: 'A' })).toMatchObject(BOB)
    expect([await db.orders.delete(BOB), await db.orders.delete(BOB)]).toEqual([true, false])
    await expect(db.orders.update(BOB, {})).rejects.toMatchObject({ code: 'not_found' })
  }))

test('columns beside the key are conditions', () =>
  run(async (db) => {
    const row = await db.orders.insert({ ...ADA, invoice: 'A', placed: new Date(5) })
    const others = { invoice: 'B', status: undefined, total: 0, placed: new Date(6), typo: [1] }
    const exercise = async (table: TablesTx<{ orders: typeof orders }>['orders']) => {
      for (const [column, value] of Object.entries(others)) {
        const key = { ...ADA, [column]: value }
        const error = {
          code: 'conflict',
          column,
          message: expect.stringContaining(`{ ${column}: `)
        }
        expect(await table.get(key)).toBeUndefined()
        expect(await table.get({ invoice: 'A', [column]: value })).toBeUndefined()
        await expect(table.update(key, { total: 1 })).rejects.toMatchObject(error)
        await expect(table.delete(key)).rejects.toMatchObject(error)
      }
      expect(await table.get({ ...row, total: undefined })).toEqual(row)
      expect(await table.update(row, {})).toEqual(row)
    }
    await exercise(db.orders)
    await db.transaction((tx) => exercise(tx.orders))
    expect([await db.orders.delete(row), await db.orders.delete(row)]).toEqual([true, false])
  }))

test('a mismatch that follows from an outdated read causes a retry', () =>
  run(async (db, { clients: [kv] }) => {
    await db.orders.insert(ADA)
    const paid = { ...ADA, status: 'paid' } as const
    const deleted = db.transaction(async (tx, { attempt }) => {
      await tx.orders.get(ADA)
      if (attempt === 1) await kv.outsideTransaction(() => db.orders.upsert(paid))
      await tx.orders.find()
      return await tx.orders.delete(paid)
    })
    expect(await deleted).toBe(true)
  }))

test('wrong calls do not compile, and name their cause', () =>
  run(async ({ orders: table }) => {
    await table.insert(ADA)
    // @ts-expect-error
    await expect(table.insert({ ...BOB, status: 'x' })).rejects.toThrow(/orders: status: /)
    // @ts-expect-error
    await expect(table.get({ id: 1 })).rejects.toThrow(
      "get() needs either the key ['customer', 'id']"
    )
    // @ts-expect-error
    await expect(table.get({ invoice: { gt: '' } })).rejects.toThrow('get() needs either the key')
    // @ts-expect-error
    await expect(table.delete({ id: 1 })).rejects.toThrow('the key column customer')
    // @ts-expect-error
    await expect(table.update(ADA, () => {})).rejects.toThrow('must return the new row')
    // @ts-expect-error
    await expect(table.find({ where: { id: undefined } })).rejects.toThrow('where.id is undefined')
    // @ts-expect-error
    await expect(table.find({ where: { id: { $gt: 1 } } })).rejects.toThrow('unknown operator $gt')
    // @ts-expect-error
    await expect(table.find({ where: { stat: 'open' } })).rejects.toThrow('column "stat"')
    await expect(table.find({ where: { total: 1 } })).rejects.toThrow('no index')
    // @ts-expect-error
    expect(() => defineTable({ schema, key: 'id', shardBy: 'total' })).toThrow('part of the key')
    await expect(table.update(ADA, { id: 2 })).rejects.toThrow('the key of a row cannot change')
    await expect(table.find({ after: 'x' })).rejects.toThrow('"next" cursor of an earlier page')
    await expect(table.insert({ ...BOB, invoice: 'x'.repeat(3_000) })).rejects.toThrow(
      'the maximum is 2048'
    )
    await expect(table.find({ where: { status: 'open' }, orderBy: 'placed' })).rejects.toThrow(
      "add byStatusPlaced: ['status', 'placed']"
    )
  }))

const CONDITIONS: readonly (readonly [Query<Order>['where'], (row: Order) => boolean])[] = [
  [{}, () => true],
  [{ customer: 'a' }, ({ customer }) => customer === 'a'],
  [{ customer: { startsWith: 'a' } }, ({ customer }) => customer.startsWith('a')],
  [
    { customer: 'a', id: { gt: -4, lte: 8 } },
    (row) => row.customer === 'a' && row.id > -4 && row.id <= 8
  ],
  [{ status: 'open', total: { lt: 2 } }, ({ status, total = 9 }) => status === 'open' && total < 2],
  [
    { status: 'open', total: null },
    ({ status, total }) => status === 'open' && total === undefined
  ],
  [{ status: 'paid', id: { gte: 3 } }, ({ status, id }) => status === 'paid' && id >= 3],
  [{ customer: { in: ['b', 'a', 'a', 'x'] } }, ({ customer }) => ['a', 'b'].includes(customer)],
  [{ customer: 'a', id: { in: [8, -4, 1, 0], gt: -4 } }, ({ id }) => id === 8 || id === 0],
  [{ invoice: { in: ['i7', null, 'i1'] } }, ({ invoice = 'i1' }) => ['i1', 'i7'].includes(invoice)],
  [{ status: { in: [] } }, () => false],
  [{ invoice: null }, ({ invoice }) => invoice === undefined],
  [{ invoice: 'i3', status: 'open' }, () => false],
  [{ customer: { gt: 'b', lt: 'a' } }, () => false]
]

const ROWS: readonly Order[] = range(24).map((i) => ({
  customer: ['a', 'a\0', 'ab', 'b'][i % 4] as string,
  id: i - 8,
  status: i % 3 === 0 ? 'paid' : 'open',
  ...(i % 5 === 0 ? {} : { total: (i % 7) - 2.5, invoice: `i${i}` })
}))

test('pages in any order equal a filtered and sorted array', () =>
  run(async (db) => {
    await Promise.all(ROWS.map((row) => db.orders.insert(row)))
    const readPages = async (query: Query<Order>): Promise<Order[]> => {
      const { rows, next } = await db.orders.find(query)
      if (query.after !== undefined) expect(rows).not.toEqual([])
      return next === undefined ? rows : [...rows, ...(await readPages({ ...query, after: next }))]
    }
    const byTotal = (a: Order, b: Order): number =>
      (a.total ?? -9) - (b.total ?? -9) ||
      Number(a.customer > b.customer) - Number(a.customer < b.customer) ||
      a.id - b.id
    for (const [where, holds] of CONDITIONS) {
      const expected = ROWS.filter(holds).sort(byTotal)
      const query = { where, limit: scaled(4, 2) }
      const sorted = { ...query, orderBy: 'total', allowScan: true } as const
      const rows = await readPages(query)
      expect(rows.toSorted(byTotal)).toEqual(expected)
      expect(await readPages({ ...query, reverse: true })).toEqual(rows.toReversed())
      expect(await readPages({ ...sorted, reverse: true })).toEqual(expected.toReversed())
      expect(await db.orders.count({ where })).toBe(expected.length)
      const scanned: Order[] = []
      for await (const row of db.orders.scan(sorted)) scanned.push(row)
      expect(scanned).toEqual(expected.slice(0, query.limit))
    }
  }))

test('a transaction sees its own writes in order, and is atomic with ordinary keys', () =>
  run(async (db, { clients: [kv] }) => {
    await db.orders.insert({ ...ADA, invoice: 'A' })
    await db.transaction(async (tx, keys) => {
      await expect(tx.orders.insert({ ...BOB, invoice: 'A' })).rejects.toThrow('unique')
      void tx.orders.update(ADA, { invoice: 'B', status: 'paid' })
      void tx.orders.insert({ ...BOB, invoice: 'A' })
      expect((await tx.orders.find({ where: { status: 'open' } })).rows).toMatchObject([BOB])
      void tx.orders.delete(ADA)
      keys.increment('count')
    })
    const failing = db.transaction(async (tx, keys) => {
      await tx.orders.delete(BOB)
      keys.check({ key: 'count', value: 2 })
    })
    await expect(failing).rejects.toThrow('the check of "count" failed')
    expect([(await db.orders.find()).rows, await kv.get('count')]).toMatchObject([[BOB], 1])
  }))

test('a query in a transaction sees no phantoms', () =>
  run(async (db) => {
    const insertIfFew = (id: number) =>
      db.transaction(async (tx) => {
        const { rows } = await tx.orders.find({ where: { status: 'open' } })
        if (rows.length < 2) await tx.orders.insert({ customer: `c${id}`, id })
      })
    await Promise.all(range(6).map(insertIfFew))
    expect((await db.orders.find()).rows).toHaveLength(2)
  }))

test('live queries follow their rows, and end when told to', () =>
  run(async (db, { clients: [, other] }) => {
    const { orders: table } = await openTables(other, { orders })
    const controller = new AbortController()
    const cheapest = table.live({ where: { status: 'open' }, orderBy: 'total', limit: 1 })
    const aborted = table.live({ where: { customer: 'nobody' } }, { signal: controller.signal })
    const closed = table.live({ where: { customer: 'nobody' } })
    for (const live of [cheapest, aborted, closed]) expect((await live.next()).value).toEqual([])
    await db.orders.insert({ ...ADA, total: 5 })
    expect((await cheapest.next()).value).toMatchObject([ADA])
    await db.orders.insert({ ...BOB, total: 7 })
    await db.orders.update(ADA, { total: 9 })
    expect((await cheapest.next()).value).toMatchObject([BOB])
    await db.orders.delete(BOB)
    expect((await cheapest.next()).value).toMatchObject([{ ...ADA, total: 9 }])
    const ends = Promise.allSettled([cheapest.next(), aborted.next(), closed.next()])
    await cheapest.return?.()
    controller.abort('enough')
    await other.close()
    const done = { value: { done: true } }
    expect(await ends).toMatchObject([done, { reason: 'enough' }, done])
  }))

test('old and new code share a table', () =>
  run(async (old, { clients: [kv] }) => {
    await old.orders.insert(ADA)
    const extended = defineTable({
      ...shape,
      schema: schema.extend({ currency: z.string() }),
      indexes: { byCurrency: 'currency' },
      upgrade: (row) => ({ ...row, currency: row.currency ?? 'EUR' })
    })
    const db = await openTables(kv, { orders: extended })
    await db.orders.insert({ ...BOB, currency: 'CHF' })
    await old.orders.update(BOB, { status: 'paid' })
    expect((await db.orders.find()).rows.map(({ currency }) => currency)).toEqual(['EUR', 'CHF'])
    await old.orders.upsert(ADA)
    expect([await db.orders.rewrite(), await db.orders.rewrite()]).toEqual([1, 0])
    expect((await db.orders.find({ where: { currency: 'EUR' } })).rows).toMatchObject([ADA])
    await expect(openTables(kv, { orders: defineTable({ schema, key: 'id' }) })).rejects.toThrow(
      "has the key ['customer', 'id'], but its definition has ['id']"
    )
    const changed = defineTable({ schema, ...shape, indexes: { byStatus: 'status' } })
    await expect(openTables(kv, { orders: changed })).rejects.toThrow('another name')
  }))

test('an update transforms only the changed columns and those derived from them', () =>
  run(async (_, { clients: [kv] }) => {
    const prices = z
      .object({ id: z.number(), name: z.string(), cents: z.number().transform((n) => n * 100) })
      .transform(async (row) => ({ ...row, slug: row.name.toLowerCase() }))
    const db = await openTables(kv, { prices: defineTable({ schema: prices, key: 'id' }) })
    await db.prices.insert({ id: 1, name: 'A', cents: 2 })
    expect(await db.prices.update({ id: 1 }, { name: 'B' })).toMatchObject({
      cents: 200,
      slug: 'b'
    })
  }))

test('tables stay below their prefix, and refuse one with other keys', () =>
  run(async (db, { clients: [kv, other] }) => {
    await db.orders.insert({ ...ADA, invoice: 'A' })
    const open = (prefix: string, client = kv) => openTables(client, { orders }, { prefix })
    await expect(openTables(kv, { orders }, { prefix: 'a/', migrate: false })).rejects.toThrow(
      'does not exist'
    )
    for await (const { key } of kv.scan({ keysOnly: true })) expect(key).toMatch(/^tables\//)
    await Promise.all([open('a/'), open('a/', other)])
    await kv.batch([
      { put: 'a/mine', value: 1 },
      { put: 'b/r/mine', value: 1 }
    ])
    await claimPrefix(kv, 'c/', { name: 'other', format: 1, sections: [] })
    await expect(open('a/')).rejects.toThrow('holds the key "a/mine"')
    await expect(open('b/')).rejects.toThrow('holds the key "b/r/mine"')
    await expect(open('c/')).rejects.toThrow('is marked as "keymesh/other, format 1"')
    await expect(open('tables/inner/')).rejects.toThrow('lies within "tables/"')
  }))

test('a foreign key is found among the rows, indexes and catalogue entries', () =>
  run(async (db, { clients: [kv] }) => {
    await db.transaction((tx) =>
      Promise.all(Array.from({ length: 40 }, (_, id) => tx.orders.insert({ ...ADA, id })))
    )
    for (const key of ['c/x', 'i/orders/x', 'r/a', 'r/orders/1', 'r/orders/{x}1', 'r/z', 'v/z']) {
      await kv.put(`tables/${key}`, 1)
      await expect(openTables(kv, { orders })).rejects.toThrow(`holds the key "tables/${key}"`)
      await kv.delete(`tables/${key}`)
    }
    await openTables(kv, { orders })
  }))

test('a duplicate or missing row that follows from an outdated read causes a retry', () =>
  run(async (db, { clients: [, kv] }) => {
    const other = await openTables(kv, { orders })
    const latest = { where: { customer: 'ada' }, reverse: true, limit: 1 }
    await db.orders.insert(ADA)
    const inserted = await db.transaction(async (tx, { attempt }) => {
      const next = { ...ADA, id: ((await tx.orders.find(latest)).rows[0] as Order).id + 1 }
      if (attempt === 1) await other.orders.insert(next)
      return await tx.orders.insert(next)
    })
    const updated = await db.transaction(async (tx, { attempt }) => {
      const row = (await tx.orders.find(latest)).rows[0] as Order
      if (attempt === 1) await other.orders.delete(row)
      return await tx.orders.update(row, { status: 'paid' })
    })
    expect([inserted.id, updated.id]).toEqual([3, 2])
    const duplicate = db.transaction((tx) =>
      Promise.all([BOB, ADA, { ...BOB, id: 3 }].map((row) => tx.orders.insert(row)))
    )
    await expect(duplicate).rejects.toThrow('already has the row')
    expect((await db.orders.find()).rows).toHaveLength(2)
  }))

test('a caller may reuse an argument for its next call', () =>
  run(async (db) => {
    const [key, change] = [{ ...ADA }, { total: 0 }]
    const forEachId = <R>(call: () => Promise<R>) =>
      Promise.all(
        range(3).map((id) => {
          key.id = id
          change.total = id
          return call()
        })
      )
    const exercise = async (table: TablesTx<{ orders: typeof orders }>['orders']) => {
      const rows = range(3).map((id) => ({ id, total: id }))
      await forEachId(() => table.insert(key))
      await forEachId(() => table.update(key, change))
      expect(await forEachId(() => table.get(key))).toMatchObject(rows)
      const pages = await forEachId(() => table.find({ where: key }))
      expect(pages.flatMap((page) => page.rows)).toMatchObject(rows)
      expect(await forEachId(() => table.delete(key))).toEqual([true, true, true])
    }
    await exercise(db.orders)
    await db.transaction((tx) => exercise(tx.orders))
  }))

test('a key or index needs columns that the schema allows', () => {
  // @ts-expect-error
  expect(() => defineTable({ schema, key: 'ID' })).toThrow('the key uses the column "ID"')
  const indexes = { byCity: 'address.city' } as const
  // @ts-expect-error
  expect(() => defineTable({ schema, key: 'id', indexes })).toThrow('the index byCity uses')
  expect(() => defineTable({ schema: schema.loose(), key: 'id', indexes })).not.toThrow()
})
