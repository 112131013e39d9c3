import { createClient } from 'keymesh'
import { queue } from 'keymesh/queue'
import { bindTables } from 'keymesh/tables'
import { orders } from './schema.js'

let shop

/** Next.js bundles this module and the package several times. All bundles share one client. */
export function store() {
  const { SHOP_SEEDS, SHOP_TOKEN } = process.env
  globalThis.client ??= createClient({
    seeds: SHOP_SEEDS.split(','),
    token: SHOP_TOKEN,
    timeout: 60_000
  })
  const kv = globalThis.client
  shop ??= { kv, db: bindTables(kv, { orders }), payments: queue(kv, 'payments') }
  return shop
}
