'use client'

import { createClient, refreshToken } from 'keymesh'
import { useConnection, useKey, usePrefix } from 'keymesh/react'
import { bindTables } from 'keymesh/tables'
import { CLUB, NEWS, orders, spentKey } from '../lib/schema.js'
import { Orders } from './orders.jsx'

let store

/** Returns null if nobody is logged in. */
async function request(method, path) {
  const response = await fetch(path, { method })
  if (response.status === 401) return null
  if (!response.ok) throw new Error(`${method} ${path} failed with ${response.status}`)
  return await response.text()
}

function open(seeds) {
  const kv = createClient({
    seeds: seeds.split(','),
    token: () => request('POST', '/api/token'),
    timeout: 60_000
  })
  return { kv, db: bindTables(kv, { orders }, { lazy: true }) }
}

export function Account({ seeds, customer, initialOrders }) {
  store ??= open(seeds)
  const { kv, db } = store
  const connection = useConnection(kv)
  const spent = useKey(kv, spentKey(customer))
  const { data: news = new Map() } = usePrefix(kv, NEWS)

  async function changeRights(method, path) {
    await request(method, path)
    await refreshToken(kv)
  }

  return (
    <main>
      <fieldset disabled={connection.status === 'connecting'}>
        <button type="button" onClick={() => request('POST', '/api/orders')}>
          Buy
        </button>
        <button type="button" onClick={() => changeRights('PUT', '/api/membership')}>
          Join the club
        </button>
        <button type="button" onClick={() => changeRights('DELETE', '/api/membership')}>
          Leave the club
        </button>
        <button type="button" onClick={() => changeRights('DELETE', '/api/session')}>
          Log out
        </button>
      </fieldset>
      <section aria-label="Connection">{connection.status}</section>
      <section aria-label="News">{[...news.values()].join(', ')}</section>
      <section aria-label="Spent">{spent.data}</section>
      <Orders title="Orders" table={db.orders} customer={customer} initial={initialOrders} />
      <Orders title="Club" table={db.orders} customer={CLUB} />
    </main>
  )
}
