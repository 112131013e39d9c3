import { within } from 'keymesh/tables'
import { listOf } from './lib/schema.js'
import { store } from './lib/store.js'

const { db, payments } = await store()

await payments.work({ concurrency: 4, backoff: 100 }, (job) =>
  job.complete(async (tx) => {
    const { customer, id } = job.value
    const { price } = await within(tx, db).orders.update({ customer, id }, { status: 'paid' })
    tx.increment(`shop/spent/${customer}`, price)
    tx.increment('shop/revenue', price)
    tx.put(listOf(customer) + id, 'paid')
    if (job.attempt === 1) throw new Error('the bank declines every first attempt')
  })
)
