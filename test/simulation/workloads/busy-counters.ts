import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import type { TransactionOutcome } from '../../../src/client/operations/transactions/transaction-steps.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { type Caller, contextOf } from '../harness/callers.ts'
import { callersOf, Workers, type Workload, type WorkloadDeps } from '../harness/workers.ts'

const TIMEOUT_MS = 4_000
const BURST_EVERY_MS = 1_000
const BURST_ORDERS_MAX = 10
const READ_EVERY_MS = 300
/** The first is the number of orders, and the others are stocks. */
const COUNTERS = ['shop/orders', 'shop/stock/a', 'shop/stock/b', 'shop/stock/c']
/** It expires within a round at times. No sum is checked for it. */
const RECENT = utf8('shop/recent')

interface Order {
  readonly key: string
  /** What it adds to each counter. */
  readonly amounts: readonly number[]
  outcome: 'committed' | 'failed' | 'unknown'
}

/**
 * Goal: transactions that share counters in several partitions apply exactly once, and cross no
 * bound. Method: bursts of orders and deliveries, each with a key of its own that proves it.
 */
export class BusyCounterWorkload implements Workload {
  readonly #workers: Workers
  readonly #orders: Order[] = []
  readonly #numbers = new Set<number>()
  /** The final value of each key that could be read. It is 0 if the key is absent. */
  readonly #final = new Map<string, number>()

  constructor(cluster: SimulatedCluster, deps: WorkloadDeps) {
    this.#workers = new Workers(callersOf(cluster, deps.process), deps)
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#workers.inFlight
  }

  start(): void {
    const workers = this.#workers
    workers.every(BURST_EVERY_MS, () => {
      for (let left = 2 + workers.random.below(BURST_ORDERS_MAX); left > 0; left--)
        workers.process.timers.after(workers.random.below(5), () => this.#order())
      for (const key of COUNTERS)
        workers.process.timers.after(workers.random.below(20), () => this.#read(key))
    })
    workers.every(READ_EVERY_MS, () => this.#read(workers.oneOf(COUNTERS)))
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  readAll(): void {
    const keys = [...COUNTERS, ...this.#orders.map(({ key }) => key)]
    const next = (): void => {
      const key = keys.pop()
      if (key === undefined) return
      this.#get(this.#workers.first, key, (value) => {
        if (value !== undefined) this.#final.set(key, value)
        next()
      })
    }
    for (let i = 0; i < 20; i++) next()
  }

  check(): void {
    const finalOf = (key: string): number =>
      this.#final.get(key) ?? fail(`${key} could not be read`)
    const applied = this.#orders.filter(({ key, outcome }) => {
      if (outcome === (finalOf(key) > 0 ? 'failed' : 'committed'))
        fail(`${key} is reported as ${outcome}, but has the value ${finalOf(key)}`)
      return finalOf(key) > 0
    })
    for (const [i, key] of COUNTERS.entries()) {
      const sum = applied.reduce((sum, { amounts }) => sum + (amounts[i] as number), 0)
      if (finalOf(key) !== sum) fail(`${key} is ${finalOf(key)}, but its orders add up to ${sum}`)
    }
  }

  #order(): void {
    const workers = this.#workers
    if (!workers.isRunning) return
    const { random, process } = workers
    const sign = random.below(3) === 0 ? 2 : -1
    const amounts = COUNTERS.map((_, i) =>
      i === 0 ? 1 : sign * random.below(2) * (1 + random.below(3))
    )
    const order: Order = { key: `shop/order/${this.#orders.length}`, amounts, outcome: 'unknown' }
    this.#orders.push(order)
    const key = utf8(order.key)
    const steps: DataOperation[] = COUNTERS.flatMap((name, i) => {
      const by = amounts[i] as number
      return by === 0 ? [] : { type: 'increment', key: utf8(name), by, min: 0 }
    })
    steps.push({ type: 'put', key, value: utf8('1') })
    const ttlMs = workers.oneOf([1, 1_000])
    if (random.below(4) === 0) steps.push({ type: 'increment', key: RECENT, by: 1, ttlMs })
    else if (random.below(8) === 0) steps.push({ type: 'delete', key: RECENT })
    const checks = random.below(3) === 0 ? [{ type: 'exists', key, exists: false } as const] : []
    const end = workers.begin()
    const context = contextOf(workers.randomCaller(), process, random)
    const request = { if: checks, steps, otherwise: [] }
    runTransaction(context, request, { timeoutMs: TIMEOUT_MS }, (outcome) => {
      end()
      this.#onOutcome(order, outcome)
    })
  }

  #onOutcome(order: Order, outcome: TransactionOutcome): void {
    if (!outcome.ok) {
      if (outcome.failure.outcome !== 'unknown') order.outcome = 'failed'
      return
    }
    if (!outcome.committed) fail(`${order.key} has found its own key`)
    order.outcome = 'committed'
    const [first] = outcome.results
    const number = first?.type === 'counted' ? first.value : fail(`${order.key} has no number`)
    if (this.#numbers.has(number)) fail(`two orders have the number ${number}`)
    this.#numbers.add(number)
  }

  /** The invariants check the revision that it returns. */
  #read(key: string): void {
    if (!this.#workers.isRunning) return
    this.#get(this.#workers.randomCaller(), key, (value = 0) => {
      if (value < 0) fail(`${key} is ${value}`)
    })
  }

  #get(caller: Caller, key: string, done: (value: number | undefined) => void): void {
    const operation = { kind: 'get', key: utf8(key), consistency: 'strong' } as const
    this.#workers.call(caller, { operation, timeoutMs: TIMEOUT_MS }, (outcome) => {
      if (!outcome.ok || outcome.kind !== 'get') return done(undefined)
      done(outcome.record === undefined ? 0 : Number(utf8Text(outcome.record.value)))
    })
  }
}

function fail(what: string): never {
  throw new Violation(`the busy counters: ${what}`)
}
