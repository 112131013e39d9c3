import type { KeyMesh } from '../../../src/client/api/api.ts'
import type { Snapshot } from '../../../src/client/api/snapshot-api.ts'
import { hasCode, isTemporary } from '../../../src/client/calls/promises.ts'
import { toArray } from '../files/workload.ts'

export const BANK = 'account/'
export const BALANCE = 100

/** Accounts whose total no transfer changes. */
export class Bank {
  transfers = 0
  readonly #accounts: number
  #isRunning = false
  #tellers: Promise<void>[] = []

  constructor(accounts: number) {
    this.#accounts = accounts
  }

  get total(): number {
    return this.#accounts * BALANCE
  }

  async setAll(kv: KeyMesh, value = BALANCE): Promise<void> {
    const puts = Array.from({ length: this.#accounts }, (_, i) => ({ put: BANK + i, value }))
    while (puts.length > 0) await kv.batch(puts.splice(0, 1_000))
  }

  async totalIn(kv: Pick<Snapshot, 'scan'>): Promise<number> {
    const entries = await toArray(kv.scan<number>({ prefix: BANK }))
    return entries.reduce((sum, { value }) => sum + value, 0)
  }

  /** Half of the tellers write blindly, and the others read first. */
  start(kv: KeyMesh, tellers: number, pauseMs: number): void {
    this.#isRunning = true
    this.#tellers = Array.from({ length: tellers }, async (_, teller) => {
      while (this.#isRunning) {
        await this.#transfer(kv, teller % 2 === 0).catch((error: unknown) => {
          if (!isTemporary(error) && !hasCode(error, 'contention')) throw error
        })
        await kv.runtime.sleep(pauseMs * kv.runtime.random())
      }
    })
  }

  async stop(): Promise<void> {
    this.#isRunning = false
    await Promise.all(this.#tellers)
  }

  async #transfer(kv: KeyMesh, isBlind: boolean): Promise<void> {
    const pick = (): string => BANK + Math.floor(kv.runtime.random() * this.#accounts)
    const [from, to] = [pick(), pick()]
    if (isBlind) {
      await kv.batch([
        { increment: from, by: -7 },
        { increment: to, by: 7 }
      ])
    } else {
      await kv.transaction(async (tx) => {
        tx.put(from, ((await tx.get<number>(from)) ?? 0) - 7)
        tx.put(to, ((await tx.get<number>(to)) ?? 0) + 7)
      })
    }
    this.transfers++
  }
}
