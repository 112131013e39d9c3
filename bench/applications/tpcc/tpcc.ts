import type { Application } from '../application.ts'
import { audit } from './audit.ts'
import { initialRows } from './initial-rows.ts'
import type { Sizes } from './schema.ts'
import { Terminal } from './terminal.ts'

const MIX = { 'new-order': 45, payment: 43, 'order-status': 4, delivery: 4, 'stock-level': 4 }

/** A wholesaler's orders, payments and deliveries. It is smaller than the standard prescribes. */
export const TPCC: Application<keyof Sizes, keyof typeof MIX> = {
  sizes: {
    warehouses: { default: 8, about: 'warehouses, of ten districts each' },
    items: { default: 10_000, about: 'items, which every warehouse stocks' },
    customers: { default: 120, about: 'customers of each district' },
    orders: { default: 30, about: 'initial orders of each district' }
  },
  mix: MIX,
  workload(sizes, layout, random) {
    const terminal = new Terminal(sizes, layout, random)
    return {
      initialRows: () => initialRows(sizes, layout, random),
      draw: {
        'new-order': () => terminal.newOrder(),
        payment: () => terminal.payment(),
        'order-status': () => terminal.orderStatus(),
        delivery: () => terminal.delivery(),
        'stock-level': () => terminal.stockLevel()
      },
      audit: (database) => audit(database, sizes, layout)
    }
  }
}
