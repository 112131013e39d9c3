import { explain, type Move } from './transfer-search.ts'

interface BankOperation {
  readonly client: string
  readonly called: number
  /** Ignored, and possibly undefined, if the outcome is unknown. */
  readonly returned: number | undefined
  /** See `Outcome` in register/linearizable.ts. */
  readonly outcome: 'ok' | 'failed' | 'unknown'
}

export interface Transfer extends BankOperation, Move {
  readonly type: 'transfer'
}

/** A read of all accounts in one transaction. */
export interface BankRead extends BankOperation {
  readonly type: 'read'
  readonly balances: Balances
}

export type Balances = ReadonlyMap<string, number>

export interface Bank {
  /** The balances of all accounts before the first transfer. */
  readonly opening: Balances
  /** The balances after all operations have ended. */
  readonly closing: Balances
  /** Whether a transfer fails if it would overdraw the account. */
  readonly isGuarded: boolean
}

/**
 * - `accounts`: an account is missing or unexpected.
 * - `total`: the sum of the balances changed.
 * - `overdrawn`: a balance is negative although transfers check for that.
 * - `impossible`: a balance is outside the range that the transfers so far allow.
 * - `closing`: no subset of the unknown transfers yields the closing balances.
 * - `undecided`: the search reached its limit. This is a failure, because nothing was proved.
 */
export type BankFaultKind =
  'accounts' | 'total' | 'overdrawn' | 'impossible' | 'closing' | 'undecided'

export interface BankFault {
  readonly kind: BankFaultKind
  readonly message: string
}

/**
 * Checks that transfers are atomic and are neither lost nor applied twice. Each read must have the
 * right total, and each balance must lie within the bounds set by the transfers acknowledged before
 * the read and those started before it returned. The closing balances must match exactly. Unknown
 * transfers weaken the check. Ordering anomalies are left to `checkListAppend`.
 */
export function checkBank(history: readonly (Transfer | BankRead)[], bank: Bank): BankFault[] {
  const transfers = history.filter((one) => one.type === 'transfer')
  for (const transfer of transfers) validateTransfer(transfer, bank)
  const accounts = [...bank.opening].map(([name, opening]) => new Account(name, opening, transfers))
  const reads = history
    .filter((one) => one.type === 'read')
    .filter(({ outcome }) => outcome === 'ok')
  return [
    ...reads.flatMap((read) => checkRead(read, bank, accounts)),
    ...checkClosing(transfers, bank)
  ]
}

function validateTransfer(transfer: Transfer, { opening }: Bank): void {
  const { from, to, amount, outcome, called, returned } = transfer
  const isValid = amount > 0 && from !== to && opening.has(from) && opening.has(to)
  const hasTime = outcome !== 'ok' || Number(returned) >= called
  if (!isValid || !hasTime) throw new Error(`invalid transfer: ${JSON.stringify(transfer)}`)
}

/** Computes the bounds of one account's balance over time. */
class Account {
  readonly name: string
  readonly #opening: number
  readonly #calledIn: PrefixSums
  readonly #calledOut: PrefixSums
  readonly #ackedIn: PrefixSums
  readonly #ackedOut: PrefixSums

  constructor(name: string, opening: number, transfers: readonly Transfer[]) {
    const possible = transfers.filter(({ outcome }) => outcome !== 'failed')
    const acknowledged = transfers.filter(({ outcome }) => outcome === 'ok')
    this.name = name
    this.#opening = opening
    this.#calledIn = new PrefixSums(
      possible.filter(({ to }) => to === name),
      ({ called }) => called
    )
    this.#calledOut = new PrefixSums(
      possible.filter(({ from }) => from === name),
      ({ called }) => called
    )
    this.#ackedIn = new PrefixSums(
      acknowledged.filter(({ to }) => to === name),
      ({ returned }) => Number(returned)
    )
    this.#ackedOut = new PrefixSums(
      acknowledged.filter(({ from }) => from === name),
      ({ returned }) => Number(returned)
    )
  }

  /** Returns the lowest and highest balance that a read in this interval may return. */
  bounds(called: number, returned: number): readonly [least: number, most: number] {
    return [
      this.#opening + this.#ackedIn.before(called) - this.#calledOut.until(returned),
      this.#opening + this.#calledIn.until(returned) - this.#ackedOut.before(called)
    ]
  }
}

