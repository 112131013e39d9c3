import { memberKey } from '../../../lib/schema.js'
import { currentCustomer } from '../../../lib/session.js'
import { store } from '../../../lib/store.js'

async function setMembership(isMember) {
  const customer = await currentCustomer()
  if (customer === undefined) return new Response(null, { status: 401 })
  await store().kv.put(memberKey(customer), isMember)
  return new Response(null, { status: 204 })
}

export const PUT = () => setMembership(true)
export const DELETE = () => setMembership(false)
