import { queue } from 'keymesh/queue'
import { defineTable, openTables } from 'keymesh/tables'
import { z } from 'zod'

const orders = defineTable({
  schema: z.object({
    customer: z.string(),
    id: z.string(),
    price: z.number(),
    status: z.enum(['open', 'paid'])
  }),
  key: ['customer', 'id'],
  shardBy: 'customer',
  indexes: { byStatus: ['status'] }
})

export async function openShop(kv) {
  const db = await openTables(kv, { orders })
  return { kv, db, payments: queue(kv, 'payments') }
}

/** The prefix of the keys that a customer's browser may read. */
export const listOf = (customer) => `shop/lists/${customer}/`
