import { setTimeout as wait } from 'node:timers/promises'
import type * as Client from '../src/client/index.ts'

/** The stock and money of the shop before the first order. */
export interface InitialState {
  readonly products: number
  /** Per product. */
  readonly units: number
  readonly customers: number
  /** Per customer. */
  readonly money: number
}

/** The id names the receipt, which ensures that the order is placed at most once. */
export interface Order {
  readonly id: number
  readonly product: number
  readonly customer: number
  readonly units: number
}

export interface Receipt {
  readonly product: number
  readonly units: number
  readonly paid: number
}

/** With `no stock` and `no money`, the order was declined and nothing was written. */
export type OrderResult = 'placed' | 'no stock' | 'no money'

/** A consistent snapshot of one product: the units sold and the money in its till. */
interface ProductSnapshot {
  readonly product: number
  readonly sold: number
  readonly paid: number
}

/** Receipts per read. */
const BATCH_MAX = 500
/** Delay before a retry. An election takes about a second. */
const PAUSE_MS = 100
/** A partition that has no majority for this many attempts is unlikely to recover. */
const ATTEMPTS_MAX = 100

export const stockKey = (product: number): string => `stock:${product}`
export const tillKey = (product: number): string => `till:${product}`
export const accountKey = (customer: number): string => `account:${customer}`
const receiptKey = (order: number): string => `order:${order}`

/** Price per unit. */
export const priceOf = (product: number): number => 3 + (product % 20)

/** Stock, tills, accounts and receipts are spread over all partitions and updated atomically. */
export class Shop {
  readonly initial: InitialState
  /** Number of calls retried after a failure or an unknown outcome. */
  retries = 0
  /** Number of transaction callbacks that ran again after a conflict with another order. */
  conflicts = 0
  readonly #kv: Client.KeyMesh
  readonly #isRetryable: (error: unknown) => boolean

  constructor(kv: Client.KeyMesh, initial: InitialState, isRetryable: (error: unknown) => boolean) {
    this.#kv = kv
    this.initial = initial
    this.#isRetryable = isRetryable
  }

  async open(): Promise<void> {
    const { products, units, customers, money } = this.initial
    const shelves = range(products).map((i) => ({ put: stockKey(i), value: units }))
    const tills = range(products).map((i) => ({ put: tillKey(i), value: 0 }))
    const accounts = range(customers).map((i) => ({ put: accountKey(i), value: money }))
    await this.#kv.batch([...shelves, ...tills, ...accounts])
  }

  /**
   * Writes stock, payment and receipt in one transaction. A retry after an unknown outcome is safe:
   * the transaction reads the receipt first, so only one attempt can commit.
   */
  place(order: Order): Promise<OrderResult> {
    return this.#withRetries(() => this.#kv.transaction((tx) => this.#sell(tx, order)))
  }

  async readProduct(number: number): Promise<ProductSnapshot> {
    const product = number % this.initial.products
    const keys = [stockKey(product), tillKey(product)]
    const [stock = 0, paid = 0] = await this.#withRetries(() => this.#kv.getMany<number>(keys))
    return { product, sold: this.initial.units - stock, paid }
  }

  /** Returns the receipt of each order, or undefined for an order that was not placed. */
  async receipts(orders: readonly Order[]): Promise<readonly (Receipt | undefined)[]> {
    const found: (Receipt | undefined)[] = []
    for (let i = 0; i < orders.length; i += BATCH_MAX) {
      const keys = orders.slice(i, i + BATCH_MAX).map(({ id }) => receiptKey(id))
      found.push(...(await this.#withRetries(() => this.#kv.getMany<Receipt>(keys))))
    }
    return found
  }

  async #sell(tx: Client.Tx, { id, product, customer, units }: Order): Promise<OrderResult> {
    if (tx.attempt > 1) this.conflicts++
    const paid = units * priceOf(product)
    const [receipt, stock = 0, money = 0] = await Promise.all([
      tx.get<Receipt>(receiptKey(id)),
      tx.get<number>(stockKey(product)),
      tx.get<number>(accountKey(customer))
    ])
    if (receipt !== undefined) return 'placed'
    if (stock < units) return 'no stock'
    if (money < paid) return 'no money'
    tx.put(stockKey(product), stock - units)
    tx.put(accountKey(customer), money - paid)
    tx.increment(tillKey(product), paid)
    tx.put(receiptKey(id), { product, units, paid } satisfies Receipt)
    return 'placed'
  }

  /** `run` must be idempotent. */
  async #withRetries<T>(run: () => Promise<T>): Promise<T> {
    for (let attempts = 1; ; attempts++) {
      try {
        return await run()
      } catch (error) {
        if (attempts >= ATTEMPTS_MAX || !this.#isRetryable(error)) throw error
        this.retries++
        await wait(PAUSE_MS)
      }
    }
  }
}

export function range(length: number): readonly number[] {
  return Array.from({ length }, (_, i) => i)
}
