import { connect } from 'keymesh'
import { queue } from 'keymesh/queue'
import { openTables } from 'keymesh/tables'
import { orders } from './schema.js'

let opened

async function openShop(kv) {
  return { kv, db: await openTables(kv, { orders }), payments: queue(kv, 'payments') }
}

/** Next.js bundles this module and the package several times. All bundles share one client. */
export function store() {
  const { SHOP_SEEDS, SHOP_TOKEN } = process.env
  globalThis.client ??= connect({
    seeds: SHOP_SEEDS.split(','),
    token: SHOP_TOKEN,
    timeout: 60_000
  })
  opened ??= globalThis.client.then(openShop)
  return opened
}
