import type { Random } from '../../src/base/platform/random.ts'
import {
  type Application,
  type Audit,
  drawPair,
  idsBelow,
  type Layout,
  Rollback,
  sumOf,
  type Workload
} from './application.ts'
import { type Database, getExisting, type Row, type Transaction } from './database.ts'

// SmallBank: each customer has a savings and a checking account, and is found by name.

const MIX = {
  balance: 20,
  'deposit-checking': 20,
  'transact-savings': 20,
  amalgamate: 20,
  'write-check': 20
}
const HOTSPOT_PERCENT = 90
const INITIAL_BALANCE = 10_000
const AMOUNT_MAX = 5_000
const OVERDRAFT_PENALTY = 100
const ACCOUNTS = 'account/'

type Sizes = Readonly<Record<'customers' | 'hotspot', number>>
type Kind = keyof typeof MIX

export const SMALLBANK: Application<keyof Sizes, Kind> = {
  sizes: {
    customers: { default: 18_000, about: 'customers', min: 2 },
    hotspot: { default: 1_000, about: `customers who get ${HOTSPOT_PERCENT}% of the transactions` }
  },
  mix: MIX,
  workload: (sizes, layout, random) => ({
    initialRows: () => initialRows(sizes, layout),
    draw: transactions(sizes, layout, random),
    audit: (database) => audit(database, sizes, layout)
  })
}

const nameKey = (customer: number): string => `name/customer-${customer}`

function accountsOf(layout: Layout, id: number) {
  const prefix = `${ACCOUNTS}${layout(id)}/`
  return { savings: `${prefix}savings`, checking: `${prefix}checking` }
}

function* initialRows({ customers }: Sizes, layout: Layout): Generator<Row> {
  for (const id of idsBelow(customers)) {
    yield { key: nameKey(id), value: id }
    for (const key of Object.values(accountsOf(layout, id))) yield { key, value: INITIAL_BALANCE }
  }
}

function transactions(sizes: Sizes, layout: Layout, random: Random): Workload<Kind>['draw'] {
  const { customers, hotspot } = sizes
  const drawCustomer = (): number => {
    if (hotspot >= customers) return random.below(customers)
    if (random.below(100) < HOTSPOT_PERCENT) return random.below(hotspot)
    return hotspot + random.below(customers - hotspot)
  }
  const drawAmount = (): number => 1 + random.below(AMOUNT_MAX)
  const lookUp = async (tx: Transaction, customer: number) => {
    const [id] = await getExisting<[number]>(tx, [nameKey(customer)])
    return accountsOf(layout, id)
  }
  return {
    balance() {
      const customer = drawCustomer()
      return async (tx) => {
        const { savings, checking } = await lookUp(tx, customer)
        await getExisting(tx, [savings, checking])
        return {}
      }
    },
    'deposit-checking'() {
      const [customer, amount] = [drawCustomer(), drawAmount()]
      return async (tx) => {
        tx.increment((await lookUp(tx, customer)).checking, amount)
        return { money: amount }
      }
    },
    'transact-savings'() {
      const [customer, amount] = [drawCustomer(), drawAmount() * (random.below(2) === 0 ? 1 : -1)]
      return async (tx) => {
        const { savings } = await lookUp(tx, customer)
        const [saved] = await getExisting<[number]>(tx, [savings])
        if (saved + amount < 0) throw new Rollback('the savings are too low')
        tx.put(savings, saved + amount)
        return { money: amount }
      }
    },
    amalgamate() {
      const [giver, taker] = drawPair(drawCustomer)
      return async (tx) => {
        const [from, to] = await Promise.all([lookUp(tx, giver), lookUp(tx, taker)])
        const [saved, held] = await getExisting<[number, number]>(tx, [from.savings, from.checking])
        tx.put(from.savings, 0)
        tx.put(from.checking, 0)
        tx.increment(to.checking, saved + held)
        return {}
      }
    },
    'write-check'() {
      const [customer, amount] = [drawCustomer(), drawAmount()]
      return async (tx) => {
        const { savings, checking } = await lookUp(tx, customer)
        const [saved, held] = await getExisting<[number, number]>(tx, [savings, checking])
        const charge = saved + held < amount ? amount + OVERDRAFT_PENALTY : amount
        tx.put(checking, held - charge)
        return { money: -charge }
      }
    }
  }
}

async function audit(database: Database, { customers }: Sizes, layout: Layout): Promise<Audit> {
  const rows = await database.readAll<number>(ACCOUNTS)
  const balances = new Map(rows.map(({ key, value }) => [key, value]))
  const faults = idsBelow(customers).flatMap((id) => {
    const { savings, checking } = accountsOf(layout, id)
    const saved = balances.get(savings)
    if (saved === undefined || !balances.has(checking)) return `customer ${id} lacks an account`
    return saved < 0 ? `${savings} is overdrawn` : []
  })
  const money = sumOf(rows, ({ value }) => value) - 2 * customers * INITIAL_BALANCE
  return { faults, totals: { money } }
}
