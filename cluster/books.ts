import {
  accountKey,
  type InitialState,
  priceOf,
  type Receipt,
  range,
  stockKey,
  tillKey
} from './shop.ts'

/** A consistent snapshot of all stock levels, tills and customer accounts. */
export interface Books {
  readonly stock: readonly number[]
  readonly tills: readonly number[]
  readonly accounts: readonly number[]
}

interface TransactionResponse {
  readonly results: readonly ({ readonly value: string } | null)[]
}

const READ_MS_MAX = 30_000

/** Reads all keys in one HTTP transaction. */
export async function readBooks(url: string, initial: InitialState): Promise<Books> {
  const products = range(initial.products)
  const keys = [
    ...products.map(stockKey),
    ...products.map(tillKey),
    ...range(initial.customers).map(accountKey)
  ]
  const response = await fetch(`${url}/v1/txn?timeout=${READ_MS_MAX}`, {
    method: 'POST',
    body: JSON.stringify({ ops: keys.map((get) => ({ get })) })
  })
  if (!response.ok) throw new Error(`${response.status} ${await response.text()}`)
  const { results } = (await response.json()) as TransactionResponse
  // A missing key becomes NaN, which fails the comparisons of the audit.
  const numbers = results.map((one) => Number(one?.value))
  const [tillsAt, accountsAt] = [products.length, 2 * products.length]
  return {
    stock: numbers.slice(0, tillsAt),
    tills: numbers.slice(tillsAt, accountsAt),
    accounts: numbers.slice(accountsAt)
  }
}

/** Describes every difference between the books and the receipts. */
export function findDiscrepancies(
  books: Books,
  initial: InitialState,
  receipts: readonly Receipt[]
): string[] {
  const discrepancies: string[] = []
  const sold = range(initial.products).map(() => 0)
  for (const { product, units } of receipts) sold[product] = (sold[product] ?? 0) + units
  for (const [product, units] of sold.entries()) {
    const left = books.stock[product] as number
    const paid = books.tills[product] as number
    if (left + units !== initial.units || left < 0) {
      discrepancies.push(
        `product ${product}: ${left} left + ${units} sold; the initial stock was ` +
          `${initial.units}`
      )
    }
    if (paid !== units * priceOf(product)) {
      discrepancies.push(
        `product ${product}: ${paid} was paid for ${units} units at ${priceOf(product)} each`
      )
    }
  }
  const money = sum(books.tills) + sum(books.accounts)
  const initialMoney = initial.customers * initial.money
  if (money !== initialMoney)
    discrepancies.push(`tills and accounts hold ${money}; expected ${initialMoney}`)
  if (books.accounts.some((account) => account < 0))
    discrepancies.push('an account has a negative balance')
  return discrepancies
}

export function sum(numbers: readonly number[]): number {
  return numbers.reduce((a, b) => a + b, 0)
}
