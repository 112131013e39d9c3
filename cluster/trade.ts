import { progress } from './progress.ts'
import { type Order, type Placed, priceOf, range, type Shop } from './shop.ts'

/** Number of orders in flight. */
const LANES = 24

/** An action that runs when the fraction `at` (0 to 1) of the orders is complete. */
export interface Incident {
  readonly at: number
  readonly run: () => Promise<void>
}

export interface Traded {
  /** Indexed by order id. */
  readonly answers: readonly Placed[]
  readonly ms: number
  readonly longestMs: number
  /** Number of snapshots of stock and till that were read while orders were placed. */
  readonly looks: number
  readonly disagreed: number
}

/** Places all orders and runs each incident when it is due. */
export async function trade(
  shop: Shop,
  orders: readonly Order[],
  incidents: readonly Incident[]
): Promise<Traded> {
  const bar = progress('ordering', orders.length)
  const began = performance.now()
  const answers: Placed[] = []
  const running: Promise<void>[] = []
  const due = incidents.map(({ at, run }) => ({ from: Math.ceil(orders.length * at), run }))
  const source = orders.values()
  let through = 0
  let longestMs = 0
  const lane = async (): Promise<void> => {
    for (const order of source) {
      const sent = performance.now()
      answers[order.id] = await shop.place(order)
      longestMs = Math.max(longestMs, performance.now() - sent)
      bar.update(++through)
      for (const { from, run } of due) if (from === through) running.push(run())
    }
  }
  const all = Promise.all(range(LANES).map(lane))
  const [looked] = await Promise.all([watch(shop, all), all])
  const ms = performance.now() - began
  await Promise.all(running)
  bar.stop()
  return { answers, ms, longestMs, ...looked }
}

/** Compares stock and till of one product after another until `end` settles. */
async function watch(
  shop: Shop,
  end: Promise<unknown>
): Promise<Pick<Traded, 'looks' | 'disagreed'>> {
  let isOver = false
  const over = (): void => {
    isOver = true
  }
  end.then(over, over)
  let looks = 0
  let disagreed = 0
  while (!isOver) {
    const { missing, paid, product } = await shop.look(looks++)
    if (paid !== missing * priceOf(product)) disagreed++
  }
  return { looks, disagreed }
}
