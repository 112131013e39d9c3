import { useLiveQuery } from 'keymesh/react'
import { ordersOf } from '../lib/schema.js'

export function Orders({ title, table, customer, initial }) {
  const { status, data = [], error } = useLiveQuery(table, ordersOf(customer), { initial })
  return (
    <section aria-label={title}>
      <p>{status === 'failed' ? error.code : status}</p>
      <ul>
        {data.map((order) => (
          <li key={order.id}>{`${order.id} ${order.status}`}</li>
        ))}
      </ul>
    </section>
  )
}
