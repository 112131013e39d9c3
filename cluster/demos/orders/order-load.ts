import { startProgressBar } from '../progress.ts'
import { type Order, type OrderResult, PRODUCTS, range, type Shop } from './shop.ts'

/** Number of orders in flight. */
const CONCURRENCY = 64

/** An action that runs when the fraction `at` (0 to 1) of the orders is complete. */
export interface Incident {
  readonly at: number
  readonly run: () => Promise<void>
}

export interface OrderReport {
  /** Indexed by order id. */
  readonly results: readonly OrderResult[]
  readonly ms: number
  readonly longestMs: number
  /** Number of snapshots of stock and till that were read while orders were placed. */
  readonly snapshots: number
  readonly mismatches: number
}

/** Places all orders and runs each incident when it is due. */
export async function placeOrders(
  shop: Shop,
  orders: readonly Order[],
  incidents: readonly Incident[]
): Promise<OrderReport> {
  const bar = startProgressBar('ordering', orders.length)
  const startedAt = performance.now()
  const results: OrderResult[] = []
  const running: Promise<void>[] = []
  const due = incidents.map(({ at, run }) => ({ from: Math.ceil(orders.length * at), run }))
  const source = orders.values()
  let completed = 0
  let longestMs = 0
  const worker = async (): Promise<void> => {
    for (const order of source) {
      const sent = performance.now()
      results[order.id] = await shop.place(order)
      longestMs = Math.max(longestMs, performance.now() - sent)
      bar.update(++completed)
      for (const { from, run } of due) if (from === completed) running.push(run())
    }
  }
  const all = Promise.all(range(CONCURRENCY).map(worker))
  const [checks] = await Promise.all([checkSnapshots(shop, all), all])
  const ms = performance.now() - startedAt
  await Promise.all(running)
  bar.stop()
  return { results, ms, longestMs, ...checks }
}

/** Compares stock and till of one product after another until `end` settles. */
async function checkSnapshots(
  shop: Shop,
  end: Promise<unknown>
): Promise<Pick<OrderReport, 'snapshots' | 'mismatches'>> {
  let isDone = false
  const stop = (): void => {
    isDone = true
  }
  end.then(stop, stop)
  let snapshots = 0
  let mismatches = 0
  while (!isDone) if (!(await shop.isBalanced(snapshots++ % PRODUCTS))) mismatches++
  return { snapshots, mismatches }
}
