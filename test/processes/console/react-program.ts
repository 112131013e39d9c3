import { connect, type KeyMesh } from 'keymesh'
import { useConnection, useKey, useLiveQuery, usePrefix } from 'keymesh/react'
import { defineTable, openTables, packTuple, type Tables, unpackTuple } from 'keymesh/tables'
import { createElement, StrictMode } from 'react'
import { hydrateRoot } from 'react-dom/client'
import { renderToString } from 'react-dom/server'
import { z } from 'zod'

// An application that react.long.test.ts renders in Node.js and hydrates in Chromium.

const TABLES = {
  orders: defineTable({
    schema: z.object({ owner: z.string(), id: z.number() }),
    key: ['owner', 'id']
  })
}

interface Props {
  readonly kv?: KeyMesh
  readonly db?: Tables<typeof TABLES>
  readonly owner: string
}

function Banner({ kv }: Props) {
  const { status, data } = useKey(kv?.namespace('site/'), 'banner', { initial: 'rendered' })
  return createElement('p', null, `${status} ${data}`)
}

/** The keys of the numbers from 1008 to 1010 differ only in a byte that is not UTF-8. */
function Invoices({ kv }: Props) {
  const invoices = kv?.namespace('invoice:')
  const { data } = usePrefix(invoices, packTuple(['ada']))
  const items = [...(data?.keys() ?? [])].map((key) =>
    createElement(Invoice, { key, name: key, invoices })
  )
  return createElement('ul', null, items)
}

function Invoice({ invoices, name }: { invoices: KeyMesh | undefined; name: string }) {
  return createElement('li', null, `${unpackTuple(name)[1]} ${useKey(invoices, name).data}`)
}

function Shop(props: Props) {
  const { kv, db, owner } = props
  const stock = usePrefix(kv, 'stock/')
  const orders = useLiveQuery(db?.orders, { where: { owner } })
  return createElement(
    'div',
    null,
    createElement('p', null, useConnection(kv).status),
    createElement(Invoices, props),
    createElement(Banner, props),
    createElement(Banner, props),
    createElement('p', null, `${stock.status} [${[...(stock.data ?? [])]}]`),
    createElement('p', null, `${orders.status} [${orders.data?.map(({ id }) => id) ?? ''}]`)
  )
}

const application = (props: Props) => createElement(StrictMode, null, createElement(Shop, props))

export const render = (): string => renderToString(application({ owner: 'ada' }))

export async function hydrate(container: Element, seeds: string) {
  const kv = await connect({ seeds, timeout: 30_000 })
  const db = await openTables(kv, TABLES)
  const root = hydrateRoot(container, application({ kv, db, owner: 'ada' }))
  return {
    kv,
    db,
    root,
    packTuple,
    showOwner: (owner: string) => root.render(application({ kv, db, owner })),
    countWatches: (): number => Reflect.get(kv, Symbol.for('keymesh.internals')).watches.size
  }
}
