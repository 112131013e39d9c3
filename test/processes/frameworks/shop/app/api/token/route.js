import { issueToken } from 'keymesh/tokens'
import { CLUB, memberKey, NEWS, spentKey } from '../../../lib/schema.js'
import { currentCustomer } from '../../../lib/session.js'
import { store } from '../../../lib/store.js'

export async function POST() {
  const subject = await currentCustomer()
  if (subject === undefined) return new Response(null, { status: 401 })
  const { kv, db } = store()
  const [{ tokenMs }, isMember] = await kv.getMany([`shop/accounts/${subject}`, memberKey(subject)])
  const read = [NEWS, spentKey(subject), ...(await db.orders.grant({ customer: subject }))]
  if (isMember) read.push(...(await db.orders.grant({ customer: CLUB })))
  return new Response(await issueToken(process.env.SHOP_TOKEN, { subject, read, ttl: tokenMs }))
}
