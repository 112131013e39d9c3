import { setTimeout as wait } from 'node:timers/promises'
import type { Tx } from 'keymesh'
import type { Queue } from 'keymesh/queue'
import { defineTable, type RowOf, type Tables, type TablesTx } from 'keymesh/tables'
import { z } from 'zod'
import { isRetryable } from '../demo-cluster.ts'

/** A write that would make a stock or a balance negative is rejected. */
const amount = z.int().nonnegative()
/** With few shards, many concurrent orders share each log entry. */
const shards = 2
const amounts = defineTable({ schema: z.object({ id: z.int(), amount }), key: 'id', shards })
const receipts = defineTable({
  schema: z.object({ id: z.int(), product: z.int(), customer: z.int(), units: amount }),
  key: 'id',
  shards,
  indexes: { byProduct: 'product' }
})
export const TABLES = { stock: amounts, tills: amounts, accounts: amounts, receipts }

export type Books = Tables<typeof TABLES>
export type Order = RowOf<typeof receipts>
/** With `no stock` and `no money`, the order was declined and nothing was written. */
export type OrderResult = 'placed' | 'no stock' | 'no money'

/** The job that asks the payment service to charge an order. */
export interface Charge {
  readonly order: number
  readonly customer: number
  readonly amount: number
}

export const CHARGES = 'charges'
/** The prefix of the amounts that the payment service has received, by order. */
export const RECEIVED = 'received/'
export const PRODUCTS = 100
export const CUSTOMERS = 200
/** Delay before a retry. An election takes about a second. */
const PAUSE_MS = 100
/** A partition that has no majority for this many attempts is unlikely to recover. */
const ATTEMPTS_MAX = 100

export const priceOf = (product: number): number => 3 + (product % 20)
export const amountOf = ({ units, product }: Order): number => units * priceOf(product)
export const range = (length: number): number[] => Array.from({ length }, (_, i) => i)

/**
 * Stock, tills, the customers' remaining credit and receipts are spread over the partitions. An
 * order updates them and adds the job for its payment, atomically.
 */
export class Shop {
  /** The units of each product and the money of each customer before the first order. */
  readonly initial: { readonly units: number; readonly money: number }
  /** Number of calls retried after a failure or an unknown outcome. */
  retries = 0
  /** Number of transaction callbacks that ran again after a conflict. */
  conflicts = 0
  readonly #db: Books
  readonly #charges: Queue<Charge>

  constructor(db: Books, charges: Queue<Charge>, initial: Shop['initial']) {
    this.#charges = charges
    this.#db = db
    this.initial = initial
  }

  async open(): Promise<void> {
    await this.#transaction((tx) =>
      Promise.all([
        ...range(PRODUCTS).map((id) => tx.stock.upsert({ id, amount: this.initial.units })),
        ...range(PRODUCTS).map((id) => tx.tills.upsert({ id, amount: 0 })),
        ...range(CUSTOMERS).map((id) => tx.accounts.upsert({ id, amount: this.initial.money }))
      ])
    )
  }

  /** A retry after an unknown outcome is safe, because the transaction reads the receipt first. */
  place(order: Order): Promise<OrderResult> {
    const paid = amountOf(order)
    return this.#transaction(async (tx, keys) => {
      const [receipt, stock, till, account] = await Promise.all([
        tx.receipts.get(order),
        tx.stock.get({ id: order.product }),
        tx.tills.get({ id: order.product }),
        tx.accounts.get({ id: order.customer })
      ])
      if (receipt) return 'placed'
      if (!stock || !till || stock.amount < order.units) return 'no stock'
      if (!account || account.amount < paid) return 'no money'
      await tx.stock.update(stock, { amount: stock.amount - order.units })
      await tx.tills.update(till, { amount: till.amount + paid })
      await tx.accounts.update(account, { amount: account.amount - paid })
      await tx.receipts.insert(order)
      this.#charges.add(keys, { order: order.id, customer: order.customer, amount: paid })
      return 'placed'
    })
  }

  /** Whether a product's till matches its stock, in one snapshot. */
  isBalanced(id: number): Promise<boolean> {
    return this.#transaction(async (tx) => {
      const [stock, till] = await Promise.all([tx.stock.get({ id }), tx.tills.get({ id })])
      return !!stock && till?.amount === (this.initial.units - stock.amount) * priceOf(id)
    })
  }

  /** `run` must be idempotent. */
  async #transaction<T>(run: (tx: TablesTx<typeof TABLES>, keys: Tx) => Promise<T>): Promise<T> {
    for (let attempts = 1; ; attempts++) {
      try {
        return await this.#db.transaction((tx, keys) => {
          if (keys.attempt > 1) this.conflicts++
          return run(tx, keys)
        })
      } catch (error) {
        if (attempts >= ATTEMPTS_MAX || !isRetryable(error)) throw error
        this.retries++
        await wait(PAUSE_MS)
      }
    }
  }
}
