import type { Random } from '../../../src/base/platform/random.ts'
import { filler, idsBelow, type Layout } from '../application.ts'
import type { Row } from '../database.ts'
import {
  type Customer,
  DISTRICTS,
  type DistrictKeys,
  districtKeys,
  type Item,
  itemKey,
  nameCount,
  type OrderLine,
  orderRows,
  type Site,
  type Sizes,
  type Stock,
  warehouseKeys
} from './schema.ts'

const LINES_PER_ORDER = 10
const SITE: Site = { name: filler(10), taxPercent: 7 }
const CUSTOMER: Customer = { balance: 0, paid: 0, deliveries: 0, data: filler(300) }

export function* initialRows(sizes: Sizes, layout: Layout, random: Random): Generator<Row> {
  for (const id of idsBelow(sizes.items)) {
    const item: Item = { price: 100 + random.below(9_901), data: filler(60) }
    yield { key: itemKey(id), value: item }
  }
  for (const id of idsBelow(sizes.warehouses)) {
    const warehouse = warehouseKeys(layout, id)
    yield { key: warehouse.site, value: SITE }
    yield { key: warehouse.yearToDate, value: 0 }
    for (const item of idsBelow(sizes.items)) {
      const stock: Stock = { quantity: 10 + random.below(91), sold: 0, data: filler(120) }
      yield { key: warehouse.stock(item), value: stock }
    }
    const drawLine = (): OrderLine => {
      const [item, amount] = [random.below(sizes.items), 1 + random.below(999_999)]
      return { item, supplier: id, quantity: 5, amount, isDelivered: false }
    }
    for (const district of idsBelow(DISTRICTS))
      yield* districtRows(districtKeys(warehouse, district), sizes, drawLine)
  }
}

function* districtRows(
  district: DistrictKeys,
  sizes: Sizes,
  drawLine: () => OrderLine
): Generator<Row> {
  yield { key: district.site, value: SITE }
  yield { key: district.yearToDate, value: 0 }
  yield { key: district.nextOrder, value: sizes.orders }
  for (const id of idsBelow(sizes.customers)) {
    yield { key: district.customer(id), value: CUSTOMER }
    yield { key: district.customersNamed(id % nameCount(sizes)) + id, value: id }
  }
  for (const id of idsBelow(sizes.orders))
    yield* orderRows(district, id, id % sizes.customers, idsBelow(LINES_PER_ORDER).map(drawLine))
}
