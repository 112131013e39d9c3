import { listOf } from '../lib/schema.js'
import { currentCustomer, startSession } from '../lib/session.js'
import { Orders } from './orders.jsx'

async function logIn(form) {
  'use server'
  await startSession(form.get('name'), form.get('password'))
}

export default async function Page() {
  const customer = await currentCustomer()
  if (customer !== undefined)
    return <Orders seeds={process.env.SHOP_SOCKETS} prefix={listOf(customer)} />
  return (
    <form action={logIn}>
      <input name="name" aria-label="Name" />
      <input name="password" type="password" aria-label="Password" />
      <button type="submit">Log in</button>
    </form>
  )
}
