import { within } from 'keymesh/tables'
import { spentKey } from './lib/schema.js'
import { store } from './lib/store.js'

const { db, payments } = store()

await payments.work({ concurrency: 4, backoff: 100 }, (job) =>
  job.complete(async (tx) => {
    const { customer, id } = job.value
    const { price } = await within(tx, db).orders.update({ customer, id }, { status: 'paid' })
    tx.increment(spentKey(customer), price)
    tx.increment('shop/revenue', price)
    if (job.attempt === 1) throw new Error('the bank declines every first attempt')
  })
)
