import { defineTable } from 'keymesh/tables'
import { z } from 'zod'

export const orders = defineTable({
  schema: z.object({
    customer: z.string(),
    id: z.string(),
    placedAt: z.date(),
    price: z.number(),
    status: z.enum(['open', 'paid'])
  }),
  key: ['customer', 'id'],
  shardBy: 'customer',
  // The rows of all customers are adjacent, so only the grants separate them.
  shards: 1,
  indexes: { byStatus: ['status'], byTime: ['customer', 'placedAt'] }
})

/** A customer whose orders its members may see. */
export const CLUB = 'club'
export const NEWS = 'shop/news/'

export const ordersOf = (customer) => ({ where: { customer }, orderBy: 'placedAt' })
export const spentKey = (customer) => `shop/customers/${customer}/spent`
export const memberKey = (customer) => `shop/members/${customer}`
