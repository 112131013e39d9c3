import type { Random } from '../../../src/base/platform/random.ts'
import { type BankRead, checkBank, type Transfer } from '../../support/checkers/bank/bank.ts'
import type { Caller } from '../callers.ts'
import type { CallbackTransactor, Request, TransactionResult } from '../transactors.ts'
import { snapshotOnce, snapshotUntilOk } from './snapshots.ts'
import type { StatusTracker, TransactionStatus } from './status-tracker.ts'

const ACCOUNTS = 5
const AMOUNT_MAX = 9

type Invocation = Omit<Transfer, 'returned' | 'outcome'>
type Move = Omit<Invocation, 'called'>

/** The bank workload: transfers between accounts must preserve the total. */
export class Accounts {
  readonly #random: Random
  readonly #tracker: StatusTracker
  readonly #accounts: readonly string[]
  readonly #transfers: { readonly invocation: Invocation; readonly status: TransactionStatus }[] =
    []
  readonly #reads: BankRead[] = []

  constructor(prefix: string, random: Random, tracker: StatusTracker) {
    this.#random = random
    this.#tracker = tracker
    this.#accounts = Array.from({ length: ACCOUNTS }, (_, i) => `${prefix}${i}`)
  }

  /** Runs one transaction and returns its error code, or '' on success. */
  step(caller: Caller): Promise<string> {
    const choice = this.#random.below(8)
    if (choice < 1) return this.#readBalances(caller)
    const from = this.#random.below(ACCOUNTS)
    const to = (from + 1 + this.#random.below(ACCOUNTS - 1)) % ACCOUNTS
    const amount = 1 + this.#random.below(AMOUNT_MAX)
    const names = { from: this.#accounts[from] as string, to: this.#accounts[to] as string }
    const move = { type: 'transfer', client: caller.name, ...names, amount } as const
    if (choice < 4) return this.#transferByIncrement(caller, move)
    const { transactor } = caller
    if (transactor.type === 'http' || choice < 6) return this.#transferByCompareAndSet(caller, move)
    return this.#runInteractive(transactor, move)
  }

  countTransfers(client: string): number {
    return this.#transfers.filter(
      ({ invocation, status }) => invocation.client === client && status.outcome === 'ok'
    ).length
  }

  /** Reads the final balances and returns any problems. */
  async finish(caller: Caller): Promise<string[]> {
    const code = await this.#readBalances(caller, snapshotUntilOk)
    return code === '' ? [] : [`the accounts cannot be read on a healthy cluster: ${code}`]
  }

  /** Returns the anomalies. Call `finish` first. */
  check(): string[] {
    const opening = new Map(this.#accounts.map((account) => [account, 0]))
    const closing = this.#reads.at(-1)?.balances ?? new Map<string, number>()
    const transfers = this.#transfers.map(
      ({ invocation, status }): Transfer => ({ ...invocation, ...status })
    )
    const bank = { opening, closing, isGuarded: false }
    return checkBank([...transfers, ...this.#reads], bank).map(({ message }) => message)
  }

  async #readBalances(caller: Caller, take = snapshotOnce): Promise<string> {
    const called = performance.now()
    const { outcome, values, code } = await take(caller, this.#accounts)
    if (outcome !== 'committed') return code
    const balances = new Map(this.#accounts.map((account, i) => [account, Number(values[i] ?? 0)]))
    const read = { type: 'read', client: caller.name, called, returned: performance.now() } as const
    this.#reads.push({ ...read, outcome: 'ok', balances })
    return ''
  }

  /** Transfers with increments, without reading the balances. */
  async #transferByIncrement(caller: Caller, move: Move): Promise<string> {
    const { from, to, amount } = move
    const ops = [
      { increment: from, by: -amount },
      { increment: to, by: amount }
    ]
    const called = performance.now()
    return this.#record(move, called, await caller.transactor.run({ if: [], ops, else: [] }))
  }

  /** Transfers with a compare-and-set on both balances. */
  async #transferByCompareAndSet(caller: Caller, move: Move): Promise<string> {
    const called = performance.now()
    const checks: Request['if'][number][] = []
    const ops: Request['ops'][number][] = []
    for (const [key, by] of changesOf(move)) {
      const request = { key, call: { type: 'get' }, consistency: 'strong' } as const
      const { outcome, code } = await caller.send(request)
      if (outcome.type !== 'ok') return code
      const { answer } = outcome
      const found = answer.type === 'value' ? answer : { value: '0', revision: 0 }
      checks.push({ key, revision: found.revision })
      ops.push({ put: key, value: String(Number(found.value) + by) })
    }
    return this.#record(move, called, await caller.transactor.run({ if: checks, ops, else: [] }))
  }

  async #runInteractive(transactor: CallbackTransactor, move: Move): Promise<string> {
    const called = performance.now()
    const result = await transactor.transaction(async (tx) => {
      for (const [key, by] of changesOf(move)) {
        const balance = Number((await tx.get(key)) ?? 0)
        tx.put(key, String(balance + by))
      }
    })
    return this.#record(move, called, result)
  }

  #record(move: Move, called: number, result: TransactionResult): string {
    this.#transfers.push({ invocation: { ...move, called }, status: this.#tracker.track(result) })
    return result.code
  }
}

const changesOf = ({ from, to, amount }: Move): readonly (readonly [key: string, by: number])[] => [
  [from, -amount],
  [to, amount]
]
