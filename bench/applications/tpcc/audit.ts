import { type Audit, idsBelow, type Layout, sumOf } from '../application.ts'
import type { Database, Row } from '../database.ts'
import { Sums } from '../sums.ts'
import {
  type Customer,
  DISTRICTS,
  type DistrictKeys,
  districtKeys,
  type Order,
  type OrderLine,
  type Payment,
  type Sizes,
  type Stock,
  warehouseKeys
} from './schema.ts'

// Checks TPC-C's twelve consistency conditions, by their numbers, and also the stocks and the index
// of orders. Condition 11 holds only before the first delivery, so it counts deliveries here.

export function audit(database: Database, sizes: Sizes, layout: Layout): Promise<Audit> {
  return new Auditor(database, sizes, layout).run()
}

/** Has the orders of only one district in memory at a time. */
class Auditor {
  readonly #database: Database
  readonly #sizes: Sizes
  readonly #layout: Layout
  readonly #faults: string[] = []
  readonly #totals = { orders: 0, deliveries: 0, paid: 0 }
  readonly #customers: Row<Customer>[] = []
  /** By the key of a customer: the sum of its payments, and of its delivered lines. */
  readonly #paid = new Sums()
  readonly #owed = new Sums()
  /** By the key of a stock: the quantity in orders other than the initial ones. */
  readonly #ordered = new Sums()

  constructor(database: Database, sizes: Sizes, layout: Layout) {
    this.#database = database
    this.#sizes = sizes
    this.#layout = layout
  }

  async run(): Promise<Audit> {
    const warehouses = idsBelow(this.#sizes.warehouses).map((id) => warehouseKeys(this.#layout, id))
    for (const warehouse of warehouses) {
      const takings: Takings[] = []
      for (const id of idsBelow(DISTRICTS))
        takings.push(await this.#checkDistrict(districtKeys(warehouse, id)))
      const key = warehouse.yearToDate
      const [stored] = await this.#database.transaction((tx) => tx.getMany<[number]>([key]))
      this.#expect(stored === sumOf(takings, ({ yearToDate }) => yearToDate), 'condition 1', key)
      this.#expect(stored === sumOf(takings, ({ payments }) => payments), 'condition 8', key)
    }
    // Customers pay at other warehouses, and orders take their stock, so these checks come last.
    for (const { key, value } of this.#customers) {
      const owed = this.#owed.of(key)
      this.#expect(value.balance === owed - this.#paid.of(key), 'condition 10', key)
      this.#expect(value.balance + value.paid === owed, 'condition 12', key)
    }
    for (const { stocks } of warehouses) {
      for (const { key, value } of await this.#database.readAll<Stock>(stocks))
        this.#expect(value.sold === this.#ordered.of(key), 'the sold quantity', key)
    }
    return { faults: this.#faults, totals: this.#totals }
  }

  async #checkDistrict(district: DistrictKeys): Promise<Takings> {
    const rows = await this.#database.readAll(district.prefix)
    const tables = tablesOf(district, rows)
    const { byKey, orders, newOrders, lines, customers, payments } = tables
    const expect = (holds: boolean, condition: number): void =>
      this.#expect(holds, `condition ${condition}`, district.prefix)

    const last = Number(byKey.get(district.nextOrder)) - 1
    const [firstNew = last + 1, lastNew = last] = [newOrders[0]?.value, newOrders.at(-1)?.value]
    expect(orders.at(-1)?.key === district.order(last) && lastNew === last, 2)
    expect(lastNew - firstNew + 1 === newOrders.length, 3)
    expect(sumOf(orders, ({ value }) => value.lineCount) === lines.length, 4)
    const deliveries = sumOf(customers, ({ value }) => value.deliveries)
    expect(orders.length - newOrders.length === deliveries, 11)
    const takings = {
      yearToDate: Number(byKey.get(district.yearToDate)),
      payments: sumOf(payments, ({ value }) => value.amount)
    }
    expect(takings.yearToDate === takings.payments, 9)
    this.#checkOrders(district, tables)

    for (const { value } of payments) this.#paid.add(value.customer, value.amount)
    for (const customer of customers) this.#customers.push(customer)
    this.#totals.orders += orders.length - this.#sizes.orders
    this.#totals.deliveries += deliveries
    this.#totals.paid += takings.payments
    return takings
  }

  #checkOrders(district: DistrictKeys, { byKey, orders, lines }: Tables): void {
    const linesByOrder = Map.groupBy(lines, ({ key }) => key.slice(0, key.lastIndexOf('/') + 1))
    for (const { key, value: order } of orders) {
      const id = Number(key.slice(district.orders.length))
      const own = linesByOrder.get(district.linesOf(id)) ?? []
      const isDelivered = order.carrier !== null
      this.#expect(isDelivered !== byKey.has(district.newOrder(id)), 'condition 5', key)
      this.#expect(order.lineCount === own.length, 'condition 6', key)
      this.#expect(byKey.has(district.orderBy(order.customer, id)), 'the index of orders', key)
      for (const { key, value: line } of own) {
        this.#expect(line.isDelivered === isDelivered, 'condition 7', key)
        if (line.isDelivered) this.#owed.add(district.customer(order.customer), line.amount)
        if (id < this.#sizes.orders) continue
        const stock = warehouseKeys(this.#layout, line.supplier).stock(line.item)
        this.#ordered.add(stock, line.quantity)
      }
    }
  }

  #expect(holds: boolean, what: string, where: string): void {
    if (!holds) this.#faults.push(`${what} fails at ${where}`)
  }
}

/** What a district has received, by its own total and by its history. */
interface Takings {
  readonly yearToDate: number
  readonly payments: number
}

type Tables = ReturnType<typeof tablesOf>

function tablesOf(district: DistrictKeys, rows: readonly Row[]) {
  const table = <Value>(prefix: string) =>
    rows.filter(({ key }) => key.startsWith(prefix)) as Row<Value>[]
  return {
    byKey: new Map(rows.map(({ key, value }) => [key, value])),
    orders: table<Order>(district.orders),
    newOrders: table<number>(district.newOrders),
    lines: table<OrderLine>(district.lines),
    customers: table<Customer>(district.customers),
    payments: table<Payment>(district.payments)
  }
}
