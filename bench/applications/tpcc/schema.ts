import type { Layout } from '../application.ts'
import type { Row } from '../database.ts'

// The tables of TPC-C as keys. Ids count from 0, and amounts are whole cents. The columns that
// transactions only add to, and a district's next order id, have keys of their own.

export const DISTRICTS = 10
const CUSTOMERS_PER_NAME = 3

export type Sizes = Readonly<Record<'warehouses' | 'items' | 'customers' | 'orders', number>>

/** The number of different last names in a district. */
export const nameCount = ({ customers }: Sizes): number => Math.ceil(customers / CUSTOMERS_PER_NAME)

/** The columns of a warehouse or a district that never change. */
export interface Site {
  readonly name: string
  readonly taxPercent: number
}

export interface Item {
  readonly price: number
  readonly data: string
}

export interface Stock {
  readonly quantity: number
  readonly sold: number
  readonly data: string
}

export interface Customer {
  readonly balance: number
  readonly paid: number
  readonly deliveries: number
  readonly data: string
}

export interface Order {
  readonly customer: number
  readonly lineCount: number
  /** Null until the order is delivered. */
  readonly carrier: number | null
}

export interface OrderLine {
  readonly item: number
  /** The warehouse whose stock was taken. */
  readonly supplier: number
  readonly quantity: number
  readonly amount: number
  readonly isDelivered: boolean
}

/** A row of the table HISTORY. */
export interface Payment {
  /** The key of the customer, who may belong to another warehouse. */
  readonly customer: string
  readonly amount: number
}

export const itemKey = (item: number): string => `item/${item}`

export type WarehouseKeys = ReturnType<typeof warehouseKeys>
export type DistrictKeys = ReturnType<typeof districtKeys>

export function warehouseKeys(layout: Layout, warehouse: number) {
  const prefix = `w/${layout(warehouse)}/`
  return {
    prefix,
    site: `${prefix}site`,
    yearToDate: `${prefix}ytd`,
    stocks: `${prefix}stock/`,
    stock: (item: number) => `${prefix}stock/${item}`
  }
}

export function districtKeys(warehouse: WarehouseKeys, district: number) {
  const prefix = `${warehouse.prefix}d${district}/`
  return {
    prefix,
    site: `${prefix}site`,
    yearToDate: `${prefix}ytd`,
    nextOrder: `${prefix}next`,
    payment: (id: number) => `${prefix}history/${id}`,
    payments: `${prefix}history/`,
    customer: (id: number) => `${prefix}customer/${id}`,
    customers: `${prefix}customer/`,
    /** An index, whose values are the ids of customers. */
    customersNamed: (name: number) => `${prefix}name/${name}/`,
    order: (id: number) => `${prefix}order/${sortable(id)}`,
    orders: `${prefix}order/`,
    /** The table NEW-ORDER, whose values are the ids of the undelivered orders. */
    newOrder: (id: number) => `${prefix}new/${sortable(id)}`,
    newOrders: `${prefix}new/`,
    /** An index, whose values are the ids of orders. */
    orderBy: (customer: number, id: number) => `${prefix}by-customer/${customer}/${sortable(id)}`,
    ordersBy: (customer: number) => `${prefix}by-customer/${customer}/`,
    linesOf: (order: number) => `${prefix}line/${sortable(order)}/`,
    lines: `${prefix}line/`
  }
}

/** All rows of an order that has just been placed. */
export function orderRows(
  district: DistrictKeys,
  id: number,
  customer: number,
  lines: readonly OrderLine[]
): Row[] {
  const order: Order = { customer, lineCount: lines.length, carrier: null }
  return [
    { key: district.order(id), value: order },
    { key: district.newOrder(id), value: id },
    { key: district.orderBy(customer, id), value: id },
    ...lines.map((value, number) => ({ key: district.linesOf(id) + sortable(number, 2), value }))
  ]
}

const sortable = (id: number, digits = 8): string => String(id).padStart(digits, '0')
