import type { Random } from '../../../src/base/platform/random.ts'
import { idsBelow, type Layout, type Procedure, Rollback, sumOf } from '../application.ts'
import { type Found, getExisting, type Transaction } from '../database.ts'
import {
  type Customer,
  DISTRICTS,
  type DistrictKeys,
  districtKeys,
  type Item,
  itemKey,
  nameCount,
  type Order,
  type OrderLine,
  orderRows,
  type Payment,
  type Sizes,
  type Stock,
  type WarehouseKeys,
  warehouseKeys
} from './schema.ts'

/** The parameter A of TPC-C's function NURand, reduced in line with the default sizes. */
const SKEW = { item: 1_023, customer: 63, name: 15 }
const RECENT_ORDERS = 20

type Wanted = Pick<OrderLine, 'item' | 'supplier' | 'quantity'>

/** Draws the inputs of TPC-C's five transactions, each at a random district. */
export class Terminal {
  readonly #sizes: Sizes
  readonly #random: Random
  readonly #warehouses: readonly WarehouseKeys[]
  readonly #districts: readonly (readonly DistrictKeys[])[]
  #payments = 0

  constructor(sizes: Sizes, layout: Layout, random: Random) {
    this.#sizes = sizes
    this.#random = random
    this.#warehouses = idsBelow(sizes.warehouses).map((id) => warehouseKeys(layout, id))
    this.#districts = this.#warehouses.map((warehouse) =>
      idsBelow(DISTRICTS).map((id) => districtKeys(warehouse, id))
    )
  }

  newOrder(): Procedure {
    const { home, warehouse, district } = this.#drawSite()
    const customer = this.#skewed(SKEW.customer, this.#sizes.customers)
    const wanted = this.#drawLines(home)
    const stockKeys = wanted.map(({ supplier, item }) => this.#warehouse(supplier).stock(item))
    const itemKeys = wanted.map(({ item }) => itemKey(item))
    const invoiceKeys = [warehouse.site, district.site, district.customer(customer)]
    return async (tx) => {
      const keys = [district.nextOrder, ...itemKeys, ...stockKeys, ...invoiceKeys]
      const [id, ...found] = await tx.getMany<[number, ...unknown[]]>(keys)
      if (id === undefined) throw new Error(`a transaction did not find ${district.nextOrder}`)
      const lines = wanted.map((line, i): OrderLine => {
        const [item, stock] = [found[i], found[wanted.length + i]] as Found<[Item, Stock]>
        if (item === undefined || stock === undefined) throw new Rollback('the item is unknown')
        tx.put(stockKeys[i] as string, withdraw(stock, line.quantity))
        return { ...line, amount: line.quantity * item.price, isDelivered: false }
      })
      tx.put(district.nextOrder, id + 1)
      for (const { key, value } of orderRows(district, id, customer, lines)) tx.put(key, value)
      return { orders: 1 }
    }
  }

  payment(): Procedure {
    const { home, warehouse, district } = this.#drawSite()
    const residence = this.#chance(85) ? district : this.#drawSite(this.#remote(home)).district
    const findCustomer = this.#drawCustomer(residence)
    const amount = 100 + this.#random.below(499_901)
    const id = this.#payments++
    return async (tx) => {
      const key = residence.customer(await findCustomer(tx))
      const [customer] = await getExisting<[Customer]>(tx, [key, warehouse.site, district.site])
      tx.put(key, { ...customer, balance: customer.balance - amount, paid: customer.paid + amount })
      tx.put(district.payment(id), { customer: key, amount } satisfies Payment)
      tx.increment(warehouse.yearToDate, amount)
      tx.increment(district.yearToDate, amount)
      return { paid: amount }
    }
  }

  orderStatus(): Procedure {
    const { district } = this.#drawSite()
    const findCustomer = this.#drawCustomer(district)
    return async (tx) => {
      const customer = await findCustomer(tx)
      const [[latest]] = await Promise.all([
        tx.scan<number>({ prefix: district.ordersBy(customer), reverse: true, limit: 1 }),
        getExisting(tx, [district.customer(customer)])
      ])
      if (latest !== undefined) await readOrder(tx, district, latest.value)
      return {}
    }
  }

  delivery(): Procedure {
    const districts = this.#districts[this.#drawSite().home] ?? []
    const carrier = 1 + this.#random.below(10)
    return async (tx) => {
      const delivered = await Promise.all(districts.map((one) => deliverOldest(tx, one, carrier)))
      return { deliveries: delivered.filter(Boolean).length }
    }
  }

  stockLevel(): Procedure {
    const { warehouse, district } = this.#drawSite()
    return async (tx) => {
      const [next] = await getExisting<[number]>(tx, [district.nextOrder])
      const start = district.linesOf(Math.max(0, next - RECENT_ORDERS))
      const lines = await tx.scan<OrderLine>({ prefix: district.lines, start })
      await getExisting(tx, [...new Set(lines.map(({ value }) => warehouse.stock(value.item)))])
      return {}
    }
  }

  #drawSite(home = this.#random.below(this.#sizes.warehouses)) {
    const district = this.#districts[home]?.[this.#random.below(DISTRICTS)] as DistrictKeys
    return { home, warehouse: this.#warehouse(home), district }
  }

  /** Up to 15 different items. One order in a hundred ends with an item that does not exist. */
  #drawLines(home: number): Wanted[] {
    const { items } = this.#sizes
    const draws = idsBelow(5 + this.#random.below(11)).map(() => this.#skewed(SKEW.item, items))
    if (this.#chance(1)) draws[draws.length - 1] = items
    return [...new Set(draws)].map((item) => ({
      item,
      supplier: this.#chance(1) ? this.#remote(home) : home,
      quantity: 1 + this.#random.below(10)
    }))
  }

  /** A customer is chosen by id, or is the middle one of those with a last name. */
  #drawCustomer(district: DistrictKeys): (tx: Transaction) => number | Promise<number> {
    if (this.#chance(40)) {
      const id = this.#skewed(SKEW.customer, this.#sizes.customers)
      return () => id
    }
    const prefix = district.customersNamed(this.#skewed(SKEW.name, nameCount(this.#sizes)))
    return async (tx) => {
      const namesakes = await tx.scan<number>({ prefix })
      const middle = namesakes[Math.ceil(namesakes.length / 2) - 1]
      if (middle === undefined) throw new Error(`a transaction found no key in ${prefix}`)
      return middle.value
    }
  }

  #warehouse(id: number): WarehouseKeys {
    return this.#warehouses[id] as WarehouseKeys
  }

  /** Another warehouse, if there is one. */
  #remote(home: number): number {
    const { warehouses } = this.#sizes
    return warehouses === 1 ? home : (home + 1 + this.#random.below(warehouses - 1)) % warehouses
  }

  #skewed(skew: number, count: number): number {
    return (this.#random.below(skew + 1) | this.#random.below(count)) % count
  }

  #chance(percent: number): boolean {
    return this.#random.below(100) < percent
  }
}

