import { formatCount } from '../progress.ts'
import {
  type Books,
  CUSTOMERS,
  type OrderResult,
  PRODUCTS,
  priceOf,
  range,
  type Shop
} from './shop.ts'

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)

/** Compares the results of the orders with the receipts, and those with stock and money. */
export async function audit(db: Books, { initial }: Shop, results: readonly OrderResult[]) {
  const read = async (table: Books['stock']) => (await table.find()).rows.map((row) => row.amount)
  const [stock = [], tills = [], accounts = []] = await Promise.all(
    [db.stock, db.tills, db.accounts].map(read)
  )
  const discrepancies: string[] = []
  const placed = new Set(range(results.length).filter((id) => results[id] === 'placed'))
  const sales: number[] = []
  for (const product of range(PRODUCTS)) {
    const { rows } = await db.receipts.find({ where: { product } })
    for (const { id } of rows) if (!placed.delete(id)) discrepancies.push(`extra receipt ${id}`)
    const [sold, left, paid] = [sum(rows.map(({ units }) => units)), stock[product], tills[product]]
    if (left !== initial.units - sold || paid !== sold * priceOf(product)) {
      discrepancies.push(`product ${product}: ${left} left and ${paid} paid after ${sold} sold`)
    }
    sales.push(sold)
  }
  for (const id of placed) discrepancies.push(`order ${id} was placed but has no receipt`)
  const lost = CUSTOMERS * initial.money - sum(tills) - sum(accounts)
  if (lost !== 0) discrepancies.push(`tills and accounts are short of ${lost}`)
  const [left, sold, paid, kept] = [stock, sales, tills, accounts].map(sum).map(formatCount)
  const totals = `${left} units left + ${sold} sold; ${paid} in the tills + ${kept} with customers`
  return { totals, discrepancies }
}
