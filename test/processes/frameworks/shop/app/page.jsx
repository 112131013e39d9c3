import { ordersOf } from '../lib/schema.js'
import { currentCustomer, startSession } from '../lib/session.js'
import { store } from '../lib/store.js'
import { Account } from './account.jsx'

async function logIn(form) {
  'use server'
  await startSession(form.get('name'), form.get('password'))
}

export default async function Page() {
  const customer = await currentCustomer()
  if (customer !== undefined) {
    const { rows } = await store().db.orders.find(ordersOf(customer))
    return <Account seeds={process.env.SHOP_SOCKETS} customer={customer} initialOrders={rows} />
  }
  return (
    <form action={logIn}>
      <input name="name" aria-label="Name" />
      <input name="password" type="password" aria-label="Password" />
      <button type="submit">Log in</button>
    </form>
  )
}
