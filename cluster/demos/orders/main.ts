import { parseArgs } from 'node:util'
import type { KeyMesh } from 'keymesh'
import { queue } from 'keymesh/queue'
import { openTables } from 'keymesh/tables'
import { UserError } from '../../arguments.ts'
import type { ProcessCluster } from '../../process-cluster.ts'
import { runInSandbox, type Sandbox } from '../../sandbox.ts'
import {
  connectTo,
  killLastNode,
  NODES,
  restartLastNode,
  startDemoCluster
} from '../demo-cluster.ts'
import { formatCount } from '../progress.ts'
import { audit } from './books.ts'
import { type OrderReport, placeOrders } from './order-load.ts'
import { Payments, WORKERS } from './payments.ts'
import {
  CHARGES,
  CUSTOMERS,
  type Order,
  type OrderResult,
  PRODUCTS,
  range,
  Shop,
  TABLES
} from './shop.ts'

// `npm run demo:orders` places orders, each a transaction over four tables and a queue. Other
// processes charge them through a slow and unreliable provider. Meanwhile one of these workers and
// one of three nodes are killed and restarted. An audit then checks stock, payments and receipts.

/** Fractions of the orders that are complete when the last node is killed and restarted. */
const KILL_AT = 0.3
const RESTART_AT = 0.6
/** The fraction at which a payment worker is killed. */
const KILL_WORKER_AT = 0.8
const ORDERS_MAX = 1_000_000

async function main(sandbox: Sandbox): Promise<number> {
  const orders = generateOrders(parseOrderCount())
  const cluster = await startDemoCluster(sandbox)
  const kv = await connectTo(cluster.seeds)
  try {
    const payments = new Payments(sandbox)
    await payments.start(cluster.seeds)
    const shop = new Shop(await openTables(kv, TABLES), queue(kv, CHARGES), initialStateFor(orders))
    await shop.open()
    console.log(`${PRODUCTS} products, ${formatCount(shop.initial.units)} units of each; \
${CUSTOMERS} customers with ${formatCount(shop.initial.money)} each; ${NODES} nodes`)
    const report = await placeOrders(shop, orders, [
      { at: KILL_AT, run: async () => killLastNode(cluster) },
      { at: RESTART_AT, run: () => restartLastNode(cluster) },
      { at: KILL_WORKER_AT, run: async () => payments.replaceWorker() }
    ])
    printReport(shop, report)
    await payments.finish(kv)
    const placed = orders.filter(({ id }) => report.results[id] === 'placed')
    const arePaid = await auditPayments(kv, payments, placed)
    const isBalanced = (await auditThroughEachNode(cluster, shop, report)) && arePaid
    console.log(isBalanced ? '\nthe books balance' : '\nthe books do not balance')
    return isBalanced ? 0 : 1
  } finally {
    await kv.close()
  }
}

function parseOrderCount(): number {
  const { values } = parseArgs({ options: { orders: { type: 'string', default: '10000' } } })
  const orders = Number(values.orders)
  if (/^[1-9]\d{0,6}$/.test(values.orders) && orders <= ORDERS_MAX) return orders
  throw new UserError(`--orders must be an integer from 1 to ${ORDERS_MAX}; got ${values.orders}`)
}

/** The orders are deterministic and spread over all products and customers. */
function generateOrders(orders: number): readonly Order[] {
  return range(orders).map((id) => ({
    id,
    product: (id * 37 + Math.floor(id / PRODUCTS)) % PRODUCTS,
    customer: (id * 91 + Math.floor(id / CUSTOMERS) * 7) % CUSTOMERS,
    units: 1 + (id % 3)
  }))
}

/**
 * An average order buys 2 units at 12.5 each. Stock and money fall slightly short of that, so some
 * orders are declined.
 */
function initialStateFor({ length }: readonly Order[]): Shop['initial'] {
  const units = Math.ceil((length * 2 * 0.97) / PRODUCTS)
  const money = Math.ceil((length * 24.5) / CUSTOMERS)
  return { units, money }
}

function printReport(
  { conflicts, retries }: Shop,
  { results, ms, longestMs, snapshots }: OrderReport
): void {
  const count = (answer: OrderResult): string =>
    formatCount(results.filter((one) => one === answer).length)
  const perSecond = formatCount((results.length / ms) * 1_000)
  console.log(`  ${formatCount(results.length)} orders, ${perSecond} per second, the slowest in \
${formatCount(longestMs)} ms; node ${NODES} killed (SIGKILL) at ${KILL_AT * 100} %, restarted at \
${RESTART_AT * 100} %
  ${count('placed')} placed, ${count('no stock')} without stock, ${count('no money')} without money
  ${formatCount(conflicts)} callbacks ran again after a conflict; ${retries} calls \
were retried by the demo
  ${formatCount(snapshots)} snapshots of stock and till were checked meanwhile`)
}

async function auditPayments(kv: KeyMesh, payments: Payments, placed: readonly Order[]) {
  const { requests, repeats } = payments.provider
  const { totals, discrepancies } = await payments.audit(kv, placed)
  console.log(`  ${WORKERS} payment workers, one killed (SIGKILL) at ${KILL_WORKER_AT * 100} %, \
sent ${formatCount(requests)} requests; ${formatCount(repeats)} repeated a charge`)
  console.log([`  payments: ${totals}`, ...discrepancies].join('\n    '))
  return discrepancies.length === 0
}

/** Audits the books once for each node, with a new client that has only that node as its seed. */
async function auditThroughEachNode(cluster: ProcessCluster, shop: Shop, report: OrderReport) {
  let isBalanced = report.mismatches === 0
  if (!isBalanced) console.log(`  stock and till disagreed in ${report.mismatches} snapshots`)
  for (const node of range(NODES)) {
    const kv = await connectTo(cluster.seeds.slice(node, node + 1))
    const { totals, discrepancies } = await openTables(kv, TABLES)
      .then((db) => audit(db, shop, report.results))
      .finally(() => kv.close())
    console.log([`  through node ${node + 1}: ${totals}`, ...discrepancies].join('\n    '))
    isBalanced &&= discrepancies.length === 0
  }
  return isBalanced
}

await runInSandbox(main)
