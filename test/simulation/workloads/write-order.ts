import type { Cancel } from '../../../src/base/platform/clock.ts'
import { WaitGroup } from '../../../src/base/platform/wait-group.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { KeyResult } from '../../../src/base/protocol/commands/result.ts'
import type { Failure } from '../../../src/base/protocol/errors.ts'
import type { DataOperation } from '../../../src/base/protocol/keys/operation.ts'
import { LARGE_WRITE_BYTES } from '../../../src/base/protocol/limits.ts'
import { WriteOrder } from '../../../src/client/operations/order/write-order.ts'
import type { TransactionStep } from '../../../src/client/operations/transactions/transaction-steps.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import type { Process } from '../../../src/testing/simulation/simulator.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { checkWriteOrder, type OrderedWrite } from '../checkers/write-order.ts'
import { routerContext } from '../harness/callers.ts'
import { hasDefaultLimits } from '../harness/shape.ts'
import { type ShapedDeps, Workers, type Workload } from '../harness/workers.ts'

const TIMEOUT_MS = 4_000
const SERIES_EVERY_MS = 1_000
const WRITES_MAX = 12
const PAUSE_MS_MAX = 40
const REFUSALS: readonly Failure['code'][] = ['out_of_bounds', 'not_a_number']

/** The writes of a few new keys by one process. */
interface Series {
  readonly process: Process
  readonly order: WriteOrder
  readonly keys: readonly Uint8Array[]
  /** What each call has done, in the order of the calls. */
  readonly effects: (readonly OrderedWrite[])[]
  unfinished: number
}

interface Transaction {
  readonly writes: readonly DataOperation[]
  readonly ownSteps: readonly TransactionStep[]
  /** If set, `writes` run if the key exists, and `otherwise` if it does not. */
  readonly condition?: Condition | undefined
}

interface Condition {
  readonly key: Uint8Array
  readonly otherwise: readonly DataOperation[]
}

type Done = (effects: readonly OrderedWrite[], failed?: Failure) => void

/**
 * Goal: a client's writes to a key take effect in the order in which they were made. Method: a
 * client makes a series of writes and transactions on a few keys, without waiting for any.
 */
export class WriteOrderWorkload implements Workload {
  /** The calls that the cluster has not decided, unless they were cancelled. */
  readonly undecided: { readonly keys: readonly Uint8Array[]; readonly failed: Failure }[] = []
  readonly #workers: Workers
  readonly #clients: readonly SimulatedClient[]
  readonly #hasLargeValues: boolean
  readonly #series: Series[] = []

  constructor(cluster: SimulatedCluster, deps: ShapedDeps) {
    this.#workers = new Workers([], deps)
    this.#clients = cluster.clients
    // Even on the smallest real disk, a value has at most an eighth of the threshold of `full`.
    const isInProportion = 8 * LARGE_WRITE_BYTES <= (cluster.limits.diskFullBytes ?? Infinity)
    this.#hasLargeValues = isInProportion && hasDefaultLimits(deps.shape)
  }

  get calls(): number {
    return this.#workers.calls
  }

  get inFlight(): number {
    return this.#series.reduce((sum, one) => sum + (one.process.alive ? one.unfinished : 0), 0)
  }

  start(seriesEveryMs = SERIES_EVERY_MS): void {
    this.#workers.every(seriesEveryMs, () => this.#begin())
  }

  stop(): void {
    this.#workers.isRunning = false
  }

  check(): void {
    for (const [n, { keys, effects }] of this.#series.entries()) {
      for (const [i, key] of keys.entries()) {
        const violation = checkWriteOrder(effects.flat().filter((it) => it.operation.key === key))
        if (violation !== undefined) throw new Violation(`the order of ${n}/${i}: ${violation}`)
      }
    }
  }

