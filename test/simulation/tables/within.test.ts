import { expect, test } from 'vitest'
import { z } from 'zod'
import { queue } from '../../../src/layers/queue/index.ts'
import { defineTable, openTables, within } from '../../../src/layers/tables/index.ts'
import { simulate } from '../../../src/testing/index.ts'

const SMALL = { seed: 1, nodes: 1, partitions: 2 } as const
const schema = z.object({ id: z.number(), paid: z.number() })
const orders = defineTable({ schema, key: 'id', shards: 1 })
const indexed = defineTable({ schema, key: 'id', shards: 1, indexes: { byPaid: 'paid' } })

test('keys, rows and jobs commit together, also after a new index', async () => {
  await simulate(SMALL, async ({ clients: [kv, other] }) => {
    const db = await openTables(kv.namespace('shop/'), { orders })
    const payments = queue<number>(kv, 'payments')
    const place = () =>
      kv.transaction(async (tx) => {
        payments.add(tx, 7)
        await within(tx, db).orders.insert({ id: 7, paid: 0 })
      })
    await place()
    await expect(place()).rejects.toThrow('already has the row')
    const newer = await openTables(other.namespace('shop/'), { orders: indexed })
    const stop = new AbortController()
    await payments.work({ backoff: 0, signal: stop.signal }, async (job) => {
      await job.complete(async (tx) => {
        const pay = () =>
          within(tx, db).orders.update({ id: 7 }, (row) => ({ ...row, paid: row.paid + 1 }))
        const paid = Promise.all([pay(), pay()])
        tx.increment('attempt', job.attempt)
        // The second attempt does not await its writes.
        if (job.attempt > 1) return
        await paid
        throw new Error('declined')
      })
      stop.abort()
    })
    expect((await newer.orders.find({ where: { paid: 2 } })).rows).toEqual([{ id: 7, paid: 2 }])
    expect([await kv.get('attempt'), (await payments.counts()).pending]).toEqual([2, 0])
  })
})

test('a failed condition and wrong arguments reach the caller', async () => {
  await simulate(SMALL, async ({ clients: [kv] }) => {
    const db = await openTables(kv, { orders })
    expect(() => within(kv as never, db)).toThrow('kv.transaction')
    const refused = kv.transaction(async (tx) => {
      expect(() => within(tx, db.orders as never)).toThrow('openTables')
      tx.check({ key: 'open', exists: true })
      await within(tx, db).orders.insert({ id: 1, paid: 0 })
    })
    await expect(refused).rejects.toMatchObject({ code: 'conflict' })
    expect(await db.orders.count()).toBe(0)
  })
})

test('the commit waits for a write whose validator takes time', async () => {
  await simulate(SMALL, async ({ clients: [kv], sleep }) => {
    const slow = schema.refine(() => sleep(50).then(() => true))
    const db = await openTables(kv, { orders: defineTable({ schema: slow, key: 'id' }) })
    await db.transaction((tx) => Promise.resolve(void tx.orders.insert({ id: 1, paid: 0 })))
    expect(await db.orders.count()).toBe(1)
  })
})
