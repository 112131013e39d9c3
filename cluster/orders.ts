import { parseArgs } from 'node:util'
import { UserError } from './arguments.ts'
import { findDiscrepancies, readBooks, sum } from './books.ts'
import { DemoCluster, isRetryable, NODES } from './demo-cluster.ts'
import { type Incident, type OrderReport, placeOrders } from './order-load.ts'
import { formatCount } from './progress.ts'
import { runInSandbox, type Sandbox } from './sandbox.ts'
import { type InitialState, type Order, type OrderResult, range, Shop } from './shop.ts'

// `npm run demo:orders` places orders, each a transaction across partitions, while one of three
// nodes is killed and restarted. An audit then checks stock, payments and receipts.

/** Fractions of the orders that are complete when the last node is killed and restarted. */
const KILL_AT = 0.3
const RESTART_AT = 0.6
const PRODUCTS = 100
const CUSTOMERS = 200
const ORDERS_MAX = 1_000_000

async function main(sandbox: Sandbox): Promise<number> {
  const orders = generateOrders(parseOrderCount())
  const cluster = await new DemoCluster(sandbox).start()
  const kv = await cluster.connect()
  try {
    const shop = new Shop(kv, initialStateFor(orders), isRetryable)
    const discrepancies = await runOrders(shop, orders, cluster.urls, [
      { at: KILL_AT, run: async () => cluster.killLastNode() },
      { at: RESTART_AT, run: () => cluster.restartLastNode() }
    ])
    for (const discrepancy of discrepancies) console.log(`  ${discrepancy}`)
    console.log(discrepancies.length === 0 ? '\nthe books balance' : '\nthe books do not balance')
    return discrepancies.length === 0 ? 0 : 1
  } finally {
    await kv.close()
  }
}

/** Returns the discrepancies that the audit finds. `urls` is read after the last order. */
async function runOrders(
  shop: Shop,
  orders: readonly Order[],
  urls: readonly string[],
  incidents: readonly Incident[]
): Promise<readonly string[]> {
  await shop.open()
  const { units, money } = shop.initial
  console.log(
    `${PRODUCTS} products, ${formatCount(units)} units of each; ${CUSTOMERS} customers with ` +
      `${formatCount(money)} each; ${NODES} nodes`
  )
  const report = await placeOrders(shop, orders, incidents)
  printReport(shop, report)
  return await audit(shop, urls, orders, report)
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
function initialStateFor({ length }: readonly Order[]): InitialState {
  const units = Math.ceil((length * 2 * 0.97) / PRODUCTS)
  const money = Math.ceil((length * 24.5) / CUSTOMERS)
  return { products: PRODUCTS, units, customers: CUSTOMERS, money }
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

/**
 * Compares the results of the orders, the stored receipts, and the books as each node reads them.
 */
async function audit(
  shop: Shop,
  urls: readonly string[],
  orders: readonly Order[],
  { results, mismatches }: OrderReport
): Promise<readonly string[]> {
  const discrepancies =
    mismatches === 0 ? [] : [`stock and till disagreed in ${mismatches} snapshots`]
  const storedReceipts = await shop.receipts(orders)
  for (const [id, receipt] of storedReceipts.entries()) {
    const result = results[id]
    if ((receipt !== undefined) === (result === 'placed')) continue
    discrepancies.push(`order ${id} returned "${result}" but has ${receipt ? 'a' : 'no'} receipt`)
  }
  const receipts = storedReceipts.filter((one) => one !== undefined)
  const sold = formatCount(sum(receipts.map(({ units }) => units)))
  for (const [i, url] of urls.entries()) {
    const books = await readBooks(url, shop.initial)
    const [stock, tills, accounts] = [books.stock, books.tills, books.accounts]
      .map(sum)
      .map(formatCount)
    console.log(
      `  through node ${i + 1}: ${stock} units left + ${sold} sold; ${tills} in the tills + ` +
        `${accounts} with customers`
    )
    for (const discrepancy of findDiscrepancies(books, shop.initial, receipts)) {
      discrepancies.push(`through node ${i + 1}: ${discrepancy}`)
    }
  }
  return discrepancies
}

await runInSandbox(main)
