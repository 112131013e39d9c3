import { issueToken } from 'keymesh/tokens'
import { listOf } from '../../../lib/schema.js'
import { currentCustomer } from '../../../lib/session.js'

/** Short, so that the test outlasts a token. */
const TOKEN_MS = 10_000

export async function POST() {
  const subject = await currentCustomer()
  if (subject === undefined) return new Response(null, { status: 401 })
  const options = { subject, read: [listOf(subject)], ttl: TOKEN_MS }
  return new Response(await issueToken(process.env.SHOP_TOKEN, options))
}
