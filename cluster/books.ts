import {
  accountKey,
  type Opening,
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

interface Shown {
  readonly results: readonly ({ readonly value: string } | null)[]
}

const READ_MS_MAX = 30_000

/** Reads all keys in one HTTP transaction. */
export async function booksThrough(url: string, opening: Opening): Promise<Books> {
  const products = range(opening.products)
  const keys = [
    ...products.map(stockKey),
    ...products.map(tillKey),
    ...range(opening.customers).map(accountKey)
  ]
  const response = await fetch(`${url}/v1/txn?timeout=${READ_MS_MAX}`, {
    method: 'POST',
    body: JSON.stringify({ ops: keys.map((get) => ({ get })) })
  })
  if (!response.ok) throw new Error(`${response.status} ${await response.text()}`)
  const { results } = (await response.json()) as Shown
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
export function faultsOf(books: Books, opening: Opening, receipts: readonly Receipt[]): string[] {
  const faults: string[] = []
  const sold = range(opening.products).map(() => 0)
  for (const { product, pieces } of receipts) sold[product] = (sold[product] ?? 0) + pieces
  for (const [product, pieces] of sold.entries()) {
    const left = books.stock[product] as number
    const paid = books.tills[product] as number
    if (left + pieces !== opening.pieces || left < 0) {
      faults.push(
        `product ${product}: ${left} left + ${pieces} sold; the initial stock was ` +
          `${opening.pieces}`
      )
    }
    if (paid !== pieces * priceOf(product)) {
      faults.push(
        `product ${product}: ${paid} was paid for ${pieces} units at ${priceOf(product)} each`
      )
    }
  }
  const money = sum(books.tills) + sum(books.accounts)
  const brought = opening.customers * opening.money
  if (money !== brought) faults.push(`tills and accounts hold ${money}; expected ${brought}`)
  if (books.accounts.some((account) => account < 0))
    faults.push('an account has a negative balance')
  return faults
}

export function sum(numbers: readonly number[]): number {
  return numbers.reduce((a, b) => a + b, 0)
}
