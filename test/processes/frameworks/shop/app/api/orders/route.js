import { randomUUID } from 'node:crypto'
import { within } from 'keymesh/tables'
import { currentCustomer } from '../../../lib/session.js'
import { store } from '../../../lib/store.js'

const PRICE = 7

export async function POST() {
  const customer = await currentCustomer()
  if (customer === undefined) return new Response(null, { status: 401 })
  const { kv, db, payments } = store()
  const id = randomUUID()
  const order = { customer, id, placedAt: new Date(), price: PRICE, status: 'open' }
  await kv.transaction(async (tx) => {
    await within(tx, db).orders.insert(order)
    payments.add(tx, { customer, id })
  })
  return new Response(id, { status: 201 })
}
