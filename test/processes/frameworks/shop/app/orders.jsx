'use client'

import { connect, mirror } from 'keymesh'
import { useEffect, useState } from 'react'

async function request(path, method) {
  const response = await fetch(path, { method })
  if (!response.ok) throw new Error(`${method} ${path} failed with ${response.status}`)
  return await response.text()
}

async function follow({ seeds, prefix, signal }, show) {
  await using kv = await connect({
    seeds: seeds.split(','),
    token: () => request('/api/token', 'POST')
  })
  const list = await mirror(kv, { prefix, signal })
  const changes = list.changes()
  show([...list])
  for await (const _ of changes) show([...list])
}

export function Orders({ seeds, prefix }) {
  const [orders, setOrders] = useState()
  useEffect(() => {
    const stop = new AbortController()
    const { signal } = stop
    follow({ seeds, prefix, signal }, setOrders).catch(
      (error) => signal.aborted || reportError(error)
    )
    return () => stop.abort()
  }, [seeds, prefix])
  if (orders === undefined) return <p>Connecting</p>
  return (
    <main>
      <button type="button" onClick={() => request('/api/orders', 'POST')}>
        Buy
      </button>
      <ul>
        {orders.map(([key, status]) => (
          <li key={key}>{status}</li>
        ))}
      </ul>
    </main>
  )
}
