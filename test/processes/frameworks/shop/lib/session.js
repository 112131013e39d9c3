import { randomUUID, scryptSync, timingSafeEqual } from 'node:crypto'
import { cookies } from 'next/headers'
import { store } from './store.js'

const SESSION_MS = 3_600_000

/** Does nothing if the password is wrong. */
export async function startSession(customer, password) {
  const { kv } = store()
  const account = await kv.get(`shop/accounts/${customer}`)
  if (account === undefined) return
  const hash = Buffer.from(account.hash, 'hex')
  if (!timingSafeEqual(scryptSync(password, account.salt, hash.length), hash)) return
  const session = randomUUID()
  await kv.put(`shop/sessions/${session}`, customer, { ttl: SESSION_MS })
  const jar = await cookies()
  jar.set('session', session, { httpOnly: true, sameSite: 'strict' })
}

export async function currentCustomer() {
  const session = (await cookies()).get('session')
  return session && store().kv.get(`shop/sessions/${session.value}`)
}

export async function endSession() {
  const session = (await cookies()).get('session')
  if (session) await store().kv.delete(`shop/sessions/${session.value}`)
}
