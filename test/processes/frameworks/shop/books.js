// Prints the books of the customers whose names are the arguments.

import { spentKey } from './lib/schema.js'
import { store } from './lib/store.js'

const { kv, db, payments } = store()
const countOf = async (status) => (await db.orders.find({ where: { status } })).rows.length
const books = {
  spent: await kv.getMany(process.argv.slice(2).map(spentKey)),
  orders: { open: await countOf('open'), paid: await countOf('paid') },
  jobs: await payments.counts()
}
console.log(JSON.stringify(books))
await kv.close()
