import { expect } from 'vitest'
import type { KeyMesh } from '../../../src/client/api/api.ts'
import { hasCode, isTemporary } from '../../../src/client/calls/promises.ts'
import { queue } from '../../../src/layers/queue/index.ts'
import { BALANCE, BANK, Bank } from '../../support/backup/bank-fixture.ts'
import { toArray } from '../../support/files/workload.ts'

interface Transfer {
  readonly from: string
  readonly to: string
  readonly amount: number
  /** Whether its transaction reads the balances and adds a job, or only increments them. */
  readonly hasReceipt: boolean
}

const TRANSFERS = 'transfer/'
const PAUSE_MS = 100
const OPTIONS = { timeout: 5_000 }

const receiptsOf = (kv: KeyMesh) => queue<string>(kv, 'receipts')

/** Accounts whose transfers are recorded in the same transaction, so each balance has a proof. */
export class Ledger {
  /** The keys of the transfers. */
  readonly acknowledged = new Set<string>()
  readonly #accounts: number
  #attempts = 0
  #isRunning = false
  #tellers: Promise<void>[] = []

  constructor(accounts: number) {
    this.#accounts = accounts
  }

  open(kv: KeyMesh): Promise<void> {
    return new Bank(this.#accounts).setAll(kv)
  }

  start(kv: KeyMesh): void {
    this.#isRunning = true
    this.#tellers = [true, false].map(async (hasReceipt) => {
      while (this.#isRunning) {
        await this.#transfer(kv, hasReceipt).catch((error: unknown) => {
          if (!isTemporary(error) && !hasCode(error, 'contention')) throw error
        })
        await kv.runtime.sleep(PAUSE_MS)
      }
    })
  }

  async awaitTransfers(): Promise<void> {
    const count = this.acknowledged.size + 10
    await expect.poll(() => this.acknowledged.size).toBeGreaterThan(count)
  }

  async stop(): Promise<void> {
    this.#isRunning = false
    await Promise.all(this.#tellers)
  }

  /** Checks each balance and job, and returns the acknowledged transfers that are missing. */
  async audit(kv: KeyMesh): Promise<string[]> {
    const transfers = await toArray(kv.scan<Transfer>({ prefix: TRANSFERS }))
    const balances: Record<string, number> = {}
    for (let i = 0; i < this.#accounts; i++) balances[BANK + i] = BALANCE
    for (const { from, to, amount } of transfers.map(({ value }) => value)) {
      balances[from] = Number(balances[from]) - amount
      balances[to] = Number(balances[to]) + amount
    }
    const accounts = await toArray(kv.scan<number>({ prefix: BANK }))
    expect(accounts.filter(({ key, value }) => value !== balances[key])).toEqual([])
    expect(accounts.length).toBe(this.#accounts)
    const jobs = await toArray(receiptsOf(kv).pendingJobs())
    expect(jobs.map(({ value }) => value).sort()).toEqual(
      transfers.filter(({ value }) => value.hasReceipt).map(({ key }) => key)
    )
    const recorded = new Set(transfers.map(({ key }) => key))
    return [...this.acknowledged].filter((key) => !recorded.has(key))
  }

  async #transfer(kv: KeyMesh, hasReceipt: boolean): Promise<void> {
    const n = this.#attempts++
    // A few accounts take part in all transfers, so that a step has several versions of them.
    const [from, to] = [BANK + (n % 5), BANK + (5 + ((n * 7_919) % (this.#accounts - 5)))]
    const [key, amount] = [TRANSFERS + n, 1 + (n % 97)]
    const value: Transfer = { from, to, amount, hasReceipt }
    if (hasReceipt) {
      await kv.transaction(async (tx) => {
        tx.put(from, Number(await tx.get(from)) - amount)
        tx.put(to, Number(await tx.get(to)) + amount)
        tx.put(key, value)
        receiptsOf(kv).add(tx, key)
      }, OPTIONS)
    } else {
      const debit = { increment: from, by: -amount }
      await kv.batch([debit, { increment: to, by: amount }, { put: key, value }], OPTIONS)
    }
    this.acknowledged.add(key)
  }
}
