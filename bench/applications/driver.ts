import type { Random } from '../../src/base/platform/random.ts'
import { idsBelow, type Procedure, Rollback, type Totals, type Workload } from './application.ts'
import type { Database } from './database.ts'
import { Sums } from './sums.ts'

const LOADERS = 4
const ROWS_PER_WRITE = 500

/** Runs a workload on a database, and remembers what the books must show afterwards. */
export class Driver {
  /** The calls of procedures so far. */
  attempts = 0
  /** The transactions that have committed, or that their procedure has rolled back. */
  completed = 0
  readonly #workload: Workload
  readonly #database: Database
  readonly #random: Random
  /** Each kind of transaction, as often as its share says. */
  readonly #deck: readonly (() => Procedure)[]
  readonly #acknowledged = new Sums()
  /** By how much the failed transactions may have changed each total. */
  readonly #inDoubt = new Sums()

  constructor(
    workload: Workload,
    database: Database,
    mix: Readonly<Record<string, number>>,
    random: Random
  ) {
    this.#workload = workload
    this.#database = database
    this.#random = random
    this.#deck = Object.entries(workload.draw).flatMap(([kind, draw]) =>
      idsBelow(mix[kind] ?? 0).map(() => draw)
    )
  }

  /** Writes the initial rows, and returns their number. */
  async load(): Promise<number> {
    const left = this.#workload.initialRows()
    let count = 0
    // An iterator helper would close `left` when it reaches its limit.
    const next = () => idsBelow(ROWS_PER_WRITE).flatMap(() => left.next().value ?? [])
    const loader = async (): Promise<void> => {
      for (let rows = next(); rows.length > 0; rows = next()) {
        count += rows.length
        await this.#database.putAll(rows)
      }
    }
    await Promise.all(idsBelow(LOADERS).map(loader))
    return count
  }

  /** Runs one transaction of the mix. */
  async transact(): Promise<void> {
    const draw = this.#deck[this.#random.below(this.#deck.length)] as () => Procedure
    const procedure = draw()
    let growth: Totals = {}
    try {
      await this.#database.transaction(async (tx) => {
        this.attempts++
        growth = await procedure(tx)
      })
      for (const [name, amount] of Object.entries(growth)) this.#acknowledged.add(name, amount)
    } catch (error) {
      if (!(error instanceof Rollback)) {
        for (const [name, amount] of Object.entries(growth))
          this.#inDoubt.add(name, Math.abs(amount))
        throw error
      }
    }
    this.completed++
  }

  /** The broken invariants, and the totals that show a transaction lost or applied twice. */
  async audit(): Promise<string[]> {
    const { faults, totals } = await this.#workload.audit(this.#database)
    const differences = Object.entries(totals).flatMap(([name, stored]) => {
      const acknowledged = this.#acknowledged.of(name)
      if (Math.abs(stored - acknowledged) <= this.#inDoubt.of(name)) return []
      return `${name}: the books have grown by ${stored}, but the commits add up to ${acknowledged}`
    })
    return [...faults, ...differences]
  }
}
