import { setTimeout as wait } from 'node:timers/promises'
import type * as Client from '../src/client/index.ts'

/** The stock and money of the shop before the first order. */
export interface Opening {
  readonly products: number
  /** Per product. */
  readonly pieces: number
  readonly customers: number
  /** Per customer. */
  readonly money: number
}

/** The id names the receipt, which ensures that the order is placed at most once. */
export interface Order {
  readonly id: number
  readonly product: number
  readonly customer: number
  readonly pieces: number
}

export interface Receipt {
  readonly product: number
  readonly pieces: number
  readonly paid: number
}

/** With `no stock` and `no money`, the order was declined and nothing was written. */
export type Placed = 'placed' | 'no stock' | 'no money'

/** A consistent snapshot of one product: the units sold and the money in its till. */
interface Look {
  readonly product: number
  readonly missing: number
  readonly paid: number
}

/** Receipts per read. */
const BATCH_MAX = 500
/** Delay before a retry. An election takes about a second. */
const PAUSE_MS = 100
/** A partition that has no majority for this many attempts is unlikely to recover. */
const TRIES_MAX = 100

export const stockKey = (product: number): string => `stock:${product}`
export const tillKey = (product: number): string => `till:${product}`
export const accountKey = (customer: number): string => `account:${customer}`
const receiptKey = (order: number): string => `order:${order}`

/** Price per unit. */
export const priceOf = (product: number): number => 3 + (product % 20)

/** Stock, tills, accounts and receipts are spread over all partitions and updated atomically. */
export class Shop {
  readonly opening: Opening
  /** Number of calls retried after a failure or an unknown outcome. */
  repeated = 0
  /** Number of transaction callbacks that ran again after a conflict with another order. */
  outrun = 0
  readonly #kv: Client.KeyMesh
  readonly #passes: (error: unknown) => boolean

  constructor(kv: Client.KeyMesh, opening: Opening, passes: (error: unknown) => boolean) {
    this.#kv = kv
    this.opening = opening
    this.#passes = passes
  }

  async open(): Promise<void> {
    const { products, pieces, customers, money } = this.opening
    const shelves = range(products).map((i) => ({ put: stockKey(i), value: pieces }))
    const tills = range(products).map((i) => ({ put: tillKey(i), value: 0 }))
    const accounts = range(customers).map((i) => ({ put: accountKey(i), value: money }))
    await this.#kv.batch([...shelves, ...tills, ...accounts])
  }

  /**
   * Writes stock, payment and receipt in one transaction. A retry after an unknown outcome is safe:
   * the transaction reads the receipt first, so only one attempt can commit.
   */
  place(order: Order): Promise<Placed> {
    return this.#patiently(() => this.#kv.transaction((tx) => this.#sell(tx, order)))
  }

  async look(number: number): Promise<Look> {
    const product = number % this.opening.products
    const keys = [stockKey(product), tillKey(product)]
    const [stock = 0, paid = 0] = await this.#patiently(() => this.#kv.getMany<number>(keys))
    return { product, missing: this.opening.pieces - stock, paid }
  }

  /** Returns the receipt of each order, or undefined for an order that was not placed. */
  async receipts(orders: readonly Order[]): Promise<readonly (Receipt | undefined)[]> {
    const found: (Receipt | undefined)[] = []
    for (let i = 0; i < orders.length; i += BATCH_MAX) {
      const keys = orders.slice(i, i + BATCH_MAX).map(({ id }) => receiptKey(id))
      found.push(...(await this.#patiently(() => this.#kv.getMany<Receipt>(keys))))
    }
    return found
  }

  async #sell(tx: Client.Tx, { id, product, customer, pieces }: Order): Promise<Placed> {
    if (tx.attempt > 1) this.outrun++
    const paid = pieces * priceOf(product)
    const [receipt, stock = 0, money = 0] = await Promise.all([
      tx.get<Receipt>(receiptKey(id)),
      tx.get<number>(stockKey(product)),
      tx.get<number>(accountKey(customer))
    ])
    if (receipt !== undefined) return 'placed'
    if (stock < pieces) return 'no stock'
    if (money < paid) return 'no money'
    tx.put(stockKey(product), stock - pieces)
    tx.put(accountKey(customer), money - paid)
    tx.increment(tillKey(product), paid)
    tx.put(receiptKey(id), { product, pieces, paid } satisfies Receipt)
    return 'placed'
  }

  /** `run` must be idempotent. */
  async #patiently<T>(run: () => Promise<T>): Promise<T> {
    for (let tries = 1; ; tries++) {
      try {
        return await run()
      } catch (error) {
        if (tries >= TRIES_MAX || !this.#passes(error)) throw error
        this.repeated++
        await wait(PAUSE_MS)
      }
    }
  }
}

export function range(length: number): readonly number[] {
  return Array.from({ length }, (_, i) => i)
}