/** A stock that would fall below 10 is refilled by 91. */
function withdraw(stock: Stock, quantity: number): Stock {
  const left = stock.quantity - quantity
  return { ...stock, quantity: left < 10 ? left + 91 : left, sold: stock.sold + quantity }
}

async function readOrder(tx: Transaction, district: DistrictKeys, id: number) {
  const [[order], lines] = await Promise.all([
    getExisting<[Order]>(tx, [district.order(id)]),
    tx.scan<OrderLine>({ prefix: district.linesOf(id) })
  ])
  if (lines.length === order.lineCount) return { order, lines }
  throw new Error(`a transaction found only ${lines.length} lines of ${district.order(id)}`)
}

/** False if the district has no undelivered order. */
async function deliverOldest(
  tx: Transaction,
  district: DistrictKeys,
  carrier: number
): Promise<boolean> {
  const [oldest] = await tx.scan<number>({ prefix: district.newOrders, limit: 1 })
  if (oldest === undefined) return false
  const { order, lines } = await readOrder(tx, district, oldest.value)
  const customerKey = district.customer(order.customer)
  const [customer] = await getExisting<[Customer]>(tx, [customerKey])
  tx.delete(oldest.key)
  tx.put(district.order(oldest.value), { ...order, carrier })
  for (const { key, value } of lines) tx.put(key, { ...value, isDelivered: true })
  const balance = customer.balance + sumOf(lines, ({ value }) => value.amount)
  tx.put(customerKey, { ...customer, balance, deliveries: customer.deliveries + 1 })
  return true
}