  #begin(): void {
    const { random } = this.#workers
    const { process, router } = this.#workers.oneOf(this.#clients)
    const order = new WriteOrder(routerContext(router), new WaitGroup())
    const keyOf = (_: unknown, i: number) => utf8(`order/${this.#series.length}/${i}`)
    const keys = Array.from({ length: 1 + random.below(3) }, keyOf)
    const series = { process, order, keys, effects: [], unfinished: 2 + random.below(WRITES_MAX) }
    this.#series.push(series)
    const next = (left: number): void => {
      this.#call(series)
      if (left === 1) return
      if (random.below(3) > 0) next(left - 1)
      else process.timers.after(random.below(PAUSE_MS_MAX), () => next(left - 1))
    }
    process.timers.soon(() => next(series.unfinished))
  }

  #call(series: Series): void {
    const { random } = this.#workers
    const { keys, effects, process } = series
    const transaction = random.below(2) > 0 ? undefined : this.#drawTransaction(keys)
    const writes = transaction
      ? possibleWrites(transaction)
      : [this.#drawWrite(this.#workers.oneOf(keys), true)]
    const marked = (it: OrderedWrite): OrderedWrite => ({
      ...it,
      isShared: transaction && onlyIncrements(transaction, it.operation.key)
    })
    // The process may die before the outcome.
    const index = effects.push(unknown(writes).map(marked)) - 1
    const isCancelled = random.below(30) === 0
    const done: Done = (known, failed) => {
      if (failed && !isCancelled && !REFUSALS.includes(failed.code))
        this.undecided.push({ keys: keysOf(writes, transaction), failed })
      effects[index] = known.map(marked)
      series.unfinished--
    }
    this.#workers.calls++
    const cancel = transaction
      ? transact(series.order, transaction, done)
      : mutate(series.order, writes, done)
    if (isCancelled) process.timers.after(random.below(PAUSE_MS_MAX), cancel)
  }

  #drawTransaction(keys: readonly Uint8Array[]): Transaction {
    const { random, calls } = this.#workers
    const drawBranch = () => {
      const first = this.#workers.oneOf(keys)
      const others = keys.filter((key) => key !== first && random.below(2) === 0)
      return [first, ...others].map((key) => this.#drawWrite(key, false))
    }
    // A key of its own usually puts a transaction into several logs, although it shares one key.
    const key = utf8(`order/own/${calls}`)
    const steps = [[], [{ type: 'delete', key }], [{ type: 'get', key }]] as const
    const transaction = { writes: drawBranch(), ownSteps: this.#workers.oneOf(steps) }
    if (random.below(2) === 0) return transaction
    return {
      ...transaction,
      condition: { key: this.#workers.oneOf(keys), otherwise: drawBranch() }
    }
  }

  #drawWrite(key: Uint8Array, isSingle: boolean): DataOperation {
    const { random } = this.#workers
    const drawn = random.below(12)
    if (drawn < 1) return { type: 'increment', key, by: 2, max: random.below(6) }
    if (drawn < 5) return { type: 'increment', key, by: 1 + random.below(3) }
    if (drawn < 7) return { type: 'delete', key }
    if (drawn < 8 && isSingle) return { type: 'touch', key }
    const isLarge = drawn === 11 && this.#hasLargeValues && random.below(2) === 0
    const text = isLarge ? 'x'.repeat(LARGE_WRITE_BYTES) : String(100 * random.below(1_000))
    return { type: 'put', key, value: utf8(text) }
  }
}

function mutate(order: WriteOrder, writes: readonly DataOperation[], done: Done): Cancel {
  const operation = writes[0] as DataOperation
  return order.mutate(operation, { timeoutMs: TIMEOUT_MS, queues: true }, (outcome) =>
    outcome.ok ? done([{ operation, result: outcome.result }]) : fail(writes, outcome.failure, done)
  )
}

function transact(order: WriteOrder, transaction: Transaction, done: Done): Cancel {
  const { writes, ownSteps, condition } = transaction
  const request = {
    if: condition ? [{ type: 'exists', key: condition.key, exists: true } as const] : [],
    steps: [...writes, ...ownSteps],
    otherwise: condition ? [...condition.otherwise, ...ownSteps] : []
  }
  return order.transact(request, { timeoutMs: TIMEOUT_MS }, (outcome) => {
    if (!outcome.ok) return fail(possibleWrites(transaction), outcome.failure, done)
    const effectOf = (operation: DataOperation, i: number): OrderedWrite => ({
      operation,
      result: outcome.results[i] as KeyResult,
      existed: operation.key === condition?.key ? outcome.committed : undefined
    })
    done((condition && !outcome.committed ? condition.otherwise : writes).map(effectOf))
  })
}

const possibleWrites = ({ writes, condition }: Transaction): readonly DataOperation[] => [
  ...writes,
  ...(condition?.otherwise ?? [])
]

const onlyIncrements = (transaction: Transaction, key: Uint8Array): boolean =>
  key !== transaction.condition?.key &&
  possibleWrites(transaction).every((it) => it.key !== key || it.type === 'increment')

const unknown = (writes: readonly DataOperation[]): readonly OrderedWrite[] =>
  writes.map((operation) => ({ operation, result: 'unknown' }))

const fail = (writes: readonly DataOperation[], failed: Failure, done: Done): void =>
  done(failed.outcome === 'unknown' ? unknown(writes) : [], failed)

const keysOf = (writes: readonly DataOperation[], transaction: Transaction | undefined) =>
  [...writes, ...(transaction?.ownSteps ?? []), transaction?.condition ?? []]
    .flat()
    .map(({ key }) => key)
