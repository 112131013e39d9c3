import type { Random } from '../../../src/base/platform/random.ts'
import { checkCounter, type Increment } from '../../support/checkers/counter.ts'
import type { Outcome } from '../../support/checkers/register/linearizable.ts'
import type { Caller } from '../callers.ts'
import type { CallbackTransactor, TransactionResult } from '../transactors.ts'
import { snapshotOnce, snapshotUntilOk } from './snapshots.ts'
import type { StatusTracker, TransactionStatus } from './status-tracker.ts'

/** Number of copies of the counter. The keys may be in different partitions. */
const KEYS = 3

interface Count {
  readonly client: string
  readonly by: number
  readonly status: TransactionStatus
  /** The new value of each key; empty if the response had no values. */
  readonly values: readonly string[]
}

/** A counter stored under several keys that are incremented atomically and must stay equal. */
export class MirroredCounter {
  readonly #random: Random
  readonly #tracker: StatusTracker
  readonly #keys: readonly string[]
  readonly #counts: Count[] = []
  readonly #anomalies: string[] = []
  #final = 0

  constructor(prefix: string, random: Random, tracker: StatusTracker) {
    this.#random = random
    this.#tracker = tracker
    this.#keys = Array.from({ length: KEYS }, (_, i) => `${prefix}${i}`)
  }

  /** Runs one transaction and returns its error code, or '' on success. */
  async step(caller: Caller): Promise<string> {
    const choice = this.#random.below(4)
    if (choice < 1) return this.#read(caller)
    const by = 1 + this.#random.below(3)
    const { transactor } = caller
    if (transactor.type === 'client' && choice < 2)
      return this.#runInteractive(caller, transactor, by)
    const ops = this.#keys.map((increment) => ({ increment, by }))
    return this.#record(caller, by, await transactor.run({ if: [], ops, else: [] }))
  }

  /** Reads the final value and returns any problems. */
  async finish(caller: Caller): Promise<string[]> {
    const code = await this.#read(caller, snapshotUntilOk)
    return code === '' ? [] : [`the mirrored counter cannot be read on a healthy cluster: ${code}`]
  }

  /** Returns the anomalies. Call `finish` first. */
  check(): string[] {
    const final = this.#final
    const anomalies = this.#keys.flatMap((key, i) => {
      const increments = this.#counts.map((count) => incrementOf(count, i))
      return checkCounter(increments, final).map((message) => `${key}: ${message}`)
    })
    const committed = this.#counts.filter(({ status }) => status.outcome === 'ok')
    const least = committed.reduce((sum, { by }) => sum + by, 0)
    if (final < least)
      anomalies.push(`${this.#keys[0]} is ${final}, but increments of ${least} were committed`)
    return [...this.#anomalies, ...anomalies]
  }

  async #read(caller: Caller, take = snapshotOnce): Promise<string> {
    const { outcome, values, code } = await take(caller, this.#keys)
    if (outcome !== 'committed') return code
    if (new Set(values).size > 1)
      this.#anomalies.push(`the copies of ${this.#keys[0]} differ in a read: ${values.join(', ')}`)
    this.#final = Number(values[0] ?? 0)
    return ''
  }

  async #runInteractive(
    caller: Caller,
    transactor: CallbackTransactor,
    by: number
  ): Promise<string> {
    let values: readonly (string | undefined)[] = []
    const result = await transactor.transaction(async (tx) => {
      for (const key of this.#keys) tx.increment(key, by)
      values = await tx.getMany(this.#keys)
    })
    return this.#record(caller, by, {
      ...result,
      values: result.outcome === 'committed' ? values : []
    })
  }

  #record(caller: Caller, by: number, result: TransactionResult): string {
    const values = result.values.map(String)
    if (new Set(values).size > 1)
      this.#anomalies.push(
        `the copies of ${this.#keys[0]} differ after a write: ${values.join(', ')}`
      )
    this.#counts.push({ client: caller.name, by, status: this.#tracker.track(result), values })
    return result.code
  }
}

function incrementOf({ client, by, status, values }: Count, key: number): Increment {
  return { client, by, outcome: outcomeOf(status, values[key]) }
}

/** A committed increment without a value is unknown here; `MirroredCounter.check` covers it. */
function outcomeOf({ outcome }: TransactionStatus, value: string | undefined): Outcome {
  if (outcome === 'failed') return { type: 'failed' }
  if (value === undefined) return { type: 'unknown' }
  return { type: 'ok', answer: { type: 'counted', value: Number(value), revision: 0 } }
}