/** Cumulative transfer amounts by time. */
class PrefixSums {
  readonly #times: readonly number[]
  /** `#sums[i]` is the sum of the first i amounts. */
  readonly #sums: readonly number[]

  constructor(transfers: readonly Transfer[], timeOf: (transfer: Transfer) => number) {
    const sorted = transfers.toSorted((a, b) => timeOf(a) - timeOf(b))
    const sums = [0]
    for (const { amount } of sorted) sums.push((sums.at(-1) as number) + amount)
    this.#times = sorted.map(timeOf)
    this.#sums = sums
  }

  before(time: number): number {
    return this.#sumWhere((at) => at < time)
  }

  until(time: number): number {
    return this.#sumWhere((at) => at <= time)
  }

  /** `isEarly` must be true for a prefix of the times and false for the rest. */
  #sumWhere(isEarly: (at: number) => boolean): number {
    let low = 0
    let high = this.#times.length
    while (low < high) {
      const middle = (low + high) >> 1
      if (isEarly(this.#times[middle] as number)) low = middle + 1
      else high = middle
    }
    return this.#sums[low] as number
  }
}

function checkRead(read: BankRead, bank: Bank, accounts: readonly Account[]): BankFault[] {
  const { client, called, returned, balances } = read
  if (returned === undefined || returned < called) {
    throw new Error(`invalid return time: ${JSON.stringify(read)}`)
  }
  const name = `the read of ${client} [${called}, ${returned}]`
  const faults = checkBalances(name, balances, bank)
  for (const account of accounts) {
    const balance = balances.get(account.name)
    const [least, most] = account.bounds(called, returned)
    if (balance === undefined || (balance >= least && balance <= most)) continue
    const message = `${name} shows ${account.name} at ${balance}, not in ${least} … ${most}`
    faults.push({ kind: 'impossible', message })
  }
  return faults
}

function checkBalances(name: string, balances: Balances, bank: Bank): BankFault[] {
  const faults: BankFault[] = []
  const shown = [...balances].map(([account, balance]) => `${account} ${balance}`).join(', ')
  for (const account of new Set([...bank.opening.keys(), ...balances.keys()])) {
    if (bank.opening.has(account) && balances.has(account)) continue
    const message = `${name}: ${account} is ${balances.has(account) ? 'new' : 'missing'}`
    faults.push({ kind: 'accounts', message })
  }
  const [total, expected] = [totalOf(balances), totalOf(bank.opening)]
  if (faults.length === 0 && total !== expected) {
    faults.push({
      kind: 'total',
      message: `${name}: total ${total}, expected ${expected}: ${shown}`
    })
  }
  for (const [account, balance] of balances) {
    if (!bank.isGuarded || balance >= 0) continue
    faults.push({ kind: 'overdrawn', message: `${name}: ${account} is overdrawn at ${balance}` })
  }
  return faults
}

function checkClosing(transfers: readonly Transfer[], bank: Bank): BankFault[] {
  const { opening, closing } = bank
  const faults = checkBalances('the closing balances', closing, bank)
  if (faults.some(({ kind }) => kind !== 'overdrawn')) return faults
  const missing = new Map<string, number>()
  const add = (account: string, by: number): void => {
    missing.set(account, (missing.get(account) ?? 0) + by)
  }
  for (const [account, balance] of closing) add(account, balance)
  for (const [account, balance] of opening) add(account, -balance)
  for (const { outcome, from, to, amount } of transfers) {
    if (outcome !== 'ok') continue
    add(from, amount)
    add(to, -amount)
  }
  const unknown = transfers.filter(({ outcome }) => outcome === 'unknown')
  const result = explain(missing, unknown)
  if (result === 'explained') return faults
  const off = [...missing].filter(([, by]) => by !== 0).map(([name, by]) => `${name} by ${by}`)
  const message = `wrong closing balances: ${off.join(', ')} (${unknown.length} unknown transfers)`
  return [...faults, { kind: result === 'unexplained' ? 'closing' : 'undecided', message }]
}

const totalOf = (balances: Balances): number =>
  [...balances.values()].reduce((total, balance) => total + balance, 0)
